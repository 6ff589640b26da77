package lock_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestExpiryCancelsHolderBeforeNextGrant(t *testing.T) {
	// The network fails at various points of a lease. The deadline depends on
	// when the last confirmed renewal was sent.
	for i := range 20 {
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, i%2 == 0)
			l := w.Locker(t)
			lk := testenv.Acquire(t, l, "n")
			time.Sleep(rand.N(10 * testenv.TTL))
			synctest.Wait()
			w.Proxy.Silence()
			deadline := lk.Deadline()
			<-lk.Context().Done()
			require.Equal(t, deadline, time.Now(), "neither late nor early")
			require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
			require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrUnknown)
			require.Positive(t, w.Mini.TTL("lock:n"), "the key is still there")
			require.False(t, lk.Valid())
			w.Proxy.Cut()
			w.Proxy.Heal()
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			testenv.Settle(t, l)
			require.False(t, w.Mini.Exists("lock:n"), "nothing is left behind after a loss either")
		})
	}
}

func TestRenewThreeTimesPerTTL(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		hours := testenv.Scale(3, 0.25)
		time.Sleep(time.Duration(hours * float64(time.Hour)))
		synctest.Wait()
		require.True(t, lk.Valid())
		var last time.Time
		n := 0
		for _, c := range w.Proxy.Commands() {
			if !testenv.OtherScripts(c.Args) {
				continue
			}
			if gap := c.At.Sub(last); n > 1 { // the first was sent twice, as the server did not know the script
				require.LessOrEqual(t, gap, testenv.TTL/3)
				require.GreaterOrEqual(t, gap, testenv.TTL/3-testenv.TTL/30-time.Millisecond)
			}
			last = c.At
			n++
		}
		require.InDelta(t, hours*3600/testenv.TTL.Seconds()*3*1.05, n, 50*hours)
		testenv.Release(t, lk)
		time.Sleep(time.Hour)
		require.Equal(t, n+2, w.Proxy.Count(testenv.OtherScripts), "after the release nothing renews")
	})
}

func TestRenewBatchesWithJitter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		var held []*lock.Lock
		for i := range 100 {
			held = append(held, testenv.Acquire(t, l, fmt.Sprint(i)))
		}
		time.Sleep(4 * testenv.TTL)
		synctest.Wait()
		instants := map[time.Time]int{}
		for _, c := range w.Proxy.Commands() {
			if testenv.Renewals(c.Args) {
				instants[c.At]++
			}
		}
		require.Greater(t, len(instants), 100, "spread out in time")
		require.Less(t, len(instants), 100*13, "and many in one pipeline")
		for _, lk := range held {
			require.True(t, lk.Valid())
			testenv.Release(t, lk)
		}
	})
}

func TestRenewUnansweredUsesAnotherConnection(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		// This lease would expire before the unanswered command times out.
		lk := testenv.Acquire(t, w.Locker(t, lock.WithTTL(time.Second)), "n")
		for range 5 {
			dead := w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.SwallowReply()).Times(1)
			<-dead.Hit(1)
			time.Sleep(time.Second)
			require.True(t, lk.Valid())
		}
		testenv.Release(t, lk)
	})
}

func TestRenewSlowReplyDelaysNoOther(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		slow, quick := testenv.Acquire(t, l, "slow"), testenv.Acquire(t, l, "quick")
		w.Proxy.On(redistest.Arg("lock:slow"), redistest.DelayReply(900*time.Millisecond))
		time.Sleep(time.Minute)
		require.True(t, slow.Valid())
		require.True(t, quick.Valid())
		require.Greater(t, time.Until(quick.Deadline())+defaultTimeToStop, testenv.TTL/2)
		testenv.Release(t, quick)
		testenv.Release(t, slow)
	})
}

// lock run stops its command when a quarter of the TTL is left. The outage begins just
// before a renewal. The retries have jitter, so many locks take part.
func TestRenewLeavesQuarterOfTTLAfterOutageOfThird(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithTimeToStop(0)) // as in lock run, which needs that quarter
		var locks []*lock.Lock
		for i := range 50 {
			locks = append(locks, testenv.Acquire(t, l, fmt.Sprint("job:", i)))
		}
		time.Sleep(testenv.TTL / 4)
		failing := w.Proxy.On(redistest.Any(), loadingReply)
		time.Sleep(2*testenv.TTL/3 - w.Elapsed())
		failing.Off()
		time.Sleep(time.Until(locks[0].Deadline()) - testenv.TTL/4)
		for _, lk := range locks {
			require.Greater(t, time.Until(lk.Deadline()), testenv.TTL/2)
			testenv.Release(t, lk)
		}
	})
}

