package coordinator_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

func TestWaitingClaimBlocksNameForLockerTTLAtMost(t *testing.T) {
	const ttl = 3 * time.Second
	for name, c := range map[string]struct {
		givesUp, checks bool
	}{
		"silent while waiting":         {},
		"silent after giving up":       {givesUp: true},
		"silent after a check took it": {checks: true},
	} {
		t.Run(name, func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
				other := newLocker(redistest.MiniClient(t, w.Mini))
				holder := testenv.Must(other.Claim(t.Context(), "n", "", 400*time.Millisecond))
				ctx, cancel := context.WithCancel(t.Context())
				var claimer sync.WaitGroup
				claimer.Go(func() {
					_, err := newLocker(w.Client, lock.WithTTL(ttl)).Claim(ctx, "n", "", 24*time.Hour)
					assert.Error(t, err)
				})
				synctest.Wait()
				if c.checks {
					w.Proxy.On(testenv.Runs("enter"), redistest.SwallowReply()).Wait(t, 1)
					synctest.Wait()
				}
				w.Proxy.Silence()
				if c.givesUp {
					cancel()
					claimer.Wait()
				}
				if !c.checks {
					require.NoError(t, other.ReleaseClaim(t.Context(), "n", holder.Token))
				}
				info := testenv.Must(other.Inspect(t.Context(), "n"))
				assert.Equal(t, ttl, info.Remaining)
				cancel()
				claimer.Wait()
			})
		})
	}
}

func TestClaimThatWaitedLastsItsWholeTTL(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
		l := newLocker(w.Client, lock.WithFencing())
		first := testenv.Must(l.Claim(t.Context(), "n", "", time.Second))
		second := testenv.Must(l.Claim(t.Context(), "n", "", time.Hour))
		require.Greater(t, second.Fence, first.Fence)
		require.Equal(t, time.Hour-testenv.Drift(time.Hour), time.Until(second.Deadline))
		require.Equal(t, time.Hour, testenv.Must(l.Inspect(t.Context(), "n")).Remaining)
		require.NoError(t, l.ReleaseClaim(t.Context(), "n", second.Token))
	})
}

// The outage outlasts the Locker's TTL, and begins when the claim has its own.
func TestClaimInDoubtIsRolledBackAfterOutage(t *testing.T) {
	for _, waits := range []bool{false, true} {
		t.Run("waits="+strconv.FormatBool(waits), func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
				l, other := newLocker(w.Client, lock.WithFencing()), newLocker(redistest.MiniClient(t, w.Mini))
				testenv.Must(l.Claim(t.Context(), "n", "", time.Second)) // loads the script
				long := w.Proxy.On(redistest.Arg("3600000"), redistest.SwallowReply())
				if !waits {
					time.Sleep(2 * time.Second)
				}
				go func() {
					<-long.Hit(1)
					time.Sleep(time.Millisecond)
					w.Proxy.RefuseAll()
					w.Proxy.Cut()
				}()
				_, err := l.With(lock.WithMaxWait(5*time.Second)).Claim(t.Context(), "n", "", time.Hour)
				require.ErrorIs(t, err, lock.ErrUnknown)
				time.Sleep(3 * testenv.TTL)
				require.True(t, testenv.Must(other.Inspect(t.Context(), "n")).Held)

				w.Proxy.Heal()
				healed := time.Now()
				testenv.Settle(t, l)
				require.Less(t, time.Since(healed), 4*time.Second)
				require.False(t, testenv.Must(other.Inspect(t.Context(), "n")).Held)
			})
		})
	}
}

func TestClaimWaitsAgainIfKeyIsLostBeforeItIsExtended(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		testenv.Must(l.Claim(t.Context(), "n", "", time.Second))
		extension := w.Proxy.On(redistest.All(testenv.Runs("acquire"), redistest.Arg("-")), redistest.HoldRequest())
		go func() {
			<-extension.Hit(1)
			w.Mini.Del("lock:n")
			extension.Off()
		}()
		claim := testenv.Must(l.Claim(t.Context(), "n", "", time.Hour))
		require.Equal(t, 1, extension.Hits())
		require.Equal(t, claim.Token, testenv.Must(w.Mini.Get("lock:n")))
		require.Equal(t, time.Hour, w.Mini.TTL("lock:n"))
	})
}

