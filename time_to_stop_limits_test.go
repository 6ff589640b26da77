package lock_test

// These tests cover the limits of WithTimeToStop, and what the option must leave unchanged.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
)

func TestTimeToStopIsAtMostQuarterOfTTL(t *testing.T) {
	for _, c := range []struct {
		grace, longest time.Duration
		want           string
	}{
		{0, timeToStop, "WithTimeToStop: 2.500000001s needs a TTL of at least 10.001s"},
		{4 * time.Second, time.Second, "WithTimeToStop: 1.000000001s needs a TTL and a grace period of at least 4.001s"},
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			ctx, l := t.Context(), w.Locker(t, lock.WithGracePeriod(c.grace), lock.WithTimeToStop(c.longest+1))
			never := func(context.Context) error { panic("the function ran") }
			_, resumeErr := l.Resume(ctx, "token:n")
			for _, err := range []error{
				l.Do(ctx, "n", never), l.With(lock.WithRetryWindow(time.Minute)).TryDo(ctx, "n", never), resumeErr,
				l.DoAll(ctx, []string{"a", "b"}, never), l.Once(ctx, "n", time.Hour, never), leader.Run(ctx, l, "n", never),
			} {
				require.ErrorContains(t, err, c.want)
			}
			require.Empty(t, w.Proxy.Commands())
			require.Zero(t, w.Elapsed())
			require.NoError(t, l.With(lock.WithTimeToStop(c.longest)).Do(ctx, "n", workFor(time.Minute)))
		})
	}
}

func TestTimeToStopIsIgnoredByClaims(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t, lock.WithTimeToStop(time.Hour))
		for _, token := range []string{"", "own"} {
			for _, ttl := range []time.Duration{time.Second, time.Minute} {
				claim := testenv.Must(l.Claim(ctx, "n", token, ttl))
				require.Equal(t, ttl-testenv.Drift(ttl), time.Until(claim.Deadline))
				require.Equal(t, claim, testenv.Must(l.ExtendClaim(ctx, "n", claim.Token, ttl)))
				require.NoError(t, l.ReleaseClaim(ctx, "n", claim.Token))
			}
		}
	})
}

func TestTimeToStopIsIgnoredByTickets(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t)
		var lifetimes []time.Duration
		for _, sender := range []*lock.Locker{l, l.With(withTimeToStop)} {
			ticket := testenv.Must(testenv.Acquire(t, sender, "n").Handover(ctx))
			lifetimes = append(lifetimes, w.Mini.TTL("lock:n"))
			require.NoError(t, l.With(lock.WithTimeToStop(time.Hour)).ReleaseTicket(ctx, ticket))
		}
		require.Equal(t, lifetimes[0], lifetimes[1])
	})
}

func TestTimeToStopLeavesUsableLeaseAfterSlowReply(t *testing.T) {
	const ms, ttl = time.Millisecond, time.Second
	for delay, left := range map[time.Duration]time.Duration{480 * ms: 258 * ms, 495 * ms: 738 * ms} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Proxy.On(redistest.Cmd("SET"), redistest.DelayReply(delay))
			w.Proxy.On(testenv.Renewals, redistest.ReplyError("LOADING"))
			held := testenv.Acquire(t, w.Locker(t, lock.WithTTL(ttl), lock.WithTimeToStop(ttl/4)), "n")
			defer testenv.Release(t, held)
			require.Equal(t, left, time.Until(held.Deadline()))
		})
	}
}

// A lease from the wait queue counts from the waiter's last check, which can be long ago.
func TestTimeToStopLeavesUsableLeaseAfterAnyWait(t *testing.T) {
	const ttl = 400 * time.Millisecond
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.On(testenv.Renewals, redistest.ReplyError("LOADING"))
		other, l := w.Direct(t), w.Locker(t, lock.WithTTL(ttl), lock.WithTimeToStop(ttl/4))
		for wait := ttl / 10; wait < 4*ttl; wait += ttl / 10 {
			first := testenv.Acquire(t, other, "n")
			waiter := testenv.Wait(t, l, "n")
			time.Sleep(wait)
			testenv.Release(t, first)
			held := waiter.Lock(t)
			left := time.Until(held.Deadline())
			require.NoError(t, held.Release(t.Context()))
			require.Greater(t, left, ttl/4, "after %v", wait)
		}
	})
}