func TestRenewBacksOffUntilDeadline(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		deadline := lk.Deadline()
		failing := w.Proxy.On(redistest.Any(),
			redistest.ReplyError("READONLY You can't write against a read only replica."))
		<-lk.Context().Done()
		require.Equal(t, deadline, time.Now())
		cause := context.Cause(lk.Context())
		require.ErrorIs(t, cause, lock.ErrLost)
		require.ErrorIs(t, cause, lock.ErrUnknown)
		require.ErrorContains(t, cause, "READONLY", "the last renewal's error is included")
		require.Greater(t, failing.Hits(), 3)
		require.Less(t, failing.Hits(), 40)
		failing.Off()
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	})
}

func TestRenewSurvivesShortOutage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		for range 10 {
			time.Sleep(rand.N(testenv.TTL))
			w.Proxy.RefuseAll()
			time.Sleep(testenv.TTL / 2)
			w.Proxy.Heal()
			time.Sleep(testenv.TTL / 6)
			require.True(t, lk.Valid())
			require.Greater(t, time.Until(lk.Deadline()), testenv.TTL/2)
		}
		testenv.Release(t, lk)
	})
}

func TestRenewRejectedIsImmediateLoss(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for what, change := range map[string]func(){
			"deleted":     func() { w.Mini.Del("lock:n") },
			"overwritten": func() { _ = w.Mini.Set("lock:n", "another") },
			"wrong type":  func() { w.Mini.Del("lock:n"); _, _ = w.Mini.Push("lock:n", "x") },
		} {
			lk := testenv.Acquire(t, w.Locker(t), "n")
			start := time.Now()
			change()
			<-lk.Context().Done()
			require.LessOrEqual(t, time.Since(start), testenv.TTL/3, what)
			cause := context.Cause(lk.Context())
			require.ErrorIs(t, cause, lock.ErrLost, what)
			require.NotErrorIs(t, cause, lock.ErrUnknown, what)
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost, what)
			require.ErrorIs(t, lk.Extend(t.Context(), testenv.TTL), lock.ErrLost, what)
			require.NotErrorIs(t, lk.Extend(t.Context(), testenv.TTL), lock.ErrReleased, what)
			require.Equal(t, what != "deleted", w.Mini.Exists("lock:n"), what)
			w.Mini.Del("lock:n")
		}
	})
}

func TestRenewLateReplyDoesNotReviveLease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		require.NoError(t, lk.Extend(t.Context(), testenv.TTL)) // the server knows the script
		slowTTL := strconv.FormatInt(lease.WithDrift(time.Minute+defaultTimeToStop).Milliseconds(), 10)
		slow := w.Proxy.On(redistest.Arg(slowTTL), redistest.DelayReply(500*time.Millisecond))
		answer := make(chan error)
		go func() { answer <- lk.Extend(t.Context(), time.Minute) }()
		<-slow.Hit(1)
		testenv.Release(t, lk)
		require.ErrorIs(t, <-answer, lock.ErrReleased)
		require.False(t, lk.Valid())
		require.ErrorIs(t, lk.Extend(t.Context(), testenv.TTL), lock.ErrReleased)
	})
}

func TestRenewAfterReleaseHasNoEffect(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var log bytes.Buffer
		lk := testenv.Acquire(t, w.Locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))), "n")
		late := w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.HoldRequest()).Times(1)
		<-late.Hit(1)
		testenv.Release(t, lk)
		next := testenv.Acquire(t, w.Direct(t, lock.WithTTL(500*time.Millisecond)), "n")
		late.Release()
		synctest.Wait()
		require.LessOrEqual(t, w.Mini.TTL("lock:n"), 500*time.Millisecond)
		require.True(t, next.Valid())
		testenv.Release(t, next)
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrReleased)
		require.Empty(t, log.String())
	})
}

const leakWarning = "call Release, or limit the hold with WithMaxHold"

