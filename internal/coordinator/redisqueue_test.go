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

const (
	given   = 1600 * time.Millisecond // the TTL of a grant that has to be confirmed
	oldAge  = 2 * time.Second         // a waiter this old is granted only that
	atCheck = 700 * time.Millisecond  // bounds the check interval of a short queue
)

func TestQueueServesProcessesInOrder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}, {lock.WithClockFencing()}} {
			lk := testenv.Acquire(t, w.Locker(t, opts...), "n")
			var waiters []*testenv.Waiter
			for range 10 {
				l := w.Locker(t, opts...)
				waiters = append(waiters, testenv.Wait(t, l, "n"))
				if len(opts) == 0 { // with fencing, the second waiter may have no fence reserved yet
					waiters = append(waiters, testenv.Wait(t, l, "n")) // served by handoff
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

func TestQueueGrantDeadlineCountsFromLastCheck(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, after := range []time.Duration{
			0, 100 * time.Millisecond, 450 * time.Millisecond, 10 * time.Second, time.Minute,
		} {
			lk := testenv.Acquire(t, w.Direct(t), "n")
			waiter := testenv.Wait(t, w.Locker(t), "n")
			time.Sleep(after)
			testenv.Release(t, lk)
			got := waiter.Lock(t)
			asked := time.Time{}
			for _, c := range w.Proxy.Commands() {
				if testenv.Runs("enter")(c.Args) {
					asked = c.At
				}
			}
			require.Equal(t, testenv.Validity(testenv.TTL), got.Deadline().Sub(asked), "after %v", after)
			require.LessOrEqual(t, time.Until(got.Deadline()), w.Mini.TTL("lock:n"))
			time.Sleep(time.Minute)
			require.True(t, got.Valid(), "it is renewed")
			testenv.Release(t, got)
		}
	})
}

func TestMaxHoldExcludesTimeInQueue(t *testing.T) {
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

// Half of this short TTL may have passed when the grant arrives. The waiter
// then confirms the grant with a command.
func TestQueueGrantConfirmedNearExpiry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const ttl = 200 * time.Millisecond
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t, lock.WithTTL(ttl)), "n")
		time.Sleep(170 * time.Millisecond)
		testenv.Release(t, lk)
		got := waiter.Lock(t)
		require.Equal(t, testenv.Validity(ttl), time.Until(got.Deadline()))
		testenv.Release(t, got)
	})
}

// The arrival time of a grant message does not show when the key expires.
func TestQueueGrantReceivedLateEndsBeforeKey(t *testing.T) {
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
			require.LessOrEqual(t, time.Until(got.Deadline())+testenv.TimeToStop(testenv.TTL), w.Mini.TTL("lock:n"),
				"%v late", late)
			testenv.Release(t, got)
		}
	})
}

func TestQueueSkipsCancelledAndDeadWaiters(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		first, second := testenv.Wait(t, w.Locker(t), "n"), testenv.Wait(t, w.Direct(t), "n")
		start := testenv.SkipFairnessWindow()
		first.Cancel()
		testenv.Release(t, lk) // may grant the lock to the cancelled waiter
		lk = second.Lock(t)
		require.Zero(t, time.Since(start))

		first, second = testenv.Wait(t, w.Locker(t), "n"), testenv.Wait(t, w.Direct(t), "n")
		first.Cancel()
		synctest.Wait() // the cancelled waiter has left the queue
		testenv.Release(t, lk)
		lk = second.Lock(t)
		require.Zero(t, time.Since(start))

		dead, second := testenv.Wait(t, w.Locker(t), "n"), testenv.Wait(t, w.Direct(t), "n")
		time.Sleep(oldAge)
		w.Proxy.Silence() // the process hangs with its connections open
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

func TestAcquireSurvivesDeletedQueue(t *testing.T) {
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

// Pub/sub channels span databases, but locks in different databases must not
// delay each other.
func TestAcquireIgnoresWaitersInOtherDatabase(t *testing.T) {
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
		require.Zero(t, time.Since(start), "no process yields")
		testenv.Settle(t, l)
		testenv.Release(t, elsewhere)
		testenv.Release(t, waiting.Lock(t))
	})
}

