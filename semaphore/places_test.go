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
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// process returns a Locker with a client of its own.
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

// fill takes all places, and checks that each is another.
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

func TestUpToNHoldEachAPlaceOfItsOwn(t *testing.T) {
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

func TestAGrantWhoseReplyWasLostKeepsItsFence(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		a, b := semaphore.New(w.Client, 2, lock.WithFencing()), process(t, w, 2)
		testenv.Release(t, testenv.Must(a.Acquire(t.Context(), "x"))) // the server knows the scripts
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

func TestThoseWhoWaitForAPlaceGetThemInOrder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		held := fill(t, process(t, w, 3), 3)
		var line []*testenv.Waiter
		for range 5 {
			line = append(line, testenv.Wait(t, process(t, w, 3), "x"))
			time.Sleep(time.Millisecond)
		}
		for i, waiter := range line {
			for _, later := range line[i:] {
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

func TestAPlaceComesFreeWhenItsProcessHasDied(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		dies := semaphore.New(w.Client, 2, lock.WithFencing())
		lost := fill(t, dies, 2)
		w.Proxy.Silence()
		began, l := time.Now(), process(t, w, 2)
		first, second := testenv.Wait(t, l, "x"), testenv.Wait(t, l, "x")
		for _, waiter := range []*testenv.Waiter{first, second} {
			lk := waiter.Lock(t)
			require.ErrorIs(t, context.Cause(lost[semaphore.Place(lk)].Context()), lock.ErrLost, "it has heard before")
			require.LessOrEqual(t, time.Since(began), 11*time.Second)
			defer testenv.Release(t, lk)
		}
		w.Proxy.Heal()
		testenv.Settle(t, dies)
	})
}

func TestOneWhoHasDiedInLineHoldsNobodyUpForATTL(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		held := fill(t, process(t, w, 2), 2)
		dies := semaphore.New(w.Client, 2, lock.WithFencing())
		dead := testenv.Wait(t, dies, "x")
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
		testenv.Settle(t, dies)
	})
}

func TestAllHaveToSayTheSameNumber(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		two, three, key := process(t, w, 2), process(t, w, 3), ""
		key = two.Key("x")
		held := fill(t, two, 2)
		_, err := three.Acquire(t.Context(), "x")
		require.ErrorIs(t, err, semaphore.ErrPlaces)
		require.NotErrorIs(t, err, lock.ErrUnknown)
		require.ErrorContains(t, err, "2")

		rdb := redistest.MiniClient(t, w.Mini)
		require.NoError(t, semaphore.Resize(t.Context(), rdb, key, 3))
		more := testenv.Must(three.TryAcquire(t.Context(), "x"))
		require.Equal(t, 2, semaphore.Place(more))
		requireFull(t, two)

		require.NoError(t, semaphore.Resize(t.Context(), rdb, key, 1))
		waiter := testenv.Wait(t, three, "x")
		for _, lk := range append(held, more) {
			time.Sleep(time.Minute)
			require.False(t, waiter.Served())
			require.NoError(t, lk.Context().Err())
			testenv.Release(t, lk)
		}
		last := waiter.Lock(t)
		require.Zero(t, semaphore.Place(last))
		requireFull(t, two)
		testenv.Release(t, last)

		require.NoError(t, semaphore.Resize(t.Context(), rdb, key, 4))
		for _, lk := range fill(t, two, 4) {
			testenv.Release(t, lk)
		}
		time.Sleep(25 * time.Hour)
		for _, lk := range fill(t, two, 2) {
			testenv.Release(t, lk)
		}
		require.Error(t, semaphore.Resize(t.Context(), rdb, key, 0))
	})
}

// crowd has lockers take places at random, hold them for a while, and give them up in all ways, and checks that nobody has another's. It
// returns how many places were taken.
func crowd(t *testing.T, lockers []*lock.Locker, n, rounds int, most time.Duration) int {
	t.Helper()
	var wg sync.WaitGroup
	var sections, inside atomic.Int64
	in, fences := make([]atomic.Int64, n), make([]atomic.Int64, n)
	for i, l := range lockers {
		for j := range 4 {
			rnd := rand.New(rand.NewPCG(uint64(i), uint64(j)))
			wg.Go(func() {
				for range rounds {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(rnd.Int64N(int64(40*most))))
					lk, err := l.Acquire(ctx, "crowd")
					cancel()
					if err != nil {
						if !errors.Is(err, context.DeadlineExceeded) {
							t.Error(err)
						}
						continue
					}
					place := semaphore.Place(lk)
					if others := in[place].Add(1); others != 1 {
						t.Errorf("%d at place %d", others, place)
					}
					if last := fences[place].Swap(int64(lk.Fence())); last >= int64(lk.Fence()) {
						t.Errorf("fence %d after %d", lk.Fence(), last)
					}
					if inside.Add(1) > int64(n) {
						t.Error("too many")
					}
					time.Sleep(time.Duration(rnd.Int64N(int64(most))))
					inside.Add(-1)
					in[place].Add(-1)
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

func TestNeverMoreThanNInACrowd(t *testing.T) {
	for _, n := range []int{1, 2, 5, 16} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := testenv.NewWorld(t, n%2 == 0)
				var lockers []*lock.Locker
				for range 6 {
					lockers = append(lockers, process(t, w, n))
				}
				rounds := testenv.Scale(40, 5)
				require.Greater(t, crowd(t, lockers, n, rounds, 50*time.Millisecond), 10*rounds)
				testenv.Settle(t, lockers[0])
				require.Empty(t, slices.DeleteFunc(w.Mini.Keys(), func(key string) bool { return key == schema.FenceKey(prefix, "crowd") }))
			})
		})
	}
}

func TestNeverMoreThanNOnServers(t *testing.T) {
	run := func(name string, client func(t *testing.T) redis.UniversalClient) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var lockers []*lock.Locker
			for range 5 {
				lockers = append(lockers, semaphore.New(client(t), 4, lock.WithFencing()))
			}
			require.NotZero(t, crowd(t, lockers, 4, 25, 4*time.Millisecond))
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
