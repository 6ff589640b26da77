package coordinator_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

// given is how long a release sets the key for when it gives the lock to another process.
const given = 1600 * time.Millisecond

func TestProcessesAreServedInTheOrderInWhichTheyCame(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}, {lock.WithClockFencing()}} {
			lk := testenv.Acquire(t, w.Locker(t, opts...), "n")
			var waiters []*testenv.Waiter
			for range 10 {
				l := w.Locker(t, opts...)
				waiters = append(waiters, testenv.Wait(t, l, "n"))
				if len(opts) == 0 { // else no fence may be reserved for the second yet
					waiters = append(waiters, testenv.Wait(t, l, "n")) // it comes with the first
				}
				time.Sleep(time.Millisecond)
			}
			for _, waiter := range waiters {
				require.False(t, waiter.Served())
				start := testenv.SkipFairnessWindow()
				testenv.Release(t, lk)
				next := waiter.Lock(t)
				require.Zero(t, time.Since(start), "without a pause")
				require.True(t, next.Fence() > lk.Fence() || len(opts) == 0)
				lk = next
			}
			testenv.Release(t, lk)
		}
	})
}

func TestAGrantCountsFromTheLastCommandThatFoundTheWaiterInLine(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, after := range []time.Duration{0, 100 * time.Millisecond, 450 * time.Millisecond, 10 * time.Second, time.Minute} {
			lk := testenv.Acquire(t, w.Direct(t), "n")
			waiter := testenv.Wait(t, w.Locker(t), "n")
			time.Sleep(after)
			renewals := w.Proxy.On(testenv.Renewals, redistest.HoldRequest()) // the first may come at once
			testenv.Release(t, lk)
			got := waiter.Lock(t)
			asked := time.Time{}
			for _, c := range w.Proxy.Commands() {
				if testenv.Runs("enter")(c.Args) {
					asked = c.At
				}
			}
			require.Equal(t, given-testenv.Drift(given), got.Deadline().Sub(asked), "after %v", after)
			require.LessOrEqual(t, time.Until(got.Deadline()), w.Mini.TTL("lock:n"))
			require.Greater(t, time.Until(got.Deadline()), 900*time.Millisecond, "enough to begin")
			renewals.Off()
			time.Sleep(time.Minute)
			require.True(t, got.Valid(), "it is renewed")
			testenv.Release(t, got)
		}
	})
}

// Such a lease is short at first, whatever the TTL is: so the next try has to come soon.
func TestAGrantOutlivesARenewalThatIsRefused(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t, lock.WithTTL(10*time.Minute)), "n")
		w.Proxy.On(testenv.Renewals, redistest.ReplyError(testenv.OutOfMemory)).Times(2)
		testenv.Release(t, lk)
		got := waiter.Lock(t)
		time.Sleep(time.Minute)
		require.True(t, got.Valid(), "%v", context.Cause(got.Context()))
		testenv.Release(t, got)
	})
}

func TestMaxHoldCountsFromTheGrantAndNotFromTheWaiting(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t, lock.WithMaxHold(5*time.Second)), "n")
		time.Sleep(450 * time.Millisecond)
		testenv.Release(t, lk)
		got := waiter.Lock(t)
		time.Sleep(4800 * time.Millisecond)
		require.True(t, got.Valid())
		<-got.Context().Done()
	})
}

// Half of so short a TTL may be over when the grant comes: then a command confirms it.
func TestAGrantWithLittleLeftIsConfirmedFirst(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const ttl = 200 * time.Millisecond
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t, lock.WithTTL(ttl)), "n")
		time.Sleep(170 * time.Millisecond)
		testenv.Release(t, lk)
		got := waiter.Lock(t)
		require.Equal(t, ttl-testenv.Drift(ttl), time.Until(got.Deadline()))
		testenv.Release(t, got)
	})
}

// A message that comes late says nothing of how long the key lasts.
func TestAGrantThatIsHeardOfLateIsNoLongerThanTheKey(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for late := 100 * time.Millisecond; late < 4*time.Second; late += 300 * time.Millisecond {
			lk := testenv.Acquire(t, w.Direct(t), "n")
			waiter := testenv.Wait(t, w.Locker(t), "n")
			w.Proxy.Silence()
			testenv.Release(t, lk)
			time.Sleep(late)
			w.Proxy.Heal()
			got := waiter.Lock(t)
			require.True(t, got.Valid())
			require.LessOrEqual(t, time.Until(got.Deadline()), w.Mini.TTL("lock:n"), "%v late", late)
			testenv.Release(t, got)
		}
	})
}

