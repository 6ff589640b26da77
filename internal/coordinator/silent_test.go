package coordinator_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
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
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// A constructor returns a Locker that admits one holder.
type constructor func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker

// onEachStore runs f in virtual time for locks, semaphores and writers. Its Lockers
// are settled at the end, after the proxy has dropped what it held back.
func onEachStore(t *testing.T, f func(t *testing.T, w *testenv.World, newLocker constructor)) {
	t.Helper()
	for name, open := range map[string]constructor{
		"lock": lock.New,
		"fenced semaphore": func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
			return semaphore.New(rdb, 1, append(opts, lock.WithFencing())...)
		},
		"writer": func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
			_, write := rwlock.New(rdb, opts...)
			return write
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := testenv.NewWorld(t, true)
				var all []*lock.Locker
				f(t, w, func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
					all = append(all, open(rdb, opts...))
					return all[len(all)-1]
				})
				w.Proxy.Cut()
				w.Proxy.Heal()
				for _, l := range all {
					testenv.Settle(t, l)
				}
			})
		})
	}
}

func TestAcquireFromQueueProtectsPausedHolderForTTL(t *testing.T) {
	const ttl = 30 * time.Second
	for waited, want := range map[time.Duration]int{0: 0, 900 * time.Millisecond: 0, oldAge: 1, time.Minute: 1} {
		t.Run(waited.String(), func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
				rival := newLocker(redistest.MiniClient(t, w.Mini))
				lk := testenv.Acquire(t, rival, "n")
				waiter := testenv.Wait(t, newLocker(w.Client, lock.WithTTL(ttl)), "n")
				time.Sleep(waited)
				start := testenv.SkipFairnessWindow()
				before := w.Commands()
				testenv.Release(t, lk)
				paused := waiter.Lock(t)
				w.Proxy.Silence()
				require.Equal(t, want, w.Commands()-before)
				require.Greater(t, time.Until(paused.Deadline()), testenv.Validity(ttl)-atCheck)

				testenv.Release(t, testenv.Acquire(t, rival, "n"))
				require.GreaterOrEqual(t, time.Since(start), ttl-time.Millisecond)
				require.ErrorIs(t, paused.Release(t.Context()), lock.ErrLost)
			})
		})
	}
}

func TestAcquireFromQueueGetsWholeTTLOnRedis(t *testing.T) {
	t.Parallel()
	rdb := redistest.Start(t, redistest.Redis7).Client(t)
	for _, confirms := range []bool{false, true} {
		name := fmt.Sprint(confirms)
		key, queue := schema.LockAndQueueKeys("", name)
		holder, waiter := lock.New(rdb), lock.New(rdb, lock.WithTTL(time.Hour))
		lk, start := testenv.Acquire(t, holder, name), time.Now()
		left := make(chan time.Duration, 1)
		go func() {
			defer close(left)
			_ = waiter.Do(t.Context(), name, func(ctx context.Context) error {
				left <- rdb.PTTL(ctx, key).Val()
				return nil
			})
		}()
		require.Eventually(t, func() bool {
			return rdb.LLen(t.Context(), queue).Val() == 1 && (!confirms || time.Since(start) > oldAge+time.Second)
		}, time.Minute, 5*time.Millisecond)
		testenv.Release(t, lk)
		require.Greater(t, <-left, 59*time.Minute)
		testenv.Settle(t, waiter)
	}
}

func TestAcquireConfirmsGrantDespiteClockSkew(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, skew := range []time.Duration{-time.Hour, time.Hour} {
			lk := testenv.Acquire(t, w.Direct(t), "n")
			waiter := testenv.Wait(t, w.Locker(t), "n")
			confirmation := w.Proxy.On(testenv.Runs("enter"), redistest.HoldRequest())
			entry := testenv.Must(w.Mini.Pop("queue:{lock:n}"))
			since, skewed := fmt.Sprint(time.Now().Unix()), fmt.Sprint(time.Now().Add(skew).Unix())
			testenv.Must(w.Mini.Push("queue:{lock:n}", strings.Replace(entry, since, skewed, 1)))
			require.NoError(t, lk.Release(t.Context()))
			synctest.Wait()
			require.Equal(t, given, w.Mini.TTL("lock:n"))
			require.False(t, waiter.Served())
			confirmation.Off()
			lk = waiter.Lock(t)
			require.Equal(t, testenv.TTL, w.Mini.TTL("lock:n"))
			require.NoError(t, lk.Release(t.Context()))
		}
	})
}

