package coordinator_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestReleaseConcurrentCallsShareOneDelete(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		w.Proxy.Latency(100 * time.Millisecond)
		before := w.Proxy.Count(redistest.Cmd("EVALSHA"))
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() { require.NoError(t, lk.Release(context.Background())) })
		}
		wg.Wait()
		require.Equal(t, 1, w.Proxy.Count(redistest.Cmd("EVALSHA"))-before)
	})
}

func TestReleaseRepeatableAfterUnknownOutcome(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		w.Proxy.Silence()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		err := lk.Release(ctx)
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NotErrorIs(t, err, lock.ErrLost)
		w.Proxy.Heal()
		require.NoError(t, lk.Release(t.Context()))
		require.NoError(t, lk.Release(t.Context()), "the first definite outcome is remembered")
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestReleaseContinuesInBackgroundAfterFailure(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		w.Proxy.RefuseAll()
		require.Error(t, w.Client.Ping(t.Context()).Err()) // discards the closed connection
		start := time.Now()
		err := lk.Release(context.Background())
		require.Error(t, err)
		require.NotErrorIs(t, err, lock.ErrUnknown, "nothing was sent")
		require.NotErrorIs(t, err, lock.ErrLost)
		require.Less(t, time.Since(start), 3*time.Second)
		w.Proxy.Heal()
		time.Sleep(3 * time.Second)
		require.False(t, w.Mini.Exists("lock:n"))
		require.Less(t, w.Elapsed(), testenv.TTL-2*time.Second)
	})
}

type derived struct{}

func TestReleaseWithLockContext(t *testing.T) {
	for name, of := range map[string]func(lk *lock.Lock) context.Context{
		"its own": (*lock.Lock).Context,
		"derived": func(lk *lock.Lock) context.Context {
			ctx, cancel := context.WithTimeout(context.WithValue(lk.Context(), derived{}, "v"), time.Hour)
			context.AfterFunc(ctx, cancel)
			return ctx
		},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := w.Locker(t)
				lk := testenv.Acquire(t, l, "n")
				require.NoError(t, lk.Release(of(lk)))
				require.False(t, w.Mini.Exists("lock:n"), "it was deleted, and not in the background")

				lk = testenv.Acquire(t, l, "n")
				require.NoError(t, w.Mini.Set("lock:n", "another's"))
				require.ErrorIs(t, lk.Release(of(lk)), lock.ErrLost)
				require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			})
		})
	}
}

func TestReleaseReportsLossAfterRefusedAttempt(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		refuse := func() *redistest.Rule {
			return w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError(testenv.OutOfMemory))
		}
		lk := testenv.Acquire(t, l, "n")
		require.NoError(t, w.Mini.Set("lock:n", "another's"))
		refused := refuse()
		require.ErrorContains(t, lk.Release(t.Context()), "OOM")
		refused.Off()
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost, "the context reports the same loss")
		require.ErrorIs(t, lk.Extend(t.Context(), testenv.TTL), lock.ErrLost)
		w.Mini.Del("lock:n")

		lk = testenv.Acquire(t, l, "n") // the background release detects the loss
		require.NoError(t, w.Mini.Set("lock:n", "another's"))
		refused = refuse()
		require.Error(t, lk.Release(t.Context()))
		refused.Off()
		testenv.Settle(t, l)
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		w.Mini.Del("lock:n")

		lk = testenv.Acquire(t, l, "n") // the background release deletes the key
		refused = refuse()
		require.Error(t, lk.Release(t.Context()))
		refused.Off()
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:n"))
		require.NoError(t, lk.Release(t.Context()))
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrReleased)
	})
}

func TestReleaseTimeoutIsNotContextError(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		require.NoError(t, lk.Extend(t.Context(), testenv.TTL))
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.SwallowReply()).Times(1)
		refused := w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError(testenv.OutOfMemory))
		for range 3 { // after a lost reply, refusals leave the outcome unknown
			err := lk.Release(cancelled)
			require.ErrorIs(t, err, lock.ErrUnknown)
			require.ErrorIs(t, err, context.Canceled)
			require.NotErrorIs(t, err, context.DeadlineExceeded)
		}
		refused.Off()
		require.NoError(t, lk.Release(cancelled))
	})
}

func TestLossReportedConsistentlyInAnyCallOrder(t *testing.T) {
	checks := map[string]func(lk *lock.Lock) bool{ // each reports whether it sees the loss
		"Release": func(lk *lock.Lock) bool { return errors.Is(lk.Release(context.Background()), lock.ErrLost) },
		"Extend": func(lk *lock.Lock) bool {
			return errors.Is(lk.Extend(context.Background(), testenv.TTL), lock.ErrLost)
		},
		"cause": func(lk *lock.Lock) bool {
			return lk.Context().Err() == nil || errors.Is(context.Cause(lk.Context()), lock.ErrLost)
		},
		"Valid": func(lk *lock.Lock) bool { return lk.Context().Err() == nil || !lk.Valid() },
	}
	for what, lose := range map[string]func(w *testenv.World, lk *lock.Lock){
		"gone":      func(w *testenv.World, _ *lock.Lock) { w.Mini.Del("lock:n") },
		"another's": func(w *testenv.World, _ *lock.Lock) { _ = w.Mini.Set("lock:n", "another's") },
		"suspended": func(_ *testenv.World, lk *lock.Lock) { testenv.Suspend(lk, testenv.TTL) },
	} {
		for first := range checks {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				lk := testenv.Acquire(t, w.Locker(t), "n")
				lose(w, lk)
				if what == "suspended" || first == "Release" || first == "Extend" {
					require.True(t, checks[first](lk), "%s, %s is called first", what, first)
				}
				require.True(t, checks["Release"](lk), "%s, after %s", what, first)
				for then := range checks {
					require.True(t, checks[then](lk), "%s, first %s and then %s", what, first, then)
				}
				w.Mini.Del("lock:n")
			})
		}
	}
}

