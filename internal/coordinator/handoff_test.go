package coordinator_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
)

func TestHandoffSendsNoCommand(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
			l := w.Locker(t, opts...)
			held := testenv.Acquire(t, l, "n")
			ws := testenv.Waiters(t, l, "n", 8)
			synctest.Wait() // lets the fence reservation finish
			token, _ := w.Mini.Get("lock:n")
			n := w.Commands()
			for _, waiter := range ws[:7] {
				testenv.Release(t, held)
				held = waiter.Lock(t)
			}
			require.Equal(t, n, w.Commands())
			now, _ := w.Mini.Get("lock:n")
			require.Equal(t, token, now)
			testenv.Release(t, held)
			testenv.Release(t, ws[7].Lock(t))
			require.False(t, w.Mini.Exists("lock:n"))
		}
	})
}

func TestHandoffInvalidatesPreviousLock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		old := testenv.Acquire(t, l, "n")
		next := testenv.Wait(t, l, "n")
		synctest.Wait()
		deadline := old.Deadline()
		testenv.Release(t, old)
		lk := next.Lock(t)
		require.False(t, old.Valid())
		require.ErrorIs(t, old.Extend(t.Context(), time.Hour), lock.ErrReleased)
		require.NoError(t, old.Release(t.Context()), "a repeated Release succeeds")
		require.Equal(t, deadline, old.Deadline())
		require.Greater(t, lk.Fence(), old.Fence())
		time.Sleep(time.Minute)
		require.Equal(t, deadline, old.Deadline())
		require.True(t, lk.Valid())
		require.NoError(t, lk.Context().Err())
		require.LessOrEqual(t, w.Mini.TTL("lock:n"), testenv.TTL)
		w.Mini.Del("lock:n")
		<-lk.Context().Done()
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
		require.ErrorIs(t, context.Cause(old.Context()), lock.ErrReleased)
		require.NoError(t, old.Release(t.Context()))
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	})
}

// Each of these leases must be released in Redis, so the waiter gets a new
// token.
func TestHandoffSkippedForIneligibleLease(t *testing.T) {
	for name, c := range map[string]struct {
		hold, next []lock.Option
		meanwhile  func(t *testing.T, w *testenv.World, lk *lock.Lock)
	}{
		"another TTL":     {next: []lock.Option{lock.WithTTL(time.Minute)}},
		"another fencing": {next: []lock.Option{lock.WithFencing()}},
		"no handoffs":     {hold: []lock.Option{lock.WithMaxHandoffs(0)}, next: []lock.Option{lock.WithMaxHandoffs(0)}},
		"a minimum hold":  {hold: []lock.Option{lock.WithMinHold(time.Second)}},
		"an extended lease": {meanwhile: func(t *testing.T, _ *testenv.World, lk *lock.Lock) {
			require.NoError(t, lk.Extend(t.Context(), time.Minute))
		}},
		"a lease near its end": { // within the time limit of a handoff streak
			hold: []lock.Option{lock.WithTTL(time.Second)}, next: []lock.Option{lock.WithTTL(time.Second)},
			meanwhile: func(_ *testing.T, w *testenv.World, lk *lock.Lock) {
				w.Proxy.On(testenv.Renewals, redistest.ReplyError(testenv.OutOfMemory))
				time.Sleep(time.Until(lk.Deadline()) - time.Second/4)
			},
		},
		"a run of a second": {meanwhile: func(*testing.T, *testenv.World, *lock.Lock) { time.Sleep(time.Second) }},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := w.Locker(t)
				lk := testenv.Acquire(t, l.With(c.hold...), "n")
				next := testenv.Wait(t, l.With(c.next...), "n")
				if c.meanwhile != nil {
					c.meanwhile(t, w, lk)
				}
				token, _ := w.Mini.Get("lock:n")
				testenv.Release(t, lk)
				got := next.Lock(t)
				now, _ := w.Mini.Get("lock:n")
				require.NotEqual(t, token, now)
				testenv.Release(t, got)
			})
		})
	}
}

func TestHandoffStreakLossAffectsOnlyHolder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		first := testenv.Acquire(t, l, "n")
		ws := testenv.Waiters(t, l, "n", 3)
		testenv.Release(t, first)
		second := ws[0].Lock(t)
		w.Mini.Del("lock:n")
		<-second.Context().Done()
		require.ErrorIs(t, context.Cause(second.Context()), lock.ErrLost)
		third := ws[1].Lock(t) // without a release
		require.Greater(t, third.Fence(), second.Fence())
		require.ErrorIs(t, second.Release(t.Context()), lock.ErrLost)
		require.True(t, third.Valid(), "one holder's loss does not affect the other")
		require.NoError(t, first.Release(t.Context()))
		testenv.Release(t, third)
		testenv.Release(t, ws[2].Lock(t))
	})
}

