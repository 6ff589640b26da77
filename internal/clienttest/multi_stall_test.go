package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func workFor(d time.Duration) func(context.Context) error {
	return func(context.Context) error {
		time.Sleep(d)
		return nil
	}
}

// holdBetween makes another process hold name, at times in milliseconds from now.
func holdBetween(t *testing.T, w *testenv.World, name string, from, to time.Duration) {
	l := w.Direct(t)
	hold := func() {
		if lk, err := l.TryAcquire(t.Context(), name); assert.NoError(t, err) {
			time.AfterFunc((to-from)*time.Millisecond, func() { _ = lk.Release(context.Background()) })
		}
	}
	if from == 0 {
		hold()
	} else {
		time.AfterFunc(from*time.Millisecond, hold)
	}
}

// The fence of a counts how often it was acquired.
func TestAcquireAllReleasesOnlyAfterStall(t *testing.T) {
	for wait, fence := range map[time.Duration]lock.Fence{4: 1, 6: 2} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			events := map[lock.EventKind]lock.Fence{}
			l := w.Locker(t, lock.WithFencing(), lock.WithObserver(func(e lock.Event) { events[e.Kind]++ }))
			testenv.SkipFairnessWindow()
			holdBetween(t, w, "b", 0, wait)
			all := acquireAll(t, l, "a", "b")
			require.Equal(t, fence, all[0].Fence())
			require.NoError(t, all.Release(t.Context()))
			testenv.Settle(t, l)
			require.Equal(t, map[lock.EventKind]lock.Fence{
				lock.Refused: 1, lock.Waiting: 1, lock.Granted: fence + 1, lock.Released: fence + 1,
			}, events)
		})
	}
}

func TestAcquireAllKeepsLocksOnSlowLink(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		require.NoError(t, acquireAll(t, l, "x", "y").Release(t.Context()))
		w.Proxy.Latency(150 * time.Millisecond)
		holdBetween(t, w, "a", 0, 3000)
		all := acquireAll(t, l, "a", "b") // b is free, but takes a round trip
		require.EqualValues(t, 1, all[0].Fence())
		w.Proxy.Latency(0)
		require.NoError(t, all.Release(t.Context()))
	})
}

// If this Locker has the first name, the call sends no try, and relies on an earlier one.
// A try that only took lingering leases was not sent either.
func TestAcquireAllPatienceIsFiveRoundTrips(t *testing.T) {
	const us = time.Microsecond
	for roundTrip, patience := range map[time.Duration]time.Duration{
		900 * us: 5000 * us, 1100 * us: 5500 * us, 19_900 * us: 99_500 * us, 20_100 * us: 100_000 * us,
	} {
		for _, heldHere := range []bool{false, true} {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := w.Locker(t)
				require.NoError(t, l.DoAll(t.Context(), []string{"x", "y"}, noWork)) // connects
				w.Proxy.Latency(roundTrip)
				require.NoError(t, l.DoAll(t.Context(), []string{"x", "y"}, noWork))
				holdBetween(t, w, "b", 0, 1000)
				var held *lock.Lock
				if heldHere {
					lingering := l.With(lock.WithLinger(time.Millisecond))
					for range 2 {
						require.NoError(t, lingering.DoAll(t.Context(), []string{"x", "y"}, noWork))
					}
					held = testenv.Acquire(t, l, "a")
				}
				release := w.Proxy.On(redistest.All(testenv.Runs("pass"), redistest.Arg("lock:a")), redistest.Watch())
				var call sync.WaitGroup
				call.Go(func() { assert.NoError(t, l.DoAll(t.Context(), []string{"a", "b"}, noWork)) })
				waiting := time.Now().Add(roundTrip) // once a try has found b held
				if synctest.Wait(); heldHere {
					testenv.Release(t, held)
				}
				release.Wait(t, 1)
				assert.Equal(t, patience, time.Since(waiting), "%v round trips, held here: %v", roundTrip, heldHere)
				call.Wait()
			})
		}
	}
}

// Passing a lock on takes longer than 5 ms here. Calls that took that for a stall would
// release their locks in nearly every wait, and spend more time acquiring than working.
func TestDoAllKeepsUpWithShortHoldsOnSlowLink(t *testing.T) {
	testenv.SkipIfShort(t, "runs thousands of scripts")
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const roundTrip, perSecond = 20 * time.Millisecond, 70
		limit := lock.WithMaxWait(5 * time.Second)
		lockers := []*lock.Locker{w.Locker(t, limit), w.Locker(t, limit), w.Locker(t, limit)}
		w.Proxy.Latency(roundTrip)
		random, took := rand.New(rand.NewPCG(1, 2)), make([]time.Duration, 5*perSecond)
		var calls sync.WaitGroup
		for i := range took {
			time.Sleep(time.Second / perSecond)
			accounts, start := random.Perm(10), time.Now()
			calls.Go(func() {
				names := []string{distinct(accounts[0]), distinct(accounts[1])}
				assert.NoError(t, lockers[i%3].DoAll(t.Context(), names, workFor(5*time.Millisecond)))
				took[i] = time.Since(start)
			})
		}
		calls.Wait()
		slices.Sort(took)
		require.Less(t, took[len(took)/2], 10*roundTrip)
	})
}

