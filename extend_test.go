package lock_test

import (
	"context"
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

func TestExtendChecksLockStateThenTTL(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		for _, invalid := range []time.Duration{-1, 0, time.Millisecond, 1<<63 - 1} {
			require.ErrorContains(t, lk.Extend(t.Context(), invalid), "a TTL of "+invalid.String()+" is not between")
			require.PanicsWithValue(t,
				"lock: WithTTL: a TTL of "+invalid.String()+" is not between 10ms and 87600h0m0s",
				func() { w.Locker(t, lock.WithTTL(invalid)) })
		}
		require.NoError(t, lk.Extend(t.Context(), time.Minute+time.Microsecond))
		require.False(t, lk.Deadline().Before(time.Now().Add(time.Minute+time.Microsecond)))
		testenv.Release(t, lk)
		require.ErrorIs(t, lk.Extend(t.Context(), -1), lock.ErrReleased)
	})
}

func TestExtendNeverShortens(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		deadline, left := lk.Deadline(), w.Mini.TTL("lock:n")
		require.Equal(t, lease.WithDrift(time.Minute+defaultTimeToStop), left)
		require.NoError(t, lk.Extend(t.Context(), time.Second))
		require.Equal(t, deadline, lk.Deadline())
		require.Equal(t, left, w.Mini.TTL("lock:n"))
		time.Sleep(testenv.TTL) // renewals do not shorten it either
		synctest.Wait()
		require.Equal(t, deadline, lk.Deadline())
		// Each renewal writes PTTL back, and only miniredis keeps fractions of a millisecond.
		require.InDelta(t, left-testenv.TTL, w.Mini.TTL("lock:n"), float64(3*time.Millisecond))
		testenv.Release(t, lk)
	})
}

func TestExtendNotShortenedByDelayedRenewal(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t, lock.WithFencing()), "n")
		late := w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.HoldRequest()).Times(1)
		<-late.Hit(1) // a renewal for the TTL is on its way
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		late.Release()
		synctest.Wait()
		require.Greater(t, w.Mini.TTL("lock:n"), time.Hour-time.Minute)
		testenv.Release(t, lk)
	})
}

func TestExtendRestoresMissingExpiry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		w.Mini.SetTTL("lock:n", 0) // what PERSIST does
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		require.Equal(t, lease.WithDrift(time.Minute+defaultTimeToStop), w.Mini.TTL("lock:n"))
		testenv.Release(t, lk)
	})
}

func TestExtendOutlastsRenewalOutage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		w.Proxy.RefuseAll()
		// go-redis needs a second or two to notice that it can dial again.
		time.Sleep(time.Minute - 3*time.Second)
		require.True(t, lk.Valid())
		w.Proxy.Heal()
		time.Sleep(time.Minute)
		require.True(t, lk.Valid(), "and then renewals go on")
		testenv.Release(t, lk)
		require.ErrorIs(t, lk.Extend(t.Context(), time.Minute), lock.ErrReleased)
	})
}

func TestExtendRetriesUnknownOutcome(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		w.Proxy.On(redistest.Any(), redistest.DropReply()).Times(2)
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		require.Less(t, w.Elapsed(), time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		n := w.Proxy.Count(redistest.Any())
		require.ErrorIs(t, lk.Extend(ctx, time.Hour), context.Canceled)
		require.Equal(t, n, w.Proxy.Count(redistest.Any()), "a dead context sends nothing")
		testenv.Release(t, lk)
	})
}

func TestExtendTimeoutIsNotContextError(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for range 20 {
			lk := testenv.Acquire(t, w.Locker(t), "n")
			silent := w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.SwallowReply())
			err := lk.Extend(context.Background(), 2*time.Minute)
			silent.Off()
			require.ErrorIs(t, err, lock.ErrUnknown)
			require.NotErrorIs(t, err, context.DeadlineExceeded)
			testenv.Release(t, lk)
		}
	})
}

func TestExtendNotShortenedByDelayedAcquire(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		testenv.Release(t, testenv.Acquire(t, l, "n"))
		late := w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.HoldRequest()).Times(1)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		lk, err := l.Acquire(ctx, "n") // the retry succeeds
		require.NoError(t, err)
		require.Equal(t, 1, late.Hits())
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		late.Release()
		synctest.Wait()
		require.Equal(t, lease.WithDrift(time.Hour+defaultTimeToStop), w.Mini.TTL("lock:n"))
		testenv.Release(t, lk)
	})
}

func TestExtendNotShortenedByDelayedReservation(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		lk := testenv.Acquire(t, l, "n")
		late := w.Proxy.On(testenv.Runs("prolong"),
			redistest.HoldRequest()).Times(1)
		next := testenv.Wait(t, l, "n") // fences are reserved for it
		<-late.Hit(1)
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		late.Release()
		synctest.Wait()
		require.Equal(t, lease.WithDrift(time.Hour+defaultTimeToStop), w.Mini.TTL("lock:n"))
		next.Cancel()
		<-next.Result
		testenv.Release(t, lk)
	})
}

func TestExtendAuthFailureKeepsLock(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	admin := server.Client(t)
	for _, inline := range []bool{false, true} {
		rdb := server.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = inline })
		l := lock.New(rdb)
		lk := testenv.Acquire(t, l, "n")
		require.NoError(t, admin.ConfigSet(t.Context(), "requirepass", "rotated").Err())
		require.NoError(t, admin.Do(t.Context(), "CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes").Err())
		err := lk.Extend(t.Context(), time.Minute)
		require.Error(t, err)
		require.NotErrorIs(t, err, lock.ErrLost)
		require.True(t, lk.Valid())
		require.NoError(t, admin.ConfigSet(t.Context(), "requirepass", "").Err())
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		testenv.Release(t, lk)
	}
}