func TestLeakedLockStaysHeld(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var log testenv.LogBuffer
		l := w.Locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		defer w.Mini.FlushAll() // ends the leaked locks
		kept := testenv.Acquire(t, l, "kept")
		ctx := testenv.Acquire(t, l, "context kept").Context()
		func() { _ = testenv.Acquire(t, l, "leaked") }()
		func() { _ = testenv.Acquire(t, l.With(lock.WithMaxHold(70*time.Second)), "limited") }()
		func() { // events carry contexts, which may reference the lock
			var request struct{ lk *lock.Lock }
			var err error
			observed := l.With(lock.WithObserver(func(lock.Event) {}))
			request.lk, err = observed.Acquire(context.WithValue(t.Context(), t, &request), "observed")
			require.NoError(t, err)
		}()
		time.Sleep(time.Minute)
		runtime.GC()
		runtime.GC()
		time.Sleep(2 * testenv.TTL)
		synctest.Wait()
		require.Equal(t, []string{"lock:context kept", "lock:kept", "lock:leaked", "lock:observed"}, w.Mini.Keys())
		for _, name := range []string{"leaked", "observed"} {
			require.Equal(t, 1, strings.Count(log.String(), leakWarning+`" name=`+name))
		}
		require.NotContains(t, log.String(), "kept")
		require.True(t, kept.Valid())
		require.NoError(t, ctx.Err())
		lk, ok := lock.FromContext(ctx)
		require.True(t, ok)
		testenv.Release(t, lk)
		testenv.Release(t, kept)
	})
}

func TestRenewManyLeasesThroughOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := testenv.NewWorld(t, true)
		l := w.Locker(t)
		var held []*lock.Lock
		for i := range testenv.Scale(500, 50) {
			held = append(held, testenv.Acquire(t, l, fmt.Sprint(i)))
		}
		time.Sleep(testenv.TTL)
		w.Proxy.Silence()
		time.Sleep(time.Second)
		w.Proxy.Heal()
		time.Sleep(testenv.TTL)
		for _, lk := range held {
			require.True(t, lk.Valid())
		}
		w.Proxy.Silence()
		start := time.Now()
		for _, lk := range held {
			<-lk.Context().Done()
		}
		require.LessOrEqual(t, time.Since(start), testenv.TTL, "all are cancelled in time if the outage lasts")
		w.Proxy.Cut()
		w.Proxy.Heal()
	})
}

func TestRenewReloadsFlushedScripts(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		flush := func() { require.NoError(t, redistest.MiniClient(t, w.Mini).ScriptFlush(t.Context()).Err()) }
		l := w.Locker(t, lock.WithFencing())
		lk := testenv.Acquire(t, l, "n")
		flush()
		time.Sleep(testenv.TTL / 2)
		synctest.Wait()
		require.Greater(t, w.Mini.TTL("lock:n"), testenv.TTL/2)
		flush()
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		flush()
		testenv.Release(t, lk)
		require.False(t, w.Mini.Exists("lock:n"))
		flush()
		require.NoError(t, lock.Fence(7).Set(t.Context(), w.Client, "k", "v"))
	})
}

// A Locker should be shared, but one per request must not leak either.
func TestLockerIsCollectedWhenIdle(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	for _, inline := range []bool{false, true} {
		rdb := server.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = inline })
		var mu sync.Mutex
		var lockers []func() bool
		var all sync.WaitGroup
		for range 8 {
			all.Go(func() {
				for range 100 {
					l := lock.New(rdb)
					if err := l.Do(t.Context(), "collected", func(context.Context) error { return nil }); err != nil {
						t.Error(err)
					}
					mu.Lock()
					lockers = append(lockers, testenv.Reachable(l))
					mu.Unlock()
				}
			})
		}
		all.Wait()
		kept := func() (n int) {
			runtime.GC()
			for _, kept := range lockers {
				if kept() {
					n++
				}
			}
			return n
		}
		// A subscription lingers for a second; a lease timer would take ten.
		require.Eventually(t, func() bool {
			return kept() == 0
		}, 5*time.Second, 100*time.Millisecond, "memory is still retained")
	}
}

func TestDoCancelsBeforeNextHolderOnPartition(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const TTL = 2 * time.Second
		other := w.Direct(t)
		var cancelled time.Time
		next := make(chan *lock.Lock)
		err := w.Locker(t, lock.WithTTL(TTL)).Do(t.Context(), "n", func(ctx context.Context) error {
			go func() { next <- testenv.Acquire(t, other, "n") }()
			time.Sleep(time.Second)
			w.Proxy.Silence()
			<-ctx.Done()
			cancelled = time.Now()
			require.ErrorIs(t, context.Cause(ctx), lock.ErrLost)
			lk := <-next
			require.True(t, cancelled.Before(time.Now()), "cancelled before the next holder acquired")
			time.Sleep(6*time.Second - w.Elapsed())
			w.Proxy.Heal()
			time.Sleep(time.Second)
			require.True(t, lk.Valid())
			require.NoError(t, lk.Extend(context.Background(), time.Minute), "delayed commands spare the next holder")
			testenv.Release(t, lk)
			return nil
		})
		require.ErrorIs(t, err, lock.ErrLost)
	})
}