// Two calls wait for z, and a third arrives when the first has got it. The fence
// of its other lock counts how often that was acquired.
func TestDoAllKeepsLocksWhileQueueMoves(t *testing.T) {
	for _, c := range []struct {
		before, after time.Duration // milliseconds without a grant
		fence         lock.Fence
	}{{999, 999, 1}, {999, 1001, 2}, {1001, 4, 1}, {1001, 6, 2}} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, lock.WithFencing())
			testenv.SkipFairnessWindow()
			holdBetween(t, w, "z", 0, c.before)
			var calls sync.WaitGroup
			for i, hold := range []time.Duration{c.after * time.Millisecond, 0} {
				calls.Go(func() { assert.NoError(t, l.DoAll(t.Context(), []string{several[i], "z"}, workFor(hold))) })
				synctest.Wait()
			}
			time.Sleep((c.before + 1) * time.Millisecond)
			all := acquireAll(t, l, "c", "z")
			require.Equal(t, c.fence, all[0].Fence(), "%+v", c)
			require.NoError(t, all.Release(t.Context()))
			calls.Wait()
		})
	}
}

// The second call holds b whenever the queue for z moves, and again in its own turn.
func TestDoAllAcquiresAgainBeforeItsTurn(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		testenv.SkipFairnessWindow()
		holdBetween(t, w, "z", 0, 300)
		var calls sync.WaitGroup
		for _, name := range several[:2] {
			calls.Go(func() { assert.NoError(t, l.DoAll(t.Context(), []string{name, "z"}, workFor(2*time.Second))) })
			synctest.Wait()
		}
		start := time.Now()
		for i, at := range []time.Duration{299, 301, 1301, 2301} {
			time.Sleep(at*time.Millisecond - time.Since(start))
			assert.Equal(t, i%2 == 1, w.Mini.Exists("lock:b"), "after %d ms", at)
		}
		calls.Wait()
	})
}

// holdBetween fails if it finds a name held.
func TestAcquireAllWaitsWithoutLaterLocks(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		start := testenv.SkipFairnessWindow()
		holdBetween(t, w, "b", 0, 300)
		holdBetween(t, w, "c", 1, 2)
		holdBetween(t, w, "a", 200, 500)
		holdBetween(t, w, "b", 301, 302)
		require.NoError(t, acquireAll(t, w.Locker(t), "a", "b", "c").Release(t.Context()))
		require.Equal(t, 500*time.Millisecond, time.Since(start))
	})
}

// The call gets b, finds a taken, and gets no reply when it rolls b back.
func TestAcquireAllRestartDoesNotBlockWaiters(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, start := w.Locker(t), testenv.SkipFairnessWindow()
		holdBetween(t, w, "b", 0, 300)
		holdBetween(t, w, "a", 200, 400)
		w.Proxy.On(redistest.All(testenv.Runs("pass"), redistest.Arg("lock:b")), redistest.SwallowReply()).Times(1)
		done := make(chan error, 1)
		go func() { done <- l.DoAll(t.Context(), []string{"a", "b"}, workFor(0)) }()
		time.Sleep(350 * time.Millisecond)
		require.NoError(t, l.Do(t.Context(), "a", workFor(0)))
		require.Equal(t, 400*time.Millisecond, time.Since(start))
		require.NoError(t, <-done)
	})
}

// The wait for b stalls, but nobody takes a. The fence of b shows whether the wait for c stalled.
func TestAcquireAllPatienceDoublesAfterRelease(t *testing.T) {
	for until, fence := range map[time.Duration]lock.Fence{309: 1, 311: 2} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			testenv.SkipFairnessWindow()
			holdBetween(t, w, "b", 0, 300)
			holdBetween(t, w, "c", 0, until)
			all := acquireAll(t, w.Locker(t, lock.WithFencing()), "a", "b", "c")
			require.NoError(t, all.Release(t.Context()))
			require.Equal(t, fence, all[1].Fence())
		})
	}
}

