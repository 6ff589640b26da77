package coordinator_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestReleaseWithCancelledContextUsesOwnTimeout(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithTTL(30*time.Second))
		ctx, cancel := context.WithCancel(t.Context())
		require.ErrorIs(t, l.Do(ctx, "n", func(ctx context.Context) error {
			cancel()
			return ctx.Err()
		}), context.Canceled)
		require.False(t, w.Mini.Exists("lock:n"))

		for _, f := range []func(ctx context.Context, cancel func()) error{
			func(ctx context.Context, cancel func()) error {
				return l.Do(ctx, "n", func(context.Context) error { w.Proxy.Silence(); cancel(); return nil })
			},
			func(ctx context.Context, cancel func()) error {
				lk, err := l.Acquire(ctx, "n")
				require.NoError(t, err)
				w.Proxy.Silence()
				cancel()
				err = lk.Release(ctx)
				require.ErrorIs(t, err, lock.ErrUnknown)
				return nil
			},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			start := time.Now()
			require.NoError(t, f(ctx, cancel))
			require.LessOrEqual(t, time.Since(start), 1100*time.Millisecond, "the documented second")
			w.Proxy.Cut()
			w.Proxy.Heal()
			time.Sleep(5 * time.Second)
			require.False(t, w.Mini.Exists("lock:n"), "and the delete went on")
		}
	})
}

func TestReleaseSucceedsAfterLostReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var log bytes.Buffer
		l := w.Locker(t, lock.WithTTL(30*time.Second), lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		testenv.Release(t, testenv.Acquire(t, l, "warm"))
		lk := testenv.Acquire(t, l, "n")
		w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.DropReply()).Times(1)
		require.NoError(t, lk.Release(t.Context()))
		require.NoError(t, lk.Release(t.Context()))
		require.False(t, w.Mini.Exists("lock:n"))

		own := errors.New("own")
		require.Equal(t, own, l.Do(t.Context(), "n", func(context.Context) error {
			w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.DropReply()).Times(1)
			return own
		}))
		require.Empty(t, log.String(), "no loss was logged")

		// Another process acquires the lock between the two deletes.
		lk = testenv.Acquire(t, l, "n")
		first := w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.SwallowReply()).Times(1)
		other := w.Direct(t)
		done := make(chan error)
		go func() { done <- lk.Release(t.Context()) }()
		<-first.Hit(1)
		next := testenv.Acquire(t, other, "n")
		require.NoError(t, <-done)
		require.NoError(t, next.Extend(t.Context(), time.Minute), "and is left alone")
		testenv.Release(t, next)
	})
}

func TestReleaseTwiceKeepsNextHolder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		a := testenv.Acquire(t, w.Locker(t), "n")
		testenv.Release(t, a)
		b := testenv.Acquire(t, w.Direct(t), "n")
		n := w.Proxy.Count(redistest.Any())
		require.NoError(t, a.Release(t.Context()))
		require.Equal(t, n, w.Proxy.Count(redistest.Any()), "nothing is even sent")
		require.True(t, b.Valid())
		testenv.Release(t, b)
	})
}

func TestDoKeepsResultWhenReleaseFails(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var log bytes.Buffer
		l := w.Locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		for _, want := range []error{errors.New("own"), context.Canceled, nil} {
			log.Reset()
			ran := 0
			err := l.Do(t.Context(), "n", func(context.Context) error {
				ran++
				w.Proxy.RefuseAll()
				return want
			})
			require.Equal(t, want, err)
			require.Equal(t, 1, ran)
			require.Contains(t, log.String(), "release failed")
			w.Proxy.Heal()
			time.Sleep(2 * testenv.TTL)
		}
	})
}

func TestDoReleasesOnPanicAndGoexit(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		private := new(int)
		func() {
			defer func() {
				require.Same(t, private, recover())
				require.False(t, w.Mini.Exists("lock:n"))
			}()
			_ = l.Do(t.Context(), "n", func(context.Context) error { panic(private) })
		}()
		done := make(chan struct{})
		go func() {
			defer close(done)
			_ = l.Do(t.Context(), "n", func(context.Context) error { runtime.Goexit(); return nil })
		}()
		<-done
		require.False(t, w.Mini.Exists("lock:n"))
		n := w.Proxy.Count(redistest.Any())
		require.ErrorContains(t, l.Do(t.Context(), "n", nil), "nil function")
		time.Sleep(time.Hour)
		require.Equal(t, n, w.Proxy.Count(redistest.Any()), "no watchdog runs, and a nil fn takes no lock")
	})
}