func TestWhoGivesUpInLineHoldsNobodyUp(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		first, second := testenv.Wait(t, w.Locker(t), "n"), testenv.Wait(t, w.Direct(t), "n")
		start := testenv.SkipFairnessWindow()
		first.Cancel()
		testenv.Release(t, lk) // it may have given the lock to the first
		lk = second.Lock(t)
		require.Zero(t, time.Since(start))

		first, second = testenv.Wait(t, w.Locker(t), "n"), testenv.Wait(t, w.Direct(t), "n")
		first.Cancel()
		synctest.Wait() // it has left the line
		testenv.Release(t, lk)
		lk = second.Lock(t)
		require.Zero(t, time.Since(start))

		dead, second := testenv.Wait(t, w.Locker(t), "n"), testenv.Wait(t, w.Direct(t), "n")
		w.Proxy.Silence() // for ever: its connections stay open
		start = testenv.SkipFairnessWindow()
		testenv.Release(t, lk)
		lk = second.Lock(t)
		require.LessOrEqual(t, time.Since(start), 2300*time.Millisecond, "not a TTL")
		testenv.Release(t, lk)
		dead.Cancel()
		<-dead.Result
		w.Proxy.Heal()
	})
}

func TestALostQueueCostsTheOrderAndNothingElse(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t), "n")
		_, queue := schema.LockAndQueueKeys("", "n")
		require.True(t, w.Mini.Exists(queue))
		w.Mini.Del(queue)
		start := testenv.SkipFairnessWindow()
		testenv.Release(t, lk)
		got := waiter.Lock(t)
		require.LessOrEqual(t, time.Since(start), 700*time.Millisecond)
		testenv.Release(t, got)
		synctest.Wait()
		require.Empty(t, w.Mini.Keys(), "nothing is left")
	})
}

// Two processes whose names are in different databases hear nothing of each other.
func TestC38TheSameNameInAnotherDatabaseCostsNothing(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		other := testenv.Wait(t, w.Direct(t), "n")
		elsewhere := other.Lock(t) // in database 0
		waiting := testenv.Wait(t, w.Direct(t), "n")
		l := lock.New(redistest.MiniClient(t, w.Mini, func(o *redis.Options) { o.DB = 1 }))
		start := testenv.SkipFairnessWindow()
		for range 100 {
			ws := testenv.Waiters(t, l, "n", 4)
			for _, waiter := range ws {
				testenv.Release(t, waiter.Lock(t))
			}
		}
		require.Zero(t, time.Since(start), "nobody stands back")
		testenv.Settle(t, l)
		testenv.Release(t, elsewhere)
		testenv.Release(t, waiting.Lock(t))
	})
}

func TestC46WhoComesInTheMiddleOfARunGetsInSoon(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		ctx, cancel := context.WithCancel(t.Context())
		for range 8 {
			go func() {
				for l.Do(ctx, "n", func(context.Context) error { time.Sleep(5 * time.Millisecond); return nil }) == nil {
				}
			}()
		}
		for i := range 20 {
			time.Sleep(time.Duration(137*i) * time.Millisecond)
			start := testenv.SkipFairnessWindow()
			testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
			require.LessOrEqual(t, time.Since(start), 150*time.Millisecond)
		}
		cancel()
		testenv.Settle(t, l)
	})
}

// A lock of another library is released without a word.
func TestAWaiterBehindAHolderThatTellsNobodyLooksOften(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, w.Mini.Set("lock:n", "f47ac10b58cc4372a5670e02b2c3d479")) // as redis-py does it
		w.Mini.SetTTL("lock:n", time.Hour)
		waiter := testenv.Wait(t, w.Locker(t), "n")
		n := w.Commands()
		time.Sleep(10 * time.Second)
		require.LessOrEqual(t, w.Commands()-n, 200, "twenty a second at most")
		w.Mini.Del("lock:n")
		start := testenv.SkipFairnessWindow()
		testenv.Release(t, waiter.Lock(t))
		require.LessOrEqual(t, time.Since(start), 320*time.Millisecond)
	})
}

// lateMessages tells of grants later than the server does.
type lateMessages struct {
	lock.Store
	late time.Duration
}

func (s lateMessages) Attend(ctx context.Context, key driver.Key, ready bool, told func(driver.Grant)) (func(), error) {
	return s.Store.(driver.Queuer).Attend(ctx, key, ready, func(g driver.Grant) { time.AfterFunc(s.late, func() { told(g) }) })
}

// The process is cut off while the lock is given to it, and another gets it. When it is back, it is in line again; and then the
// message of its first grant comes.
func TestTheMessageOfAnOlderGrantIsNoGrant(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lock.NewWithStore(lateMessages{lock.NewStore(w.Client), 3 * time.Second})
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, l, "n")
		next := testenv.Wait(t, w.Direct(t), "n")
		held := w.Proxy.On(testenv.Runs("enter"), redistest.HoldRequest())
		testenv.Release(t, lk)
		lk = next.Lock(t)
		held.Off()
		for range 50 {
			time.Sleep(100 * time.Millisecond)
			require.False(t, waiter.Served(), "the other has it")
			require.True(t, lk.Valid())
		}
		testenv.Release(t, lk)
		testenv.Release(t, waiter.Lock(t))
		testenv.Settle(t, l)
	})
}