func TestAcquireAllPatienceGrowsAfterLosingName(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		testenv.SkipFairnessWindow()
		holdBetween(t, w, "b", 0, 300)
		holdBetween(t, w, "a", 200, 400)
		holdBetween(t, w, "b", 350, 1200)
		time.AfterFunc(999*time.Millisecond, func() { assert.True(t, w.Mini.Exists("lock:a")) })
		holdBetween(t, w, "a", 1001, 1002) // twice the first wait after a was granted
		require.NoError(t, acquireAll(t, w.Locker(t), "a", "b").Release(t.Context()))
	})
}

func TestAcquireAllMaxWaitAppliesOncePerName(t *testing.T) {
	for until, want := range map[time.Duration]error{999: nil, 1001: lock.ErrHeld} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			start := testenv.SkipFairnessWindow()
			holdBetween(t, w, "a", 0, 300)
			holdBetween(t, w, "b", 0, 600)
			holdBetween(t, w, "a", 500, 800)
			holdBetween(t, w, "b", 700, until)
			l := w.Locker(t, lock.WithMaxWait(500*time.Millisecond))
			require.ErrorIs(t, l.DoAll(t.Context(), []string{"a", "b"}, workFor(0)), want)
			require.Equal(t, min(until, 1000)*time.Millisecond, time.Since(start))
			time.Sleep(time.Second) // outlasts the rival
		})
	}
}

// The first lock is lost during the 200 ms that the reply for the second takes.
func TestAcquireAllRestartsOnlyWithinTotal(t *testing.T) {
	for maxWait, want := range map[time.Duration]error{99: lock.ErrHeld, 101: nil} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, lock.WithFencing(), lock.WithTTL(350*time.Millisecond),
				lock.WithMaxWait(maxWait*time.Millisecond), lock.WithLogger(slog.New(slog.DiscardHandler)))
			require.NoError(t, l.DoAll(t.Context(), []string{"a", "b"}, noWork))
			b := redistest.All(testenv.Runs("acquire"), redistest.Arg("lock:b"))
			w.Proxy.On(b, faults["a flushed script"]).Times(1)
			w.Proxy.On(b, redistest.DelayReply(200*time.Millisecond)).Times(1)
			time.AfterFunc(20*time.Millisecond, func() { w.Mini.Del("lock:a") })
			require.ErrorIs(t, l.DoAll(t.Context(), []string{"a", "b"}, noWork), want)
		})
	}
}

// Redis freezes before, during or after the release of a. Another call has just had a quick
// reply, so that release runs inline.
func TestDoAllKeepsItsLimitIfReleaseInStallHangs(t *testing.T) {
	const ms = time.Millisecond
	for _, by := range []string{"deadline", "WithMaxWait", "earlier deadline", "earlier WithMaxWait"} {
		for _, limit := range []time.Duration{50 * ms, 300 * ms} {
			for _, freeze := range []time.Duration{3 * ms, 6700 * time.Microsecond, 30 * ms} {
				t.Run(fmt.Sprintf("%s of %v/frozen after %v", by, limit, freeze), func(t *testing.T) {
					testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
						deadline, maxWait := limit, limit
						switch by {
						case "deadline":
							maxWait = 0
						case "WithMaxWait":
							deadline = 0
						case "earlier deadline":
							maxWait = time.Hour
						default:
							deadline = time.Hour
						}
						l := w.Locker(t, lock.WithMaxWait(maxWait))
						require.NoError(t, l.DoAll(t.Context(), []string{"x", "y"}, noWork))
						require.NoError(t, w.Mini.Set("lock:b", "another library"))
						ctx, start := t.Context(), time.Now()
						if deadline > 0 {
							var cancel context.CancelFunc
							ctx, cancel = context.WithTimeout(ctx, deadline)
							defer cancel()
						}
						w.Proxy.Latency(ms / 2)
						time.AfterFunc(freeze, w.Proxy.Silence)
						err := l.DoAll(ctx, []string{"a", "b"}, noWork)
						assert.True(t, errors.Is(err, lock.ErrHeld) || errors.Is(err, lock.ErrUnknown), "%v", err)
						assert.LessOrEqual(t, time.Since(start), limit+100*ms)
						w.Proxy.Heal()
						testenv.Settle(t, l)
						require.False(t, w.Mini.Exists("lock:a"))
					})
				})
			}
		}
	}
}