func TestTimeToStopFollowsExtendedDeadline(t *testing.T) {
	const ttl = time.Minute
	for grace, want := range map[time.Duration]time.Duration{
		0: ttl, 2 * ttl: ttl, ttl: ttl - testenv.Drift(ttl) - timeToStop,
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			held := testenv.Acquire(t, w.Locker(t, withTimeToStop, lock.WithGracePeriod(grace)), "n")
			defer testenv.Release(t, held)
			require.NoError(t, held.Extend(t.Context(), ttl))
			require.WithinRange(t, held.Deadline(), time.Now().Add(want), time.Now().Add(want+5*time.Millisecond))
			require.Greater(t, w.Mini.TTL("lock:n"), want+timeToStop)
		})
	}
}

// The alert on late renewals, and a caller that plans its retry, need the time that the key has left.
func TestTimeToStopIsPartOfReportedTimeLeft(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		least := testenv.TTL
		l := w.Locker(t, withTimeToStop, lock.WithOwner("me"), lock.WithObserver(func(e lock.Event) {
			if e.Kind == lock.Renewed {
				least = min(least, e.Left)
			}
		}))
		result := goDo(t, l, workFor(time.Minute))
		_, err := l.TryAcquire(t.Context(), "n")
		require.NoError(t, <-result)
		testenv.Settle(t, l)
		refusal, ok := errors.AsType[*lock.Error](err)
		require.True(t, ok)
		require.Equal(t, testenv.TTL-testenv.Drift(testenv.TTL), refusal.Holder.Remaining)
		require.InDelta(t, 2./3, least.Seconds()/testenv.TTL.Seconds(), 0.03)
	})
}

// The function releases the lock in an outage, and keeps running.
func TestTimeToStopIsNoOverrun(t *testing.T) {
	for runs, want := range map[time.Duration]error{testenv.TTL - timeToStop/2: nil, testenv.TTL: lock.ErrLost} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			defer w.Proxy.Heal()
			held := testenv.Acquire(t, w.Locker(t, withTimeToStop), "n")
			require.ErrorIs(t, held.Do(func(context.Context) error {
				w.Proxy.RefuseAll()
				require.Error(t, held.Release(t.Context()))
				time.Sleep(runs - w.Elapsed())
				return nil
			}), want)
		})
	}
}

// The release begins before the deadline, and reaches Redis after it. Expiry cannot explain
// a missing key yet, so that is a loss unless a grace period has kept others out.
func TestTimeToStopDoesNotExplainMissingKey(t *testing.T) {
	for grace, want := range map[time.Duration]error{0: lock.ErrLost, testenv.TTL: nil} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			held := testenv.Acquire(t, w.Locker(t, withTimeToStop, lock.WithGracePeriod(grace)), "n")
			refusing := w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError(testenv.OutOfMemory))
			w.Mini.FlushAll()
			time.Sleep(time.Until(held.Deadline()) - 50*time.Millisecond)
			time.AfterFunc(100*time.Millisecond, refusing.Off)
			require.ErrorIs(t, held.Release(t.Context()), want)
		})
	}
}

// Redis returns empty while the job is stopping, so only the release can store its minimum hold.
func TestTimeToStopKeepsMinHoldThroughRestart(t *testing.T) {
	for needs, kept := range map[time.Duration]bool{timeToStop - time.Millisecond: true, timeToStop: false} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			l := w.Locker(t, withTimeToStop, lock.WithGracePeriod(testenv.TTL), lock.WithMinHold(time.Hour))
			w.Proxy.On(testenv.Renewals, redistest.ReplyError("LOADING"))
			held := testenv.Acquire(t, l, "n")
			w.Mini.FlushAll()
			require.ErrorIs(t, held.Do((&slowStopper{needs: needs}).work), lock.ErrLost)
			testenv.Settle(t, l)
			require.Equal(t, kept, w.Mini.TTL("lock:n") > 59*time.Minute)
		})
	}
}