func TestHandoffStreakAdmitsNewRemoteWaiter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		ctx, cancel := context.WithCancel(t.Context())
		for range 8 {
			go func() {
				for l.Do(ctx, "n", func(context.Context) error {
					time.Sleep(5 * time.Millisecond)
					return nil
				}) == nil {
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

// Other libraries publish nothing when they release a lock.
func TestAcquirePollsQueueUnawareHolder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		// The token has redis-py's format.
		require.NoError(t, w.Mini.Set("lock:n", "f47ac10b58cc4372a5670e02b2c3d479"))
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

// lateMessages is a Store that delays grant messages.
type lateMessages struct {
	lock.Store
	late time.Duration
}

func (s lateMessages) ListenForGrants(
	ctx context.Context, key driver.Key, ready bool, notify func(driver.Grant),
) (func(), error) {
	return s.Store.(driver.Queuer).ListenForGrants(ctx, key, ready, func(g driver.Grant) {
		time.AfterFunc(s.late, func() { notify(g) })
	})
}

// A waiter is cut off while it is granted the lock, and another process gets
// the lock next. The waiter queues again, and then the first grant's message
// arrives.
func TestAcquireIgnoresStaleGrantMessage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lock.NewWithStore(lateMessages{lock.NewStore(w.Client), 3 * time.Second}, lock.WithTTL(given))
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
		require.Len(t, testenv.Must(w.Mini.List("queue:{lock:n}")), 1, "a check adds no entry")
		testenv.Release(t, lk)
		testenv.Release(t, waiter.Lock(t))
		testenv.Settle(t, l)
	})
}

// A waiter is cancelled just after its check found a grant. The next local
// waiter inherits the series after the key has expired and another process
// holds the lock. Then the grant's message arrives.
func TestAcquireNeverRequeuesGrantedToken(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lock.NewWithStore(lateMessages{lock.NewStore(w.Client), 3 * time.Second}, lock.WithTTL(given))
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

// Clients of other libraries poll instead of queueing.
func TestFairnessWindowAdmitsPollingClient(t *testing.T) {
	testenv.SkipIfShort(t, "runs thousands of scripts")
	for _, pollers := range []bool{false, true} { // whether WithPollers is set
		synctest.Test(t, func(t *testing.T) {
			// By default the window is short, so a poll may take long to hit
			// it.
			w, opts, soon := testenv.NewWorld(t, true), []lock.Option(nil), time.Minute
			if pollers {
				opts, soon = []lock.Option{lock.WithPollers()}, 5250*time.Millisecond
			}
			ctx, cancel := context.WithCancel(t.Context())
			busy := []*lock.Locker{w.Locker(t, opts...), w.Direct(t, opts...)}
			for _, l := range busy {
				for range 4 {
					go func() {
						for l.Do(ctx, "n", func(context.Context) error {
							time.Sleep(37 * time.Millisecond)
							return nil
						}) == nil {
						}
					}()
				}
			}
			for range 4 {
				for !w.Mini.Exists("lock:n") {
					time.Sleep(time.Millisecond)
				}
				start := time.Now()
				for i := 0; i < 400 && !w.Client.SetNX(t.Context(), "lock:n", "foreign", time.Second).Val(); i++ {
					time.Sleep(time.Duration(50+(i*73)%200) * time.Millisecond)
				}
				require.Less(t, time.Since(start), soon)
				time.Sleep(3 * time.Millisecond)
				w.Mini.Del("lock:n")
				time.Sleep(1300 * time.Millisecond) // varies the offset from the fairness window
			}
			cancel()
			for _, l := range busy {
				testenv.Settle(t, l)
			}
		})
	}
}

// Versions without a queue, and processes that are denied access to it,
// subscribe to the key's channel. See testenv.WithoutQueue.
func TestQueueSharesLockWithQueueUnawareProcesses(t *testing.T) {
	testenv.SkipIfShort(t, "runs thousands of scripts")
	for _, more := range []bool{false, true} { // adds a second process that queues
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, true)
			lockers := map[string]*lock.Locker{
				"new":     w.Locker(t),
				"old":     testenv.WithoutQueue(t, w.Client),
				"old too": testenv.WithoutQueue(t, redistest.MiniClient(t, w.Mini)),
			}
			if more {
				lockers["new too"] = w.Direct(t)
			}
			const lasts = 6 * time.Second
			ctx, cancel := context.WithTimeout(t.Context(), lasts)
			defer cancel()
			// The lock under test guards both maps.
			grants, longest := map[string]int{}, map[string]time.Duration{}
			var all sync.WaitGroup
			for name, l := range lockers {
				all.Go(func() {
					for ctx.Err() == nil {
						start := time.Now()
						_ = l.Do(ctx, "n", func(context.Context) error {
							grants[name]++
							longest[name] = max(longest[name], time.Since(start))
							time.Sleep(rand.N(10 * time.Millisecond))
							return nil
						})
					}
				})
			}
			all.Wait()
			t.Log(grants, longest)
			for name := range lockers {
				require.Greater(t, grants[name], 4*int(lasts.Seconds()), "%v", grants)
				require.Less(t, longest[name], 2500*time.Millisecond, "%v", longest)
			}
		})
	}
}