// released releases until the outcome is known: replies are lost on purpose.
func released(t *testing.T, lk *lock.Lock) {
	t.Helper()
	for {
		err := lk.Release(context.Background())
		if err == nil {
			return
		}
		require.ErrorIs(t, err, lock.ErrUnknown)
	}
}

func TestHandoffFencesRiseDespiteLostReplies(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		lk := testenv.Acquire(t, l, "n")
		var last lock.Fence
		for i := range 100 {
			if i%3 == 0 {
				w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.DropReply()).Skip(rand.N(3)).Times(1)
			}
			next, after := testenv.Wait(t, l, "n"), testenv.Wait(t, l, "n")
			released(t, lk)
			lk = next.Lock(t)
			require.Greater(t, lk.Fence(), last)
			last = lk.Fence()
			after.Cancel()
			<-after.Result
		}
		n, err := w.Mini.Get("fence:{lock:n}:n")
		require.NoError(t, err)
		require.NotEmpty(t, n)
		w.Proxy.Heal()
		_ = lk.Release(t.Context())
	})
}

func TestHandoffFencesRiseAfterCounterDeleted(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		lk := testenv.Acquire(t, l, "n")
		for range 50 { // several reservations
			next := testenv.Wait(t, l, "n")
			w.Mini.Del("fence:{lock:n}:n")
			testenv.Release(t, lk)
			got := next.Lock(t)
			if testenv.SameLease(lk, got) {
				require.Greater(t, got.Fence(), lk.Fence())
			}
			lk = got
		}
		testenv.Release(t, lk)
	})
}

func TestReservationFailureKeepsLease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		lk := testenv.Acquire(t, l, "n")
		refused := w.Proxy.On(testenv.Runs("prolong"),
			redistest.ReplyError(testenv.OutOfMemory))
		next := testenv.Wait(t, l, "n")
		time.Sleep(time.Minute)
		require.True(t, lk.Valid(), "it is renewed plainly")
		require.Positive(t, refused.Hits())
		testenv.Release(t, lk)
		got := next.Lock(t)
		require.Equal(t, lk.Fence()+1, got.Fence())
		testenv.Release(t, got)
	})
}

func TestHandoffStreakLimitedWithRemoteWaiter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
			here, there := w.Locker(t, opts...), w.Direct(t, opts...)
			lk := testenv.Acquire(t, here, "n")
			foreign := testenv.Wait(t, there, "n")
			ws := testenv.Waiters(t, here, "n", 40)
			grants := 1
			for !foreign.Served() {
				testenv.Release(t, lk)
				synctest.Wait()
				if foreign.Served() {
					break
				}
				time.Sleep(100 * time.Microsecond) // shorter than the process yields
				if foreign.Served() {
					break
				}
				lk = ws[0].Lock(t)
				ws = ws[1:]
				grants++
			}
			require.LessOrEqual(t, grants, 17)
			testenv.Release(t, foreign.Lock(t))
			for _, waiter := range ws {
				testenv.Release(t, waiter.Lock(t))
			}
		}
	})
}

func TestHandoffStreakLimitedByTimeWithoutRemoteWaiter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		lk := testenv.Acquire(t, l, "n")
		tokens := map[string]bool{}
		for range 100 {
			next := testenv.Wait(t, l, "n")
			time.Sleep(time.Millisecond)
			testenv.Release(t, lk)
			lk = next.Lock(t)
			token, _ := w.Mini.Get("lock:n")
			tokens[token] = true
		}
		require.Len(t, tokens, 1)
		for range 10 {
			next := testenv.Wait(t, l, "n")
			time.Sleep(300 * time.Millisecond)
			testenv.Release(t, lk)
			lk = next.Lock(t)
			token, _ := w.Mini.Get("lock:n")
			tokens[token] = true
		}
		require.GreaterOrEqual(t, len(tokens), 3)
		testenv.Release(t, lk)
	})
}

func TestReservationBacksOffAfterFailures(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		lk := testenv.Acquire(t, l, "n")
		refused := w.Proxy.On(testenv.Runs("prolong"),
			redistest.ReplyError(testenv.OutOfMemory))
		visitor := l.With(lock.WithMaxWait(10 * time.Millisecond))
		for range 2000 {
			_, err := visitor.Acquire(t.Context(), "n")
			require.ErrorIs(t, err, lock.ErrHeld)
		}
		require.True(t, lk.Valid(), "renewals go on")
		require.Less(t, refused.Hits(), 50, "and prolongations pause")
		testenv.Release(t, lk)
	})
}

