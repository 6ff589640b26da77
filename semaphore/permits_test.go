package semaphore_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// process returns a Locker with its own client.
func process(t *testing.T, w *testenv.World, n int, opts ...lock.Option) *lock.Locker {
	t.Helper()
	l := semaphore.New(redistest.MiniClient(t, w.Mini), n, append([]lock.Option{lock.WithFencing()}, opts...)...)
	t.Cleanup(func() { testenv.Settle(t, l) })
	return l
}

func requireFull(t *testing.T, l *lock.Locker) {
	t.Helper()
	_, err := l.TryAcquire(t.Context(), "x")
	require.ErrorIs(t, err, lock.ErrHeld)
}

// fill acquires all n permits, and checks that they are distinct.
func fill(t *testing.T, l *lock.Locker, n int) []*lock.Lock {
	t.Helper()
	all := make([]*lock.Lock, n)
	for range n {
		lk, err := l.TryAcquire(t.Context(), "x")
		require.NoError(t, err)
		require.Nil(t, all[semaphore.Place(lk)])
		all[semaphore.Place(lk)] = lk
	}
	requireFull(t, l)
	return all
}

func TestAcquireAssignsDistinctPermits(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		a, b := process(t, w, 3), process(t, w, 3)
		held := fill(t, a, 3)
		requireFull(t, b)
		require.NoError(t, held[1].Release(t.Context()))
		one := testenv.Must(b.TryAcquire(t.Context(), "x"))
		require.Equal(t, 1, semaphore.Place(one))
		require.Greater(t, one.Fence(), held[2].Fence())
		for _, lk := range []*lock.Lock{held[0], one, held[2]} {
			require.NoError(t, lk.Release(t.Context()))
		}
		require.Zero(t, w.Mini.DB(0).Exists("semaphore:lock:x"))
		plain := testenv.Must(process(t, w, 3).With().Acquire(t.Context(), "y"))
		require.Zero(t, semaphore.Place(plain))
		require.NoError(t, plain.Release(t.Context()))
	})
}

func TestAcquireKeepsFenceAfterLostReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		a, b := semaphore.New(w.Client, 2, lock.WithFencing()), process(t, w, 2)
		testenv.Release(t, testenv.Must(a.Acquire(t.Context(), "x"))) // loads the scripts
		w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.DropReply()).Times(1)
		first := testenv.Wait(t, a, "x")
		second := testenv.Must(b.TryAcquire(t.Context(), "x"))
		lk := first.Lock(t)
		require.NotEqual(t, semaphore.Place(second), semaphore.Place(lk))
		require.Less(t, lk.Fence(), second.Fence())
		testenv.Release(t, lk)
		testenv.Release(t, second)
		testenv.Settle(t, a)
	})
}

func TestAcquireServesWaitersInOrder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		held := fill(t, process(t, w, 3), 3)
		var waiters []*testenv.Waiter
		for range 5 {
			waiters = append(waiters, testenv.Wait(t, process(t, w, 3), "x"))
			time.Sleep(time.Millisecond)
		}
		for i, waiter := range waiters {
			for _, later := range waiters[i:] {
				require.False(t, later.Served())
			}
			lk := held[i%3]
			testenv.Release(t, lk)
			held[i%3] = waiter.Lock(t)
			require.Equal(t, semaphore.Place(lk), semaphore.Place(held[i%3]))
		}
		for _, lk := range held {
			testenv.Release(t, lk)
		}
	})
}

func TestAcquireRecoversPermitsOfCrashedHolder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		crashed := semaphore.New(w.Client, 2, lock.WithFencing())
		lost := fill(t, crashed, 2)
		w.Proxy.Silence()
		began, l := time.Now(), process(t, w, 2)
		first, second := testenv.Wait(t, l, "x"), testenv.Wait(t, l, "x")
		for _, waiter := range []*testenv.Waiter{first, second} {
			lk := waiter.Lock(t)
			require.ErrorIs(t, context.Cause(lost[semaphore.Place(lk)].Context()), lock.ErrLost,
				"the holder is cancelled first")
			require.LessOrEqual(t, time.Since(began), 11*time.Second)
			defer testenv.Release(t, lk)
		}
		w.Proxy.Heal()
		testenv.Settle(t, crashed)
	})
}