// queueUp starts a waiter for each letter: "s" behind the proxy, where it can be
// silenced, and "l" for one that stays live. It returns the live ones.
func queueUp(t *testing.T, w *testenv.World, newLocker constructor, order string, ttl time.Duration) (
	live []*testenv.Waiter, cancelSilent func(),
) {
	t.Helper()
	var silent []*testenv.Waiter
	for _, kind := range order {
		if kind == 's' {
			silent = append(silent, testenv.Wait(t, newLocker(w.Proxy.Client(t), lock.WithTTL(ttl)), "n"))
		} else {
			live = append(live, testenv.Wait(t, newLocker(redistest.MiniClient(t, w.Mini), lock.WithTTL(ttl)), "n"))
		}
	}
	return live, func() {
		for _, waiter := range silent {
			waiter.Cancel()
		}
		for _, waiter := range silent {
			require.Nil(t, <-waiter.Result)
		}
	}
}

// serveAll releases the lock for each waiter, and returns their indexes in the
// order in which they got it.
func serveAll(t *testing.T, waiters []*testenv.Waiter) (order []int) {
	t.Helper()
	var all sync.WaitGroup
	var mu sync.Mutex // guards order
	for i, waiter := range waiters {
		all.Go(func() {
			lk := <-waiter.Result
			mu.Lock()
			order = append(order, i)
			mu.Unlock()
			assert.NoError(t, lk.Release(t.Context()))
		})
	}
	all.Wait()
	return order
}

// maxSilence is how long the first waiter may go without a check.
const maxSilence = 1500 * time.Millisecond

// A silence describes processes that go silent together, and what they cost.
type silence struct {
	order        string // see queueUp
	ttl, age     time.Duration
	silentHolder bool
	want         time.Duration // until all live waiters have run, besides one check interval
}

func (c silence) test(t *testing.T) {
	if len(c.order) > 10 {
		testenv.SkipIfShort(t, "queues many processes")
	}
	onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
		rdb := redistest.MiniClient(t, w.Mini)
		if c.silentHolder {
			rdb = w.Client
		}
		lk := testenv.Acquire(t, newLocker(rdb, lock.WithTTL(c.ttl)), "n")
		live, cancelSilent := queueUp(t, w, newLocker, c.order, c.ttl)
		time.Sleep(c.age)
		start := testenv.SkipFairnessWindow()
		if c.silentHolder { // otherwise the jitter of its renewals decides how much of the TTL is left
			require.NoError(t, lk.Extend(t.Context(), c.ttl))
		}
		w.Proxy.Silence()
		if !c.silentHolder {
			testenv.Release(t, lk)
		}
		serveAll(t, live)
		require.LessOrEqual(t, time.Since(start), c.want+atCheck)
		cancelSilent()
	})
}

func TestSilentWaitersCostOneTTLInAll(t *testing.T) {
	const short = 200 * time.Millisecond
	// A waiter this far back does not check again when a fairness window ends. So the
	// check that would reset the queue costs another interval if it falls in a window.
	farBack := strings.Repeat("s", 20) + "l"
	const clearOfWindow = 1500 * time.Millisecond // windows then begin after 0.46 s and 2.46 s
	for name, c := range map[string]silence{
		"with the holder":      {"ssssssssl", 2 * time.Second, 0, true, 2 * time.Second},
		"old, with the holder": {"ssssssssl", 2 * time.Second, 3 * time.Second, true, 2 * time.Second},
		"new":                  {"ssssssssssl", 2 * time.Second, 0, false, 2 * time.Second},
		"old":                  {"ssssssssssl", 30 * time.Second, 3 * time.Second, false, given},
		"behind a silent run":  {"sslslsl", 30 * time.Second, 3 * time.Second, false, given},
		"TTL below the checks": {farBack, short, clearOfWindow, false, maxSilence + short},
		"maybe in a window":    {farBack, short, 0, false, maxSilence + short + atCheck},
		"expiry in a window":   {"ssssl", 1980 * time.Millisecond, 0, false, 2 * time.Second},
		"far back":             {strings.Repeat("s", 60) + "lsl", 3 * time.Second, 0, false, 3100 * time.Millisecond},
	} {
		t.Run(name, c.test)
	}
}