// The lease is handed off to a waiter that has just been cancelled, while Redis
// does not reply and many cleanups are pending.
func TestHandoffToCancelledWaiterDoesNotAwaitCleanups(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		var held []*lock.Lock
		for i := range 100 {
			held = append(held, testenv.Acquire(t, l, fmt.Sprint("other", i)))
		}
		for range 50 {
			lk := testenv.Acquire(t, l, "n")
			waiter := testenv.Wait(t, l, "n")
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			w.Proxy.Silence()
			var wg sync.WaitGroup
			for _, other := range held {
				wg.Go(func() { _ = other.Release(ended) })
			}
			wg.Go(waiter.Cancel)
			wg.Go(func() { _ = lk.Release(ended) })
			if got := <-waiter.Result; got != nil {
				_ = got.Release(ended)
			}
			wg.Wait()
			w.Proxy.Cut()
			w.Proxy.Heal()
			ctx, stop := context.WithTimeout(t.Context(), 2*testenv.TTL)
			next, err := l.Acquire(ctx, "n")
			require.NoError(t, err)
			stop()
			testenv.Release(t, next)
			held = nil
		}
	})
}

// The first holder's WithMaxHold suppressed a renewal that the next holder
// needs.
func TestHandoffResetsMaxHold(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		// The lease nears expiry within the time limit of a handoff streak.
		l := w.Locker(t, lock.WithTTL(time.Second))
		lk := testenv.Acquire(t, l.With(lock.WithMaxHold(time.Second)), "n")
		next := testenv.Wait(t, l, "n")
		time.Sleep(time.Second / 2)
		testenv.Release(t, lk)
		got := next.Lock(t)
		require.True(t, testenv.SameLease(lk, got))
		time.Sleep(time.Minute)
		require.True(t, got.Valid())
		testenv.Release(t, got)
	})
}

// Between a quarter and a third of the TTL remains: enough for a waiter to
// accept the lease, but too little to start a handoff.
func TestHandoffSkippedNearExpiry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithTTL(time.Second)) // within the time limit of a handoff streak
		lk := testenv.Acquire(t, l, "n")
		next := testenv.Wait(t, l, "n")
		w.Proxy.On(testenv.Renewals, redistest.ReplyError(testenv.OutOfMemory))
		time.Sleep(time.Until(lk.Deadline()) - 3*time.Second/10)
		testenv.Release(t, lk)
		got := next.Lock(t)
		require.False(t, testenv.SameLease(lk, got))
		testenv.Release(t, got)
	})
}

// The lease expired while the machine was suspended, so its timer has not
// fired.
func TestHandoffSkippedAfterSuspension(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		lk := testenv.Acquire(t, l, "n")
		next := testenv.Wait(t, l, "n")
		testenv.Suspend(lk, testenv.TTL)
		err := lk.Release(t.Context())
		got := next.Lock(t)
		require.True(t, got.Valid())
		require.False(t, testenv.SameLease(lk, got))
		require.ErrorIs(t, err, lock.ErrLost, "and is not reported as released")
		testenv.Release(t, got)
	})
}

func TestHandoffAfterKeyDeleted(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for handoffs, want := range map[int][2]error{16: {nil, lock.ErrLost}, 0: {lock.ErrLost, nil}} {
			l := w.Locker(t, lock.WithMaxHandoffs(handoffs))
			lk := testenv.Acquire(t, l, "n")
			waiter := testenv.Wait(t, l, "n")
			w.Mini.Del("lock:n")
			require.ErrorIs(t, lk.Release(t.Context()), want[0])
			require.ErrorIs(t, waiter.Lock(t).Release(t.Context()), want[1])
			synctest.Wait()
		}
	})
}

// Waiters with different TTLs cannot share a lease, so their leases hand nothing off.
func TestClockFencesOfLongStreakAreNotReservedAgain(t *testing.T) {
	const streak, singles = 300, 100
	synctest.Test(t, func(t *testing.T) {
		l := lock.NewWithStore(locktest.New(t), lock.WithClockFencing())
		lk := testenv.Acquire(t, l, "n")
		waiters := testenv.Waiters(t, l, "n", streak)
		for i := range singles {
			waiters = append(waiters, testenv.Wait(t, l.With(lock.WithTTL(time.Minute+time.Duration(i)*time.Second)), "n"))
		}
		for _, waiter := range waiters {
			require.NoError(t, lk.Release(t.Context()))
			lk = waiter.Lock(t)
			synctest.Wait() // for any reservation; the clock stands still
		}
		require.NoError(t, lk.Release(t.Context()))
		testenv.Settle(t, l)
		require.LessOrEqual(t, int64(lk.Fence())-time.Now().UnixMicro(), int64(20*len(waiters)))
	})
}