func TestAcquireSkipsSilentWaiterBeforeTTL(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		held := fill(t, process(t, w, 2), 2)
		crashed := semaphore.New(w.Client, 2, lock.WithFencing())
		dead := testenv.Wait(t, crashed, "x")
		time.Sleep(2 * time.Second) // a newer waiter is granted its whole TTL
		w.Proxy.Silence()
		next := testenv.Wait(t, process(t, w, 2), "x")
		time.Sleep(time.Millisecond)
		began := time.Now()
		testenv.Release(t, held[0])
		lk := next.Lock(t)
		require.Less(t, time.Since(began), 4*time.Second)
		testenv.Release(t, lk)
		testenv.Release(t, held[1])
		dead.Cancel()
		w.Proxy.Heal()
		<-dead.Result
		testenv.Settle(t, crashed)
	})
}

// contend makes the lockers acquire permits with random timeouts and hold them
// briefly. It checks that no permit has two holders, and returns the number of
// acquisitions.
func contend(t *testing.T, lockers []*lock.Locker, n, rounds int, maxHold time.Duration) int {
	t.Helper()
	var wg sync.WaitGroup
	var sections, inside atomic.Int64
	holders, fences := make([]atomic.Int64, n), make([]atomic.Int64, n)
	for i, l := range lockers {
		for j := range 4 {
			rng := rand.New(rand.NewPCG(uint64(i), uint64(j)))
			wg.Go(func() {
				for range rounds {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(rng.Int64N(int64(40*maxHold))))
					lk, err := l.Acquire(ctx, "x")
					cancel()
					if err != nil {
						if !errors.Is(err, context.DeadlineExceeded) {
							t.Error(err)
						}
						continue
					}
					permit := semaphore.Place(lk)
					if others := holders[permit].Add(1); others != 1 {
						t.Errorf("%d holders of permit %d", others, permit)
					}
					if last := fences[permit].Swap(int64(lk.Fence())); last >= int64(lk.Fence()) {
						t.Errorf("fence %d after %d", lk.Fence(), last)
					}
					if inside.Add(1) > int64(n) {
						t.Error("more holders than permits")
					}
					time.Sleep(time.Duration(rng.Int64N(int64(maxHold))))
					inside.Add(-1)
					holders[permit].Add(-1)
					if err := lk.Release(context.Background()); err != nil {
						t.Error(err)
					}
					sections.Add(1)
				}
			})
		}
	}
	wg.Wait()
	return int(sections.Load())
}

func TestAcquireUnderContentionInVirtualTime(t *testing.T) {
	for _, n := range []int{1, 2, 5, 16} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := testenv.NewWorld(t, n%2 == 0)
				var lockers []*lock.Locker
				for range 6 {
					lockers = append(lockers, process(t, w, n))
				}
				rounds := testenv.Scale(40, 5)
				require.Greater(t, contend(t, lockers, n, rounds, 50*time.Millisecond), 10*rounds)
				testenv.Settle(t, lockers[0])
				isCounter := func(key string) bool { return key == schema.FenceKey(prefix, "x") }
				require.Empty(t, slices.DeleteFunc(w.Mini.Keys(), isCounter))
			})
		})
	}
}

func TestAcquireUnderContentionOnServers(t *testing.T) {
	run := func(name string, client func(t *testing.T) redis.UniversalClient) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var lockers []*lock.Locker
			for range 5 {
				lockers = append(lockers, semaphore.New(client(t), 4, lock.WithFencing()))
			}
			require.NotZero(t, contend(t, lockers, 4, 25, 4*time.Millisecond))
			for _, l := range lockers {
				testenv.Settle(t, l)
			}
		})
	}
	for _, kind := range redistest.Kinds() {
		run(fmt.Sprint(kind), func(t *testing.T) redis.UniversalClient { return redistest.Shared(t, kind).Client(t) })
	}
	run("Cluster", func(t *testing.T) redis.UniversalClient { return redistest.SharedCluster(t).Client(t) })
}