func TestMinHoldLogsEarlyLoss(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var log bytes.Buffer
		l := w.Locker(t, lock.WithMinHold(time.Hour), lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		_ = l.Do(t.Context(), "n", func(ctx context.Context) error {
			w.Proxy.Cut()
			w.Proxy.RefuseAll()
			<-ctx.Done()
			return nil
		})
		w.Proxy.Heal()
		synctest.Wait()
		require.Contains(t, log.String(), "lost before the WithMinHold period ended")
	})
}

// beside returns a context that is cancelled just after the lock's context
// without being derived from it, as a merged context is.
func beside(lk *lock.Lock) context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	context.AfterFunc(lk.Context(), cancel)
	return ctx
}

func TestReleaseWithLinkedContext(t *testing.T) {
	for _, latency := range []time.Duration{0, 50 * time.Millisecond} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Wrapped(t)
			testenv.Release(t, testenv.Acquire(t, l, "warm"))
			w.Proxy.Latency(latency)
			lk := testenv.Acquire(t, l, "held")
			require.NoError(t, lk.Release(beside(lk)))
			lk = testenv.Acquire(t, l, "stolen")
			require.NoError(t, w.Mini.Set("lock:stolen", "another's"))
			require.ErrorIs(t, lk.Release(beside(lk)), lock.ErrLost)
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			err := l.Do(t.Context(), "stolen in Do", func(ctx context.Context) error {
				require.NoError(t, w.Mini.Set("lock:stolen in Do", "another's"))
				lk, _ := lock.FromContext(ctx)
				_ = lk.Release(beside(lk))
				return nil
			})
			require.ErrorIs(t, err, lock.ErrLost)
		})
	}
}

func TestReleaseConcurrentlyWithLockContext(t *testing.T) {
	l := lock.New(redistest.Shared(t, redistest.Redis7).Client(t))
	for range 200 {
		lk := testenv.Acquire(t, l, t.Name())
		var all sync.WaitGroup
		for range 8 {
			all.Go(func() {
				if err := lk.Release(lk.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	}
}

// Redis is unreachable at the release, and the key is gone before the minimum
// hold has passed.
func TestMinHoldLogsLateRelease(t *testing.T) {
	for _, gone := range []bool{false, true} { // whether the background release reaches Redis
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			var log testenv.LogBuffer
			l := w.Locker(t, lock.WithMinHold(time.Minute), lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			lk := testenv.Acquire(t, l, "n")
			w.Proxy.Cut()
			w.Proxy.RefuseAll()
			require.Error(t, lk.Release(t.Context()))
			if gone {
				time.Sleep(testenv.TTL - time.Second)
				w.Mini.Del("lock:n")
				w.Proxy.Heal()
			}
			time.Sleep(2 * testenv.TTL)
			w.Proxy.Heal()
			require.NoError(t, w.Direct(t).TryDo(t.Context(), "n", func(context.Context) error { return nil }),
				"another process acquires")
			require.Contains(t, log.String(), "WithMinHold")
		})
	}
}

func TestReleaseTimesOutWithoutReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		lk := testenv.Acquire(t, w.Locker(t), "n")
		w.Proxy.Silence()
		start := time.Now()
		require.Error(t, lk.Release(ctx))
		require.LessOrEqual(t, time.Since(start), 3*time.Second)
		w.Proxy.Heal()
	})
}

func TestReleaseUsableAfterStorePanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &panicking{Store: lock.NewStore(redistest.MiniClient(t, redistest.Mini(t)))}
		l := lock.NewWithStore(s)
		lk := testenv.Acquire(t, l, "n")
		s.panics.Store(true)
		require.Panics(t, func() { _ = lk.Release(t.Context()) })
		s.panics.Store(false)
		testenv.Release(t, lk)
		testenv.Settle(t, l)
	})
}

type panicking struct {
	lock.Store
	panics atomic.Bool
}

func (p *panicking) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	if p.panics.Load() {
		panic(errors.New("as a hook may"))
	}
	return p.Store.Acquire(ctx, r)
}

func (p *panicking) Release(ctx context.Context, r driver.ReleaseRequest) (driver.ReleaseReply, error) {
	if p.panics.Load() {
		panic(errors.New("as a hook may"))
	}
	return p.Store.Release(ctx, r)
}

// The program may end right after the release.
func TestReleaseFreesBrokenLockBeforeReturning(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, other := w.Locker(t), w.Direct(t)
		lk := testenv.Acquire(t, l, "n")
		require.NoError(t, other.Break(t.Context(), "n", ""))
		<-lk.Context().Done()
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrBroken)
		w.Proxy.Silence() // the program has ended
		next, err := other.TryAcquire(t.Context(), "n")
		require.NoError(t, err)
		w.Proxy.Heal()
		testenv.Release(t, next)
	})
}
