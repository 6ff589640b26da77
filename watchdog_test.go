package lock_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestDeadlineCountsFromAcquireSend(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
			testenv.Release(t, testenv.Acquire(t, w.Locker(t, opts...), "n")) // now the server knows the scripts
			w.Proxy.On(redistest.Any(), redistest.DelayReply(900*time.Millisecond)).Times(1)
			start := time.Now()
			lk := testenv.Acquire(t, w.Locker(t, opts...), "n")
			require.Equal(t, 900*time.Millisecond, time.Since(start))
			require.Equal(t, start.Add(testenv.TTL-testenv.Drift(testenv.TTL)), lk.Deadline())
			testenv.Release(t, lk)
		}
		lk := testenv.Acquire(t, w.Locker(t), "n")
		require.NoError(t, lk.Extend(t.Context(), time.Second))
		w.Proxy.On(redistest.Any(), redistest.DelayReply(900*time.Millisecond)).Times(1)
		sent := time.Now()
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		require.Equal(t, 900*time.Millisecond, time.Since(sent))
		whole := lease.WithDrift(time.Minute)
		require.Equal(t, sent.Add(whole-testenv.Drift(whole)), lk.Deadline())
		require.False(t, lk.Deadline().Before(sent.Add(time.Minute)), "the lease is trusted for the requested TTL")
		testenv.Release(t, lk)
	})
}

func TestDeadlineCountsFromRenewalSend(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		time.Sleep(testenv.TTL) // the server knows the script by now
		renewal := w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.HoldReply()).Times(1)
		<-renewal.Hit(1)
		sent := time.Now()
		time.Sleep(900 * time.Millisecond)
		synctest.Wait()
		require.Less(t, lk.Deadline(), sent.Add(testenv.TTL-testenv.Drift(testenv.TTL)))
		renewal.Release()
		synctest.Wait()
		require.Equal(t, sent.Add(testenv.TTL-testenv.Drift(testenv.TTL)), lk.Deadline())
		testenv.Release(t, lk)
	})
}

func TestDeadlineAfterRetryPrecedesKeyExpiry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
			w.Proxy.On(redistest.Any(), redistest.DropReply()).Times(1)
			w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.DelayRequest(500*time.Millisecond)).Times(1)
			lk := testenv.Acquire(t, w.Locker(t, opts...), "n")
			require.GreaterOrEqual(t, w.Elapsed(), 500*time.Millisecond)
			require.Less(t, time.Until(lk.Deadline()), w.Mini.TTL("lock:n"))
			testenv.Release(t, lk)
		}
	})
}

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
			if !redistest.Cmd("EVALSHA", "EVAL")(c.Args) {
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
		require.Equal(t, n+2, w.Proxy.Count(redistest.Cmd("EVALSHA", "EVAL")), "after the release nothing renews")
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
			if redistest.Cmd("EVALSHA")(c.Args) {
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
		require.Greater(t, time.Until(quick.Deadline()), testenv.TTL/2)
		testenv.Release(t, quick)
		testenv.Release(t, slow)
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
		require.Less(t, failing.Hits(), 30)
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
		slowTTL := strconv.FormatInt(lease.WithDrift(time.Minute).Milliseconds(), 10)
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

func TestMaxHoldEndsLeaseOnTime(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, hold := range []time.Duration{25 * time.Second, time.Hour, 11 * time.Second} {
			start := time.Now()
			err := w.Locker(t, lock.WithMaxHold(hold)).Do(t.Context(), "n", func(ctx context.Context) error {
				<-ctx.Done()
				require.LessOrEqual(t, time.Since(start), hold)
				require.GreaterOrEqual(t, time.Since(start), hold-testenv.Drift(testenv.TTL))
				cause := context.Cause(ctx)
				require.ErrorIs(t, cause, lock.ErrLost)
				require.NotErrorIs(t, cause, lock.ErrUnknown)
				require.ErrorContains(t, cause, "WithMaxHold")
				time.Sleep(hold - time.Since(start) + time.Millisecond)
				require.False(t, w.Mini.Exists("lock:n"))
				return nil
			})
			require.ErrorIs(t, err, lock.ErrLost)
		}
	})
}

func TestMaxHoldWithinTTLSkipsRenewal(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, hold := range []time.Duration{testenv.TTL, time.Second} {
			l := w.Locker(t, lock.WithMaxHold(hold))
			lk := testenv.Acquire(t, l, "n")
			start := time.Now()
			n := w.Proxy.Count(redistest.Any())
			<-lk.Context().Done()
			require.Equal(t, testenv.TTL-testenv.Drift(testenv.TTL), time.Since(start))
			require.Equal(t, n, w.Proxy.Count(redistest.Any()))
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			testenv.Settle(t, l)
		}
	})
}

func TestRenewStopsForLeakedLock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var log bytes.Buffer
		l := w.Locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		kept := testenv.Acquire(t, l, "kept")
		ctx := testenv.Acquire(t, l, "context kept").Context()
		func() { _ = testenv.Acquire(t, l, "leaked") }()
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
		require.False(t, w.Mini.Exists("lock:leaked"))
		require.False(t, w.Mini.Exists("lock:observed"))
		require.Equal(t, 2, strings.Count(log.String(), "no longer renewed"))
		require.Contains(t, log.String(), "name=leaked")
		require.True(t, kept.Valid())
		require.NoError(t, ctx.Err(), "a reference to the context keeps the lock")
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
					lockers = append(lockers, lock.Reachable(l))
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