// Losing a makes the call patient. It is granted c just before WithMaxWait ends, and
// Redis freezes. The confirmation may then take a second, but no release begins meanwhile.
func TestDoAllStartsNoReleaseInStallAfterItsLimit(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const ms = time.Millisecond
		testenv.Replicate(t, w.Mini)
		start := testenv.SkipFairnessWindow()
		holdBetween(t, w, "b", 0, 350)
		holdBetween(t, w, "a", 200, 360)
		holdBetween(t, w, "c", 0, 750)
		time.AfterFunc(749*ms, func() { w.Proxy.On(redistest.Any(), redistest.HoldRequest()) })
		l := w.Locker(t, lock.WithReplicas(1), lock.WithMaxWait(400*ms))
		require.Error(t, l.DoAll(t.Context(), []string{"a", "b", "c"}, noWork))
		require.InDelta(t, 1800*ms, time.Since(start), float64(50*ms))
		time.Sleep(time.Minute) // the cleanups give up
	})
}

// The release of a is slow, so a is acquired again long after b.
func TestAcquireAllMaxHoldCountsFromLastAcquire(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithTTL(time.Second), lock.WithMaxHold(2*time.Second))
		w.Proxy.On(testenv.Runs("pass"), redistest.DelayReply(500*time.Millisecond)).Times(1)
		holdBetween(t, w, "b", 0, 150)
		all := acquireAll(t, l, "a", "b")
		start := time.Now()
		<-all.Context().Done()
		held := 2*time.Second - testenv.TimeToStop(time.Second)
		require.InDelta(t, held, time.Since(start), float64(20*time.Millisecond))
		require.ErrorIs(t, all.Release(t.Context()), lock.ErrLost)
	})
}

func TestAcquireAllStallIgnoresMinHold(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithMinHold(time.Minute))
		holdBetween(t, w, "b", 0, 1000)
		holdBetween(t, w, "a", 200, 300)
		require.NoError(t, acquireAll(t, l, "a", "b").Release(t.Context()))
		require.InDelta(t, time.Minute, w.Mini.TTL("lock:a"), float64(time.Millisecond))
	})
}

func TestDoAllPropagatesPanicFromReleaseInStall(t *testing.T) {
	passes := func(args []any) bool { return testenv.IsScript("pass", args) }
	withFuse(t, passes, func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse) {
		holdBetween(t, w, "b", 0, 500)
		fu.left.Store(1)
		require.PanicsWithValue(t, fu.value, func() { _ = l.DoAll(t.Context(), []string{"a", "b"}, workFor(0)) })
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:a") || w.Mini.Exists("lock:b"))
	})
}

// Three processes loop on each name, so a turn comes within 600 ms.
func TestDoAllDoesNotStarve(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		var rivals sync.WaitGroup
		defer rivals.Wait()
		defer cancel()
		for i := range 9 {
			l := w.Direct(t)
			rivals.Go(func() {
				for ctx.Err() == nil {
					_ = l.Do(ctx, several[i%3], workFor(200*time.Millisecond))
				}
			})
			time.Sleep(23 * time.Millisecond)
		}
		start := time.Now()
		require.NoError(t, w.Locker(t).DoAll(ctx, several[:3], workFor(0)))
		require.Less(t, time.Since(start), 2*3*600*time.Millisecond)
	})
}

func TestStuckNameDelaysOnlyItsCalls(t *testing.T) {
	testenv.SkipIfShort(t, "runs thousands of scripts")
	for name, c := range map[string]struct {
		accounts, perCall, perSecond int
		shared                       []string
	}{
		"two names":     {accounts: 20, perCall: 2, perSecond: 30},
		"five names":    {accounts: 100, perCall: 5, perSecond: 100},
		"a shared name": {accounts: 4, perCall: 1, perSecond: 60, shared: []string{"a"}},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				account := func(i int) string { return fmt.Sprintf("n%02d", i) }
				stuck, limit := account(c.accounts-1), lock.WithMaxWait(5*time.Second)
				require.NoError(t, w.Mini.Set("lock:"+stuck, "a crashed holder"))
				lockers := []*lock.Locker{w.Locker(t, limit), w.Locker(t, limit), w.Locker(t, limit)}
				random := rand.New(rand.NewPCG(1, 2))
				var calls sync.WaitGroup
				for i := range 3 * c.perSecond {
					time.Sleep(time.Second / time.Duration(c.perSecond))
					names, start := slices.Clone(c.shared), time.Now()
					for _, k := range random.Perm(c.accounts)[:c.perCall] {
						names = append(names, account(k))
					}
					calls.Go(func() {
						err := lockers[i%3].DoAll(t.Context(), names, workFor(5*time.Millisecond))
						if slices.Contains(names, stuck) {
							assert.ErrorIs(t, err, lock.ErrHeld)
						} else if assert.NoError(t, err) {
							assert.Less(t, time.Since(start), 100*time.Millisecond)
						}
					})
				}
				calls.Wait()
			})
		})
	}
}