func TestRenewStopsAfterRelease(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	p := redistest.ProxyTo(t, server.Addr())
	rdb := p.Client(t)
	const TTL = 30 * time.Millisecond
	l := lock.New(rdb, lock.WithTTL(TTL))
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Go(func() {
			for i := range 2500 {
				ctx, cancel := context.WithCancel(context.Background())
				if i%3 == 0 {
					time.AfterFunc(rand.N(300*time.Microsecond), cancel)
				}
				if lk, err := l.Acquire(ctx, fmt.Sprintf("%d:%d", w, i%10)); err == nil {
					_ = lk.Release(ctx) // a loss is possible with so short a TTL on a busy machine
				}
				cancel()
			}
		})
	}
	wg.Wait()
	testenv.Settle(t, l)
	require.Eventually(t, func() bool {
		return rdb.DBSize(t.Context()).Val() == 0
	}, 10*time.Second, TTL, "no key is left")
	n := p.Count(redistest.Cmd("EVALSHA", "EVAL"))
	timer := time.NewTimer(3 * TTL)
	<-timer.C
	require.Equal(t, n, p.Count(redistest.Cmd("EVALSHA", "EVAL")), "nothing is sent any more")
}

func TestRenewDoesNotReviveLostLock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithTTL(time.Second))
		lk := testenv.Acquire(t, l, "n")
		w.Mini.Del("lock:n")
		require.ErrorIs(t, lk.Extend(t.Context(), time.Minute), lock.ErrLost)
		require.False(t, w.Mini.Exists("lock:n"))

		lk = testenv.Acquire(t, l, "n")
		start := time.Now()
		w.Mini.Del("lock:n")
		<-lk.Context().Done()
		require.LessOrEqual(t, time.Since(start), time.Second/3)
		require.False(t, w.Mini.Exists("lock:n"))

		lk = testenv.Acquire(t, l, "n")
		time.Sleep(5 * time.Second)
		require.True(t, lk.Valid())
		testenv.Release(t, lk)
	})
}

func TestRenewAcceptsSlowReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.DelayReply(1200*time.Millisecond))
		time.Sleep(time.Minute)
		require.True(t, lk.Valid())
		_ = lk.Release(t.Context())
	})
}

// Leak detection reuses its per-lock state. After locks are released twice,
// lost or released concurrently, it must still report the leaked locks, and no others.
func TestLeakDetectionReusesOnlyFreeState(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var log testenv.LogBuffer
		l := w.Locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		defer w.Mini.FlushAll() // ends the leaked locks
		kept := testenv.Acquire(t, l, "kept")
		for i := range 200 {
			lk := testenv.Acquire(t, l, fmt.Sprint("x", i))
			switch i % 3 {
			case 0:
				testenv.Release(t, lk)
				testenv.Release(t, lk)
			case 1:
				w.Mini.Del(fmt.Sprintf("lock:x%d", i))
				require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			case 2:
				var wg sync.WaitGroup
				for range 5 {
					wg.Go(func() { _ = lk.Release(t.Context()) })
				}
				wg.Wait()
			}
			if i%20 == 0 {
				runtime.GC()
			}
		}
		var held []*lock.Lock
		for i := range 50 {
			held = append(held, testenv.Acquire(t, l, fmt.Sprint("y", i)))
		}
		for range 5 {
			runtime.GC()
			time.Sleep(testenv.TTL)
		}
		require.True(t, kept.Valid())
		for _, h := range held {
			require.True(t, h.Valid())
		}
		func() {
			for i := range 50 {
				_ = testenv.Acquire(t, l, fmt.Sprint("z", i))
			}
		}()
		runtime.GC()
		runtime.GC()
		time.Sleep(2 * testenv.TTL)
		synctest.Wait()
		require.Equal(t, 50, strings.Count(log.String(), leakWarning))
		require.Equal(t, 50, strings.Count(log.String(), leakWarning+`" name=z`))
		for _, h := range held {
			require.True(t, h.Valid())
			testenv.Release(t, h)
		}
		testenv.Release(t, kept)
	})
}