func TestMinHoldNotMistakenForOtherLibrary(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		kept := testenv.Acquire(t, w.Direct(t, lock.WithMinHold(3*time.Second)), "n")
		waiter := testenv.Wait(t, l, "n")
		testenv.Release(t, kept)
		testenv.Release(t, waiter.Lock(t))
		for range 600 { // spans several fairness windows
			start := time.Now()
			lk := testenv.Acquire(t, l, "n")
			require.LessOrEqual(t, time.Since(start), 40*time.Millisecond)
			time.Sleep(17 * time.Millisecond)
			require.NoError(t, lk.Release(t.Context()))
		}
	})
}

func TestQueueGrantSurvivesStall(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t, lock.WithTTL(30*time.Second)), "n")
		testenv.Release(t, lk)
		lk = waiter.Lock(t)
		w.Proxy.Silence()
		time.Sleep(2 * time.Second)
		w.Proxy.Heal()
		require.True(t, lk.Valid())
		testenv.Release(t, lk)
	})
}

func TestFencedWaiterKeepsPosition(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *testenv.World, lock.Locks){
		"release": func(t *testing.T, _ *testenv.World, all lock.Locks) { testenv.Release(t, all[1]) },
		"release of several": func(t *testing.T, _ *testenv.World, all lock.Locks) {
			require.NoError(t, all.Release(t.Context()))
		},
		"expiry found by an unfenced waiter": func(_ *testing.T, w *testenv.World, _ lock.Locks) {
			w.Proxy.Latency(200 * time.Millisecond) // delays the fenced waiter's own check
			w.Mini.Del("lock:n")
		},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				require.NoError(t, w.Direct(t).RaiseFence(t.Context(), "n", 7))
				all := testenv.Must(w.Direct(t).AcquireAll(t.Context(), []string{"m", "n"}))
				defer all.Release(context.Background())
				fenced := testenv.Wait(t, w.Locker(t, lock.WithFencing()), "n")
				unfenced := testenv.Wait(t, w.Direct(t), "n")
				end(t, w, all)
				lk := fenced.Lock(t)
				require.EqualValues(t, 8, lk.Fence())
				testenv.Release(t, lk)
				lk = unfenced.Lock(t)
				require.Zero(t, lk.Fence())
				testenv.Release(t, lk)
			})
		})
	}
}