func TestDoDeadlockEndsWithContext(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var failed atomic.Int32
		both := make(chan struct{}, 2)
		cross := func(l *lock.Locker, first, second string) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			err := l.Do(ctx, first, func(ctx context.Context) error {
				both <- struct{}{}
				for len(both) < 2 {
					time.Sleep(time.Millisecond)
				}
				return l.Do(ctx, second, func(context.Context) error { return nil })
			})
			if err != nil {
				failed.Add(1)
			}
		}
		l, other := w.Locker(t), w.Direct(t)
		done := make(chan struct{})
		go func() { defer close(done); cross(l, "a", "b") }()
		cross(other, "b", "a")
		<-done
		require.Positive(t, failed.Load())
		require.Less(t, w.Elapsed(), 1100*time.Millisecond)
		testenv.Settle(t, l)
		testenv.Settle(t, other) // a grant may have raced with the timeout
		require.Empty(t, w.Mini.Keys(), "both are free again")
	})
}

func TestTryAcquireConcurrentHasOneWinner(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		results := make(chan error, 2)
		var held atomic.Pointer[lock.Lock]
		for range 2 {
			go func() {
				lk, err := l.TryAcquire(t.Context(), "n")
				if err == nil {
					held.Store(lk)
				}
				results <- err
			}()
		}
		a, b := <-results, <-results
		if a == nil {
			a, b = b, a
		}
		require.ErrorIs(t, a, lock.ErrHeld)
		require.NoError(t, b)
		testenv.Release(t, held.Load())
	})
}

func TestDoReportsLossAfterContextEnded(t *testing.T) {
	stolen := func(w *testenv.World) { _ = w.Mini.Set("lock:n", "another's") }
	for name, do := range map[string]func(w *testenv.World, l *lock.Locker) error{
		"the parent was cancelled before": func(w *testenv.World, l *lock.Locker) error {
			parent, cancel := context.WithCancel(context.Background())
			return l.Do(parent, "n", func(ctx context.Context) error {
				cancel()
				stolen(w)
				time.Sleep(testenv.TTL)
				return ctx.Err()
			})
		},
		"an early release has found it": func(w *testenv.World, l *lock.Locker) error {
			return l.Do(context.Background(), "n", func(ctx context.Context) error {
				stolen(w)
				lk, _ := lock.FromContext(ctx)
				if err := lk.Release(context.Background()); !errors.Is(err, lock.ErrLost) {
					return nil
				}
				return context.Cause(ctx)
			})
		},
		"the deadline of the parent, and WithMaxHold": func(_ *testenv.World, l *lock.Locker) error {
			parent, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			return l.With(lock.WithMaxHold(5*time.Second)).Do(parent, "n", func(ctx context.Context) error {
				time.Sleep(time.Minute)
				return ctx.Err()
			})
		},
		"an unconfirmed early release": func(w *testenv.World, l *lock.Locker) error {
			return l.Do(context.Background(), "n", func(ctx context.Context) error {
				lk, _ := lock.FromContext(ctx)
				w.Proxy.Cut()
				w.Proxy.RefuseAll()
				_ = lk.Release(ctx)
				time.Sleep(time.Minute)
				return nil
			})
		},
		"an early release with its own context": func(w *testenv.World, l *lock.Locker) error {
			return l.Do(context.Background(), "n", func(ctx context.Context) error {
				stolen(w)
				lk, _ := lock.FromContext(ctx)
				_ = lk.Release(ctx)
				return context.Cause(ctx)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := w.Locker(t)
				err := do(w, l)
				require.ErrorIs(t, err, lock.ErrLost)
				var e *lock.Error
				require.ErrorAs(t, err, &e)
				require.Equal(t, "n", e.Name)
				w.Proxy.Heal()
			})
		})
	}
}

// An early release fails, the lease expires, and another process acquires the
// lock while fn runs. Do reports the loss whether or not the background release
// sees the new holder.
func TestDoReportsLossAfterUnconfirmedEarlyRelease(t *testing.T) {
	for _, heals := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			err := w.Locker(t).Do(t.Context(), "n", func(ctx context.Context) error {
				lk, _ := lock.FromContext(ctx)
				w.Proxy.RefuseAll()
				w.Proxy.Cut()
				time.Sleep(testenv.TTL / 2)
				require.Error(t, lk.Release(ctx))
				other := testenv.Acquire(t, w.Direct(t), "n")
				if heals {
					w.Proxy.Heal()
				}
				time.Sleep(time.Minute)
				testenv.Release(t, other)
				return nil
			})
			w.Proxy.Heal()
			require.ErrorIs(t, err, lock.ErrLost)
		})
	}
}

func TestReleaseDelayedDeleteKeepsNextLease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		testenv.Release(t, testenv.Acquire(t, l, "n"))
		lk := testenv.Acquire(t, l, "n")
		late := w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.HoldRequest()).Times(1)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, lk.Release(ctx), lock.ErrUnknown)
		next := testenv.Acquire(t, l, "n") // the delete was sent again in the background
		require.Equal(t, 1, late.Hits())
		late.Release()
		synctest.Wait()
		require.True(t, w.Mini.Exists("lock:n"))
		testenv.Release(t, next)
	})
}
