package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/semaphore"
)

func succeed(context.Context) error { return nil }

// onSingleStores runs f with a Locker on each store that is not a quorum.
func onSingleStores(t *testing.T, f func(t *testing.T, l *lock.Locker)) {
	t.Helper()
	for name, open := range map[string]func(*testing.T) lock.Store{
		"single":    func(t *testing.T) lock.Store { return lock.NewStore(testenv.NewWorld(t, true).Client) },
		"semaphore": func(t *testing.T) lock.Store { return semaphore.NewStore(testenv.NewWorld(t, true).Client, 1) },
		"memory":    func(t *testing.T) lock.Store { return locktest.New(t) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := lock.NewWithStore(open(t))
				f(t, l)
				testenv.Settle(t, l)
			})
		})
	}
}

func TestOnceUnconfirmedMark(t *testing.T) {
	hold := testenv.Runs("hold")
	for name, c := range map[string]struct {
		fault func(*testenv.World)
		cause error
	}{
		"connection cut": {func(w *testenv.World) { w.Proxy.RefuseAll(); w.Proxy.Cut() }, lock.ErrUnknown},
		"no reply":       {func(w *testenv.World) { w.Proxy.Silence() }, lock.ErrUnknown},
		"writes refused": {func(w *testenv.World) {
			w.Proxy.On(hold, redistest.ReplyError("READONLY no"))
		}, lock.ErrUnknown},
		"key deleted": {func(w *testenv.World) { w.Mini.Del("lock:n") }, lock.ErrLost},
		"key deleted and reply lost": {func(w *testenv.World) {
			w.Mini.Del("lock:n")
			w.Proxy.On(hold, redistest.DropReply()).Times(1)
		}, lock.ErrUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				err := w.Locker(t).Once(t.Context(), "n", time.Hour, func(context.Context) error {
					c.fault(w)
					return nil
				})
				require.ErrorIs(t, err, lock.ErrNotMarked)
				require.ErrorIs(t, err, c.cause)
				require.NotErrorIs(t, err, lock.ErrDone)
			})
		})
	}
}

func TestOnceConfirmsMarkAfterLostReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		require.NoError(t, l.Once(t.Context(), "load the script", time.Hour, succeed))
		w.Proxy.On(testenv.Runs("hold"), redistest.DropReply()).Times(1)
		require.NoError(t, l.Once(t.Context(), "n", time.Hour, succeed))
		require.ErrorIs(t, l.Once(t.Context(), "n", time.Hour, succeed), lock.ErrDone)
	})
}

func TestOnceBrokenDuringJob(t *testing.T) {
	onSingleStores(t, func(t *testing.T, l *lock.Locker) {
		err := l.Once(t.Context(), "n", time.Hour, func(ctx context.Context) error {
			return l.Break(ctx, "n", "")
		})
		require.ErrorIs(t, err, lock.ErrNotMarked)
		require.NoError(t, l.TryOnce(t.Context(), "n", time.Hour, succeed))
	})
}

func TestOnceAfterMinHold(t *testing.T) {
	onSingleStores(t, func(t *testing.T, l *lock.Locker) {
		start, failure := time.Now(), errors.New("failed")
		l = l.With(lock.WithOwner("me"), lock.WithMinHold(3*time.Second))
		require.Same(t, failure, l.Do(t.Context(), "n", func(context.Context) error { return failure }))
		require.True(t, testenv.Must(l.Inspect(t.Context(), "n")).Kept)
		for _, err := range []error{
			l.TryOnce(t.Context(), "n", time.Hour, succeed), l.TryDo(t.Context(), "n", succeed),
		} {
			require.ErrorIs(t, err, lock.ErrHeld)
			require.NotErrorIs(t, err, lock.ErrDone)
		}
		require.NoError(t, l.Once(t.Context(), "n", time.Hour, succeed))
		require.GreaterOrEqual(t, time.Since(start), 3*time.Second)
	})
}

func TestOnceHidesNestedOutcome(t *testing.T) {
	onSingleStores(t, func(t *testing.T, l *lock.Locker) {
		failure := errors.New("failed")
		for _, nested := range []error{lock.ErrDone, lock.ErrNotMarked} {
			err := l.Once(t.Context(), "n", time.Hour, func(context.Context) error {
				return errors.Join(failure, nested)
			})
			require.ErrorIs(t, err, failure)
			require.NotErrorIs(t, err, nested)
		}
		err := l.Once(t.Context(), "n", time.Hour, func(context.Context) error { return failure })
		require.Same(t, failure, err)
	})
}

func TestOnceWakesAllWaiters(t *testing.T) {
	for _, processes := range []int{1, 2, 25} {
		t.Run(fmt.Sprint(processes, " processes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const keep = 250 * time.Millisecond
				w := testenv.NewWorld(t, true)
				w.Proxy.Latency(2 * time.Millisecond)
				lockers := make([]*lock.Locker, processes)
				for i := range lockers {
					lockers[i] = w.Locker(t)
				}
				var waiters sync.WaitGroup
				require.NoError(t, lockers[0].Once(t.Context(), "n", keep, func(context.Context) error {
					for i := range 500 {
						waiters.Go(func() {
							err := lockers[i%processes].Once(t.Context(), "n", keep, succeed)
							assert.ErrorIs(t, err, lock.ErrDone)
						})
					}
					time.Sleep(200 * time.Millisecond)
					return nil
				}))
				marked := time.Now()
				waiters.Wait()
				require.Less(t, time.Since(marked), 50*time.Millisecond)
				time.Sleep(keep + time.Millisecond)
				require.NoError(t, lockers[0].Once(t.Context(), "n", keep, succeed), "the mark expired")
			})
		})
	}
}

func TestOnceBehindPlainWaiter(t *testing.T) {
	onSingleStores(t, func(t *testing.T, l *lock.Locker) {
		require.NoError(t, l.Once(t.Context(), "n", time.Second, succeed))
		plain := testenv.Wait(t, l, "n")
		time.Sleep(100 * time.Millisecond)
		err := l.With(lock.WithMaxWait(time.Minute)).Once(t.Context(), "n", time.Second, succeed)
		require.ErrorIs(t, err, lock.ErrDone)
		require.False(t, plain.Served())
		testenv.Release(t, plain.Lock(t))
	})
}