func TestAcquireRefillsAllPermitsAfterCrash(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		n := testenv.Scale(50, 10)
		crashed := semaphore.New(w.Client, n, lock.WithFencing())
		fill(t, crashed, n)
		w.Proxy.Silence()
		began := time.Now()
		var waiters []*testenv.Waiter
		for range n {
			waiters = append(waiters, testenv.Wait(t, process(t, w, n), "x"))
		}
		for _, waiter := range waiters {
			lk := waiter.Lock(t)
			defer testenv.Release(t, lk)
		}
		require.Less(t, time.Since(began), 13*time.Second, "a TTL, and a second or two until the next check")
		w.Proxy.Heal()
		testenv.Settle(t, crashed)
	})
}

func TestAcquireExcludesPlainLockOnSameKey(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		key := lock.WithKey(func(string) string { return "k" })
		plain, sem := w.Direct(t, key), process(t, w, 2, key)
		first := testenv.Must(plain.Acquire(t.Context(), "x"))
		waiter := testenv.Wait(t, w.Direct(t, key), "x")
		time.Sleep(100 * time.Millisecond)
		w.Mini.Del("k") // simulates expiry
		one, err := sem.TryAcquire(t.Context(), "x")
		require.NoError(t, err)
		two, err := sem.TryAcquire(t.Context(), "x")
		require.NoError(t, err)
		testenv.Release(t, one)
		time.Sleep(time.Millisecond)
		require.False(t, waiter.Served())
		testenv.Release(t, two)
		testenv.Release(t, waiter.Lock(t))
		require.ErrorIs(t, first.Release(t.Context()), lock.ErrLost)
	})
}

// A renewal that does not find its token reports a loss, even if the key is now
// in use with another number of permits.
func TestRenewReportsLossDespiteDifferentSize(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 1)
		lk := testenv.Must(l.Acquire(t.Context(), "x"))
		require.NoError(t, l.BreakNow(t.Context(), "x"))
		began := time.Now()
		other := testenv.Must(process(t, w, 2).TryAcquire(t.Context(), "x"))
		<-lk.Context().Done()
		require.Less(t, time.Since(began), 4*time.Second)
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		testenv.Release(t, other)
	})
}

func TestResumeRejectsReservedField(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 2)
		held := fill(t, l, 2)
		_, err := l.Resume(t.Context(), "places:x")
		require.ErrorIs(t, err, lock.ErrLost)
		for _, lk := range held {
			testenv.Release(t, lk)
		}
	})
}

func TestOnceRejectsSeveralPermits(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		err := process(t, w, 2).Once(t.Context(), "x", time.Hour, func(context.Context) error { return nil })
		require.ErrorContains(t, err, "semaphore")
	})
}

func TestSemaphoreAdmitsBurst(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(5 * time.Millisecond)
		l := semaphore.New(w.Client, 200, lock.WithMaxWait(250*time.Millisecond))
		var callers sync.WaitGroup
		for range 100 {
			callers.Go(func() {
				assert.NoError(t, l.Do(t.Context(), "n", func(context.Context) error {
					assert.Less(t, w.Elapsed(), 250*time.Millisecond)
					time.Sleep(time.Second)
					return nil
				}))
			})
		}
		callers.Wait()
		testenv.Settle(t, l)
	})
}

func TestSemaphoreRecoversAfterBeingFull(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(5 * time.Millisecond)
		l, other := semaphore.New(w.Client, 20), semaphore.New(redistest.MiniClient(t, w.Mini), 20)
		for range 20 {
			lk := testenv.Acquire(t, other, "n")
			time.AfterFunc(80*time.Millisecond, func() { assert.NoError(t, lk.Release(t.Context())) })
		}
		var callers sync.WaitGroup
		for range 120 {
			time.Sleep(4 * time.Millisecond) // faster than one per round trip
			callers.Go(func() {
				start := time.Now()
				assert.NoError(t, l.Do(t.Context(), "n", func(context.Context) error { return nil }))
				assert.Less(t, time.Since(start), 500*time.Millisecond)
			})
		}
		callers.Wait()
		testenv.Settle(t, l)
		testenv.Settle(t, other)
	})
}