// watched returns a variant of l that records events, and a function that
// drains them.
func watched(l *lock.Locker) (v *lock.Locker, drain func(t *testing.T) []lock.Event) {
	var events []lock.Event
	v = l.With(lock.WithObserver(func(e lock.Event) { events = append(events, e) }))
	return v, func(t *testing.T) []lock.Event {
		t.Helper()
		time.Sleep(20 * time.Millisecond)
		synctest.Wait()
		defer func() { events = nil }()
		return events
	}
}

func kinds(events []lock.Event) (all []lock.EventKind) {
	for _, e := range events {
		all = append(all, e.Kind)
	}
	return all
}

func TestObserverReceivesLifecycleEvents(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, drain := watched(w.Locker(t, lock.WithFencing()))
		other := w.Direct(t, lock.WithFencing())
		ctx := context.WithValue(t.Context(), t, "trace")

		lk, err := l.Acquire(ctx, "n")
		require.NoError(t, err)
		time.Sleep(testenv.TTL / 2)
		testenv.Release(t, lk)
		events := drain(t)
		require.Equal(t, []lock.EventKind{lock.Granted, lock.Renewed, lock.Released}, kinds(events))
		for _, e := range events {
			require.Equal(t, "n", e.Name)
			require.Equal(t, events[0].ID, e.ID)
			require.NoError(t, e.Err)
			if e.Kind != lock.Renewed { // renewals have no caller
				require.Equal(t, "trace", e.Context.Value(t))
			}
		}
		require.Equal(t, lock.Free, events[0].From)
		require.Equal(t, lk.Fence(), events[0].Fence)
		require.InDelta(t, 2*testenv.TTL/3, events[1].Left, float64(testenv.TTL/20))
		require.GreaterOrEqual(t, events[2].Took, testenv.TTL/2)

		theirs := testenv.Acquire(t, other, "n")
		_, err = l.TryAcquire(ctx, "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		events = drain(t)
		require.Equal(t, []lock.EventKind{lock.Refused}, kinds(events))
		require.ErrorIs(t, events[0].Err, lock.ErrHeld)

		waiters := testenv.Waiters(t, l, "n", 2)
		time.Sleep(time.Second)
		testenv.Release(t, theirs)
		first := waiters[0].Lock(t)
		time.Sleep(time.Millisecond) // a fence is reserved for the next
		testenv.Release(t, first)
		lk = waiters[1].Lock(t)
		require.NoError(t, other.Break(t.Context(), "n", "why not"))
		<-lk.Context().Done()
		_ = lk.Release(t.Context())
		events = slices.DeleteFunc(drain(t), func(e lock.Event) bool { return e.Kind == lock.Renewed })
		require.Equal(t, []lock.EventKind{
			lock.Waiting, lock.Waiting, lock.Granted, lock.Released, lock.Granted, lock.Lost, lock.CleanedUp,
		}, kinds(events))
		require.Equal(t, lock.Passed, events[2].From)
		require.GreaterOrEqual(t, events[2].Took, time.Second)
		require.Equal(t, lock.Handoff, events[4].From)
		require.ErrorIs(t, events[5].Err, lock.ErrBroken)
	})
}

func TestObserverReceivesCleanupAndFallback(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, drain := watched(w.Locker(t))
		lost := w.Proxy.On(redistest.Cmd("SET"), redistest.SwallowReply())
		_, err := l.TryAcquire(testenv.CancelAfter(t, time.Second, nil), "n")
		require.ErrorIs(t, err, lock.ErrUnknown)
		lost.Off()
		time.Sleep(testenv.TTL) // it might arrive until then
		events := drain(t)
		require.Equal(t, []lock.EventKind{lock.Refused, lock.CleanedUp}, kinds(events))
		require.Equal(t, events[0].ID, events[1].ID)
		require.NoError(t, events[1].Err)

		theirs := testenv.Acquire(t, w.Direct(t), "n")
		w.Proxy.On(redistest.Cmd("SUBSCRIBE"), redistest.ReplyError("NOPERM no channels"))
		waiter := testenv.Wait(t, l, "n")
		time.Sleep(time.Second)
		testenv.Release(t, theirs)
		testenv.Release(t, waiter.Lock(t))
		events = drain(t)
		require.Equal(t, []lock.EventKind{lock.Waiting, lock.FellBack, lock.Granted, lock.Released}, kinds(events))
		require.ErrorContains(t, events[1].Err, "NOPERM")
	})
}

// free is a Store whose locks are always free.
type free struct{ lock.Store }

func (free) Acquire(context.Context, driver.AcquireRequest) (r driver.AcquireReply, err error) {
	return r, nil
}

func (free) Release(context.Context, driver.ReleaseRequest) (r driver.ReleaseReply, err error) {
	return r, nil
}

func (free) Wait(context.Context) error { return nil }

func TestObserverDoesNotBlockLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		wait := make(chan struct{})
		l := lock.NewWithStore(free{}, lock.WithObserver(func(lock.Event) {
			switch calls.Add(1) {
			case 1:
				panic("observer")
			case 2:
				runtime.Goexit()
			case 3:
				<-wait
			}
		}))
		for range 6000 {
			require.NoError(t, l.Do(t.Context(), "n", func(context.Context) error { return nil }))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, l.Wait(ctx), context.DeadlineExceeded, "it waits for the observer")
		close(wait)
		require.NoError(t, l.Wait(t.Context()))
		require.GreaterOrEqual(t, calls.Load(), int32(10_000), "the buffered events are delivered")
		require.Less(t, calls.Load(), int32(11_000))
	})
}
