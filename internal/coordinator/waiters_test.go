package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestAcquireServesLocalWaitersInOrder(t *testing.T) {
	for _, opts := range [][]lock.Option{
		nil, {lock.WithFencing()}, {lock.WithMaxHandoffs(0)}, {lock.WithFencing(), lock.WithMaxHandoffs(3)},
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, opts...)
			held := testenv.Acquire(t, l, "n")
			ws := testenv.Waiters(t, l, "n", 64)
			var last lock.Fence
			for i, waiter := range ws {
				require.False(t, waiter.Served(), "%d has to wait", i)
				testenv.Release(t, held)
				require.ErrorIs(t, context.Cause(held.Context()), lock.ErrReleased)
				held = waiter.Lock(t)
				if held.Fence() != 0 {
					require.Greater(t, held.Fence(), last)
				}
				last = held.Fence()
				require.True(t, held.Valid())
			}
			testenv.Release(t, held)
		})
	}
}

func TestAcquireKeepsOrderWhenWaitersCancel(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for range 20 {
			l := w.Locker(t)
			elsewhere := testenv.Acquire(t, w.Direct(t), "n")
			ws := testenv.Waiters(t, l, "n", 9)
			left := map[int]bool{}
			for _, i := range rand.Perm(9)[:5] {
				left[i] = true
				ws[i].Cancel()
				if i%2 == 0 {
					synctest.Wait()
				}
			}
			synctest.Wait()
			for i := range left {
				require.True(t, ws[i].Served(), "at once")
				require.Nil(t, <-ws[i].Result)
				require.ErrorIs(t, ws[i].Err, context.Canceled)
			}
			testenv.Release(t, elsewhere)
			for i, waiter := range ws {
				if !left[i] {
					testenv.Release(t, waiter.Lock(t))
				}
			}
			testenv.Settle(t, l)
		}
	})
}

// A waiter that is cancelled just as it is served must return the lock to its
// caller or pass it on.
func TestHandoffRacesWithCancellation(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		for i := range 200 {
			held := testenv.Acquire(t, l, "n")
			first, second := testenv.Wait(t, l, "n"), testenv.Wait(t, l, "n")
			var wg sync.WaitGroup
			wg.Go(first.Cancel)
			wg.Go(func() { _ = held.Release(context.Background()) })
			wg.Wait()
			if i%2 == 0 {
				second.Cancel()
			}
			for _, waiter := range []*testenv.Waiter{first, second} {
				if lk := <-waiter.Result; lk != nil {
					require.NoError(t, lk.Release(context.Background()))
				}
			}
			if i%2 == 1 {
				require.NoError(t, second.Err)
			}
		}
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestReleaseWakesWaiter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		l := w.Locker(t)
		waiter := testenv.Wait(t, l, "n")
		time.Sleep(rand.N(testenv.TTL))
		n := w.Commands()
		testenv.Release(t, lk)
		released := time.Now()
		got := waiter.Lock(t)
		require.Zero(t, time.Since(released))
		require.LessOrEqual(t, w.Commands(), n+1, "but the confirmation, if it has waited for long")
		testenv.Release(t, got)
	})
}

func TestAcquireDetectsReleaseBeforeSubscription(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		l := w.Locker(t)
		slow := w.Proxy.On(redistest.Cmd("SUBSCRIBE"), redistest.HoldRequest())
		waiter := testenv.Wait(t, l, "n")
		<-slow.Hit(1)
		testenv.Release(t, lk)
		slow.Off()
		start := testenv.SkipFairnessWindow()
		testenv.Release(t, waiter.Lock(t))
		require.Zero(t, time.Since(start))
	})
}

func TestAcquireDetectsUnpublishedRelease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Mini.Set("lock:n", "of a client that does not publish") // and has no TTL
		waiter := testenv.Wait(t, w.Locker(t), "n")
		time.Sleep(rand.N(time.Minute))
		start := testenv.SkipFairnessWindow()
		w.Mini.Del("lock:n")
		testenv.Release(t, waiter.Lock(t))
		require.LessOrEqual(t, time.Since(start), time.Second)
	})
}

func TestAcquireWakesWhenKeyExpires(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, w.Mini.Set("lock:n", "of a process that has crashed"))
		w.Mini.SetTTL("lock:n", 7300*time.Millisecond)
		waiter := testenv.Wait(t, w.Locker(t), "n")
		testenv.Release(t, waiter.Lock(t))
		require.InDelta(t, 7300*time.Millisecond, w.Elapsed(), float64(3*time.Millisecond))
	})
}