// A waiter gives up when a command has just found that the lock was given to it. The next in its process goes on with the token, after
// the key has ended and another has the lock. Then the message of that grant comes.
func TestATokenThatWasGrantedGetsNoPlaceAgain(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lock.NewWithStore(lateMessages{lock.NewStore(w.Client), 3 * time.Second})
		lk := testenv.Acquire(t, w.Direct(t), "n")
		first, second := testenv.Wait(t, l, "n"), testenv.Wait(t, l, "n")
		other := testenv.Wait(t, w.Direct(t), "n")
		found := w.Proxy.On(testenv.Runs("enter"), redistest.HoldReply())
		testenv.Release(t, lk)
		<-found.Hit(1)
		w.Mini.Del("lock:n") // as if the process had been stopped for a TTL
		lk = other.Lock(t)
		first.Cancel()
		found.Off()
		require.Nil(t, <-first.Result)
		for range 50 {
			time.Sleep(100 * time.Millisecond)
			require.False(t, second.Served(), "the other has it")
			require.True(t, lk.Valid())
		}
		testenv.Release(t, lk)
		testenv.Release(t, second.Lock(t))
		testenv.Settle(t, l)
	})
}

// Clients of other libraries only ask now and then.
func TestC45AClientThatPollsGetsInBesideTwoBusyProcesses(t *testing.T) {
	for _, told := range []bool{false, true} { // that there are such clients
		synctest.Test(t, func(t *testing.T) {
			w, opts, soon := testenv.NewWorld(t, true), []lock.Option(nil), time.Minute // it may take long until chance lets it in
			if told {
				opts, soon = []lock.Option{lock.WithPollers()}, 5250*time.Millisecond
			}
			ctx, cancel := context.WithCancel(t.Context())
			busy := []*lock.Locker{w.Locker(t, opts...), w.Direct(t, opts...)}
			for _, l := range busy {
				for range 4 {
					go func() {
						for l.Do(ctx, "n", func(context.Context) error { time.Sleep(37 * time.Millisecond); return nil }) == nil {
						}
					}()
				}
			}
			for range 4 {
				for !w.Mini.Exists("lock:n") {
					time.Sleep(time.Millisecond)
				}
				start := time.Now()
				for i := 0; i < 400 && !w.Client.SetNX(t.Context(), "lock:n", "another library's", time.Second).Val(); i++ {
					time.Sleep(time.Duration(50+(i*73)%200) * time.Millisecond)
				}
				require.Less(t, time.Since(start), soon)
				time.Sleep(3 * time.Millisecond)
				w.Mini.Del("lock:n")
				time.Sleep(1300 * time.Millisecond) // so that it comes at all times of a period
			}
			cancel()
			for _, l := range busy {
				testenv.Settle(t, l)
			}
		})
	}
}

// Versions without a queue, and processes that the server refuses it, listen to the key's channel: see Alone.
func TestProcessesWithAndWithoutTheQueueBothGetTheLock(t *testing.T) {
	for _, more := range []bool{false, true} { // with a queue
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, true)
			lockers := map[string]*lock.Locker{"new": w.Locker(t), "old": testenv.WithoutQueue(t, w.Client), "old too": testenv.WithoutQueue(t, redistest.MiniClient(t, w.Mini))}
			if more {
				lockers["new too"] = w.Direct(t)
			}
			const lasts = 6 * time.Second
			ctx, cancel := context.WithTimeout(t.Context(), lasts)
			defer cancel()
			turns, longest := map[string]int{}, map[string]time.Duration{} // the lock guards them
			var all sync.WaitGroup
			for name, l := range lockers {
				all.Go(func() {
					for ctx.Err() == nil {
						start := time.Now()
						_ = l.Do(ctx, "n", func(context.Context) error {
							turns[name]++
							longest[name] = max(longest[name], time.Since(start))
							time.Sleep(rand.N(10 * time.Millisecond))
							return nil
						})
					}
				})
			}
			all.Wait()
			t.Log(turns, longest)
			for name := range lockers {
				require.Greater(t, turns[name], 4*int(lasts.Seconds()), "%v", turns)
				require.Less(t, longest[name], 2500*time.Millisecond, "%v", longest)
			}
		})
	}
}

func TestANameThatIsKeptIsNoSignOfAnotherLibrary(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		kept := testenv.Acquire(t, w.Direct(t, lock.WithMinHold(3*time.Second)), "n")
		waiter := testenv.Wait(t, l, "n")
		testenv.Release(t, kept)
		testenv.Release(t, waiter.Lock(t))
		for range 600 { // over several periods in which a lock is left to others
			start := time.Now()
			lk := testenv.Acquire(t, l, "n")
			require.LessOrEqual(t, time.Since(start), 40*time.Millisecond)
			time.Sleep(17 * time.Millisecond)
			require.NoError(t, lk.Release(t.Context()))
		}
	})
}