// A waiter counts as alive for maxSilence after its last check. So a lease that
// expires within that time is followed by an unused one.
func TestSilentWaiterIsGrantedLockOnlyWithinMaxSilence(t *testing.T) {
	const margin = 20 * time.Millisecond // the ninth waiter checks 17 ms after an expiry
	for left, unused := range map[time.Duration]time.Duration{maxSilence - margin: given, maxSilence: 0} {
		t.Run(left.String(), func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
				const age = 3 * time.Second
				testenv.Must(newLocker(w.Client).Claim(t.Context(), "n", "", age+left))
				live, cancelSilent := queueUp(t, w, newLocker, "ssssssssl", 2*time.Second)
				time.Sleep(age)
				w.Proxy.Silence()
				for _, key := range w.Mini.Keys() {
					if strings.Contains(key, "queue:") {
						w.Mini.SetTTL(key, 10*time.Second-time.Millisecond) // last checked a millisecond ago
					}
				}
				serveAll(t, live)
				assert.InDelta(t, age+left+unused, w.Elapsed(), float64(2*margin))
				cancelSilent()
			})
		})
	}
}

// A live waiter at the front keeps the queue from being reset.
func TestSilentWaitersBetweenLiveOnesCostOneGrantEach(t *testing.T) {
	for name, c := range map[string]silence{
		"alternating":      {"slslslsl", 30 * time.Second, 3 * time.Second, false, 4 * given},
		"behind the first": {"lslssl", 2 * time.Second, 0, true, 2*time.Second + 2*given},
	} {
		t.Run(name, c.test)
	}
}

// Other callers take the lock after each expiry, before a waiter sees it free.
func TestSilentWaitersCostOneGrantUnderTraffic(t *testing.T) {
	testenv.SkipIfShort(t, "runs thousands of scripts")
	nothing := func(context.Context) error { return nil }
	for name, c := range map[string]struct {
		order string
		try   bool
		pause time.Duration
	}{
		"only TryDo":               {strings.Repeat("s", 10), true, 23 * time.Millisecond},
		"only TryDo, two silent":   {"ss", true, 23 * time.Millisecond},
		"TryDo and a waiter":       {strings.Repeat("s", 30) + "l", true, 23 * time.Millisecond},
		"callers that wait little": {strings.Repeat("s", 10), false, 300 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
				l := newLocker(redistest.MiniClient(t, w.Mini), lock.WithMaxWait(100*time.Millisecond))
				lk := testenv.Acquire(t, l, "n")
				live, cancelSilent := queueUp(t, w, newLocker, c.order, testenv.TTL)
				time.Sleep(oldAge + 100*time.Millisecond)
				w.Proxy.Silence()
				testenv.Release(t, lk)
				start, do := time.Now(), l.Do
				if c.try {
					do = l.TryDo
				}
				for do(t.Context(), "n", nothing) != nil && (live == nil || !live[0].Served()) {
					time.Sleep(c.pause)
				}
				serveAll(t, live)
				require.NoError(t, do(t.Context(), "n", nothing))
				require.LessOrEqual(t, time.Since(start), given+atCheck)
				cancelSilent()
			})
		})
	}
}

func TestQueueKeepsOrderAfterHolderExpires(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
		// The lease ends outside a fairness window, and before the first periodic check.
		testenv.Acquire(t, newLocker(w.Client, lock.WithTTL(400*time.Millisecond)), "n")
		live, _ := queueUp(t, w, newLocker, strings.Repeat("l", 14), testenv.TTL)
		w.Proxy.Silence()
		order := serveAll(t, live)
		require.IsIncreasing(t, order)
		require.Less(t, w.Elapsed(), 450*time.Millisecond, "none waits for its next check")
	})
}

func TestQueueKeepsOrderAfterReset(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
		lk := testenv.Acquire(t, newLocker(redistest.MiniClient(t, w.Mini)), "n")
		live, cancelSilent := queueUp(t, w, newLocker, "s"+strings.Repeat("l", 8), testenv.TTL)
		for _, key := range w.Mini.Keys() {
			if strings.Contains(key, "queue:") {
				w.Mini.SetTTL(key, 8*time.Second) // last checked two seconds ago
			}
		}
		w.Proxy.Silence()
		testenv.Release(t, lk)
		require.IsIncreasing(t, serveAll(t, live))
		require.Less(t, w.Elapsed(), 50*time.Millisecond, "none waits for its next check")
		cancelSilent()
	})
}