func TestAcquireLimitsAttemptsWhileHolderRenews(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		// The short TTL is renewed repeatedly.
		holder := testenv.Acquire(t, w.Direct(t, lock.WithTTL(300*time.Millisecond)), "n")
		waiter := testenv.Wait(t, w.Locker(t), "n")
		n := w.Commands()
		time.Sleep(time.Minute)
		require.False(t, waiter.Served())
		require.LessOrEqual(t, w.Commands()-n, 60*8, "tries when the lease might have ended, but no more")
		testenv.Release(t, holder)
		testenv.Release(t, waiter.Lock(t))
	})
}

func TestAcquireRetriesAfterReconnect(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t), "n")
		time.Sleep(10 * time.Millisecond)
		w.Proxy.RefuseAll()
		w.Proxy.Cut() // the subscription too
		testenv.Release(t, lk)
		w.Proxy.Heal()
		start := testenv.SkipFairnessWindow()
		testenv.Release(t, waiter.Lock(t))
		require.LessOrEqual(t, time.Since(start), 150*time.Millisecond)
	})
}

func TestSubscriptionSharedUntilLastWaiterLeaves(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		for _, name := range []string{"a", "b", "c"} {
			lk := testenv.Acquire(t, w.Direct(t), name)
			defer testenv.Release(t, lk)
			ws := append(testenv.Waiters(t, l, name, 3), testenv.Waiters(t, l.With(lock.WithFencing()), name, 3)...)
			defer func() {
				for _, waiter := range ws {
					waiter.Cancel()
					<-waiter.Result
				}
				if name == "a" {
					synctest.Wait()
					time.Sleep(2 * time.Second)
					require.Empty(t, w.Mini.PubSubChannels("*"))
				}
			}()
		}
		require.Equal(t, 3, w.Proxy.Count(redistest.Cmd("SUBSCRIBE")))
		require.Len(t, w.Mini.PubSubChannels("lock:*"), 3)
	})
}

func TestAcquireUncontendedDoesNotSubscribe(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		for range 10 {
			testenv.Release(t, testenv.Acquire(t, l, "n"))
		}
		require.Zero(t, w.Proxy.Count(redistest.Cmd("SUBSCRIBE", "SSUBSCRIBE")))
		require.Equal(t, 20, w.Commands()-1, "and one script that the server did not know")
	})
}

func TestAcquireSharesCommandsAmongLocalWaiters(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		l := w.Locker(t)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		const crowd = 10_000
		for range crowd {
			wg.Go(func() {
				if _, err := l.Acquire(ctx, "n"); !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		n := w.Commands()
		time.Sleep(time.Minute)
		require.LessOrEqual(t, w.Commands()-n, 120, "less than two a second")
		cancel()
		wg.Wait()
		require.LessOrEqual(t, w.Commands()-n, 130)
		testenv.Release(t, lk)
	})
}

func TestWaitIncludesWaiters(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithMaxHandoffs(0))
		lk := testenv.Acquire(t, l, "n")
		waiter := testenv.Wait(t, l, "n")
		done := make(chan error, 1)
		go func() { done <- l.Wait(context.Background()) }()
		synctest.Wait()
		testenv.Release(t, lk)
		next := waiter.Lock(t)
		synctest.Wait()
		require.Empty(t, done, "a lock is held")
		testenv.Release(t, next)
		require.NoError(t, <-done)
	})
}

func TestAcquireUsableAfterStorePanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &panicking{Store: lock.NewStore(redistest.MiniClient(t, redistest.Mini(t)))}
		l := lock.NewWithStore(s)
		s.panics.Store(true)
		require.Panics(t, func() { _, _ = l.Acquire(t.Context(), "n") })
		s.panics.Store(false)
		testenv.Release(t, testenv.Acquire(t, l, "n"))
		testenv.Settle(t, l)
	})
}

// granting is a Store that grants everything.
type granting struct{ lock.Store }

func (*granting) Acquire(context.Context, driver.AcquireRequest) (driver.AcquireReply, error) {
	return driver.AcquireReply{}, nil
}

func (*granting) Release(context.Context, driver.ReleaseRequest) (driver.ReleaseReply, error) {
	return driver.ReleaseReply{}, nil
}

func (*granting) Wait(context.Context) error { return nil }

func TestReleaseFreesPerNameMemory(t *testing.T) {
	l := lock.NewWithStore(&granting{})
	names := 300_000
	if redistest.Race || testing.Short() {
		names = 30_000
	}
	heap := func() uint64 {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	use := func(from, to int) {
		for i := from; i < to; i++ {
			testenv.Release(t, testenv.Acquire(t, l, fmt.Sprint("name", i)))
		}
	}
	use(0, 1000)
	before := heap()
	use(1000, names)
	require.Less(t, heap(), before+1<<20)
	testenv.Settle(t, l)
}