func TestExpiringClaimsTakeTurns(t *testing.T) {
	for _, ttl := range []time.Duration{100 * time.Millisecond, 1700 * time.Millisecond} {
		t.Run(ttl.String(), func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
				w.Proxy.Latency(10 * time.Millisecond) // the first process is the slowest
				lockers := []*lock.Locker{newLocker(w.Client)}
				for range 2 {
					lockers = append(lockers, newLocker(redistest.MiniClient(t, w.Mini)))
				}
				testenv.RequireClaimsTakeTurns(t, lockers, ttl)
			})
		})
	}
}

func TestWaitersOfOneLockerRunTogetherAfterOutage(t *testing.T) {
	const latency = 20 * time.Millisecond
	n := testenv.Scale(200, 60)
	for name, open := range map[string]func(w *testenv.World) *lock.Locker{
		"readers": func(w *testenv.World) *lock.Locker {
			read, _ := rwlock.New(w.Client)
			return read
		},
		"semaphore": func(w *testenv.World) *lock.Locker { return semaphore.New(w.Client, n) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := testenv.NewWorld(t, true)
				l := open(w)
				loading := w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError("LOADING the dataset"))
				waiters := testenv.Waiters(t, l, "n", n)
				time.Sleep(500 * time.Millisecond)
				w.Proxy.Latency(latency)
				loading.Off()
				held := lock.Locks{waiters[0].Lock(t)}
				start := time.Now()
				for _, waiter := range waiters[1:] {
					held = append(held, waiter.Lock(t))
				}
				assert.Less(t, time.Since(start), 45*latency)
				require.NoError(t, held.Release(t.Context()))
				testenv.Settle(t, l)
			})
		})
	}
}

// Several permits are free at once, but fewer than there are waiters.
func TestSemaphoreWaitersKeepOrderWhenTooManyTry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const permits = 5
		l := semaphore.New(w.Client, permits)
		for range permits {
			testenv.Must(l.Claim(t.Context(), "n", "", time.Second))
		}
		waiters := testenv.Waiters(t, l, "n", 30)
		time.Sleep(1100 * time.Millisecond)
		var held lock.Locks
		var rest []*testenv.Waiter
		for _, waiter := range waiters {
			if waiter.Served() {
				held = append(held, waiter.Lock(t))
			} else {
				rest = append(rest, waiter)
			}
		}
		require.Len(t, held, permits)
		lk, order := held[0], []int{}
		for range rest {
			testenv.Release(t, lk)
			synctest.Wait()
			for i, waiter := range rest {
				if waiter.Served() {
					lk, order = waiter.Lock(t), append(order, i)
				}
			}
		}
		require.Len(t, order, len(rest))
		// A later waiter may have become the head while the refused ones were trying.
		require.IsIncreasing(t, order[1:])
		require.NoError(t, append(held[1:], lk).Release(t.Context()))
		testenv.Settle(t, l)
	})
}

func TestClockFencesDoNotOutrunClock(t *testing.T) {
	for name, opts := range map[string][]lock.Option{
		"after a long streak": nil,
		"with many handoffs":  {lock.WithMaxHandoffs(1024)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := testenv.NewWorld(t, true)
				l := w.Locker(t, append(opts, lock.WithClockFencing())...)
				variants := []*lock.Locker{l, l.With(lock.WithTTL(time.Minute))}
				lk := testenv.Acquire(t, l, "n")
				waiters := testenv.Waiters(t, l, "n", 2)
				for i := range 1500 {
					// At first all calls can take a handoff, and then none can.
					waiters = append(waiters, testenv.Wait(t, variants[max(i-1200, 0)%2], "n"))
					time.Sleep(100 * time.Microsecond)
					testenv.Release(t, lk)
					lk, waiters = waiters[0].Lock(t), waiters[1:]
				}
				counter := testenv.Must(strconv.ParseInt(testenv.Must(w.Mini.Get("fence:{lock:n}:n")), 10, 64))
				assert.Less(t, counter-time.Now().UnixMicro(), int64(1000), "microseconds ahead")
				testenv.Release(t, lk)
				serveAll(t, waiters)
			})
		})
	}
}