// The key is also free after a minimum hold and after a fairness window.
func TestQueueNotResetWhenKeyFreedOnPurpose(t *testing.T) {
	for name, c := range map[string]struct {
		opts             []lock.Option
		release, latency time.Duration
	}{
		"minimum hold":    {[]lock.Option{lock.WithMinHold(time.Second)}, 0, 100 * time.Millisecond},
		"fairness window": {nil, 1970 * time.Millisecond, 100 * time.Millisecond},
		"window, short TTL": {
			[]lock.Option{lock.WithTTL(30 * time.Millisecond)}, 1961 * time.Millisecond, 30 * time.Millisecond,
		},
		"long section": {nil, 15 * time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				lk := testenv.Acquire(t, w.Direct(t, c.opts...), "n")
				first := testenv.Wait(t, w.Locker(t), "n")
				rest, _ := queueUp(t, w, lock.New, "lll", testenv.TTL)
				entries := testenv.Must(w.Mini.List("queue:{lock:n}"))
				w.Proxy.Latency(c.latency) // the others find the key free first
				time.Sleep(c.release)
				require.NoError(t, lk.Release(t.Context()))
				lk = first.Lock(t)
				require.Equal(t, entries[1:], testenv.Must(w.Mini.List("queue:{lock:n}")))
				testenv.Release(t, lk)
				require.Equal(t, []int{0, 1, 2}, serveAll(t, rest))
			})
		})
	}
}

// Each waiter is served before it has been first for a check interval.
func TestQueueNotResetWhileItMoves(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiters, _ := queueUp(t, w, lock.New, strings.Repeat("l", 9), testenv.TTL)
		entries := testenv.Must(w.Mini.List("queue:{lock:n}"))
		for i, next := range waiters[:8] {
			if i == 1 {
				w.Mini.SetTTL("queue:{lock:n}", 8700*time.Millisecond) // as if nobody had checked since
			}
			time.Sleep(50 * time.Millisecond)
			testenv.Release(t, lk)
			lk = next.Lock(t)
		}
		require.Equal(t, entries[8:], testenv.Must(w.Mini.List("queue:{lock:n}")))
		testenv.Release(t, lk)
		serveAll(t, waiters[8:])
	})
}

func TestQueueNotResetBySemaphoreResize(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		newLocker := func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
			return semaphore.New(rdb, 1, opts...)
		}
		l := newLocker(w.Client)
		lk := testenv.Acquire(t, l, "n")
		waiters, _ := queueUp(t, w, newLocker, "llllllll", testenv.TTL)
		_, queue := schema.LockAndQueueKeys("semaphore:", "n")
		entries := testenv.Must(w.Mini.List(queue))
		require.NoError(t, semaphore.Resize(t.Context(), w.Client, l.Key("n"), 5))
		time.Sleep(atCheck)
		require.Equal(t, entries[4:], testenv.Must(w.Mini.List(queue)))
		testenv.Release(t, lk)
		serveAll(t, waiters)
	})
}

// Each waiter gives up before its first check.
func TestQueueNotResetWhileWaitersLeave(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		first := testenv.Wait(t, w.Direct(t), "n")
		for range 12 {
			next := testenv.Wait(t, w.Direct(t), "n")
			time.Sleep(200 * time.Millisecond)
			first.Cancel()
			first = next
		}
		synctest.Wait()
		start := time.Now()
		testenv.Release(t, lk)
		testenv.Release(t, first.Lock(t))
		require.Zero(t, time.Since(start), "granted, rather than told to queue again")
	})
}

func TestQueueResetDropsMoreThanItWakes(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		for i := range 150 {
			testenv.Must(w.Mini.Push("queue:{lock:n}", fmt.Sprintf("token%d 1600 0  0 0 channel", i)))
		}
		w.Mini.SetTTL("queue:{lock:n}", 8*time.Second) // last checked two seconds ago
		testenv.Release(t, lk)
		require.Empty(t, w.Mini.Keys())
	})
}

// The grant came from a release, so it does not account for the check in doubt.
func TestCheckThatArrivesAfterReleaseIsRolledBack(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
		other := newLocker(redistest.MiniClient(t, w.Mini))
		holder := testenv.Acquire(t, other, "n")
		waiter := testenv.Wait(t, newLocker(w.Client), "n")
		time.Sleep(3 * time.Second) // an entry this old gets a short grant, which it confirms
		check := w.Proxy.On(testenv.Runs("enter"), redistest.HoldRequest()).Times(1)
		check.Wait(t, 1)
		testenv.Release(t, holder)
		testenv.Release(t, waiter.Lock(t))

		check.Release()
		synctest.Wait()
		start := time.Now()
		testenv.Release(t, testenv.Acquire(t, other, "n"))
		require.Less(t, time.Since(start), time.Second)
	})
}
