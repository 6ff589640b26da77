package lock_test

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
)

// These tests cover the calls and options that exist for adapters, such as lockcron.

func TestBaseIsSharedByVariantsOnly(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		store := lock.NewStore(w.Client)
		l := lock.NewWithStore(store, lock.WithTTL(time.Minute))
		require.Same(t, l, l.Base())
		require.Same(t, l, l.With(lock.WithFencing()).With().Base())
		require.NotSame(t, l, lock.NewWithStore(store).Base())
	})
}

func TestWithoutFencingStoresNoCounter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, fencing := range []lock.Option{lock.WithFencing(), lock.WithClockFencing()} {
			lk := testenv.Acquire(t, w.Locker(t, fencing).With(lock.WithoutFencing()), "job")
			require.Zero(t, lk.Fence())
			testenv.Release(t, lk)
			require.Empty(t, w.Mini.Keys())
		}
	})
}

func TestSetMinHoldReplacesHold(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, c := range map[string]struct{ option, set, least, most time.Duration }{
		"first":     {0, time.Minute, time.Minute, time.Minute + time.Millisecond},
		"restarted": {time.Minute, time.Minute, time.Minute, time.Minute + time.Millisecond},
		"shorter":   {time.Hour, time.Minute, time.Minute, time.Minute + time.Millisecond},
		"zero":      {time.Hour, 0, 0, 0},
		"negative":  {time.Hour, -time.Second, 0, 0},
		"too long":  {0, math.MaxInt64, year, 200 * year},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				lk := testenv.Acquire(t, w.Locker(t, lock.WithMinHold(c.option)), "job")
				time.Sleep(time.Second)
				lk.SetMinHold(c.set)
				testenv.Release(t, lk)
				require.Equal(t, c.most > 0, w.Mini.Exists("lock:job"))
				require.GreaterOrEqual(t, w.Mini.TTL("lock:job"), c.least)
				require.LessOrEqual(t, w.Mini.TTL("lock:job"), c.most)
			})
		})
	}
}

func TestSetMinHoldDoesNotAlterRetriedRelease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		lk := testenv.Acquire(t, l, "job")
		rule := w.Proxy.On(testenv.OtherScripts, loadingReply)
		require.Error(t, lk.Release(t.Context()))
		lk.SetMinHold(time.Hour)
		rule.Off()
		require.NoError(t, lk.Release(t.Context()))
		require.NoError(t, l.Wait(t.Context()))
		require.Empty(t, w.Mini.Keys())
	})
}

func TestSetMinHoldGivesWayToDoneMark(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		once := func(name string, result error) error {
			return w.Locker(t).TryOnce(t.Context(), name, time.Hour, func(ctx context.Context) error {
				lk, _ := lock.FromContext(ctx)
				lk.SetMinHold(time.Minute)
				return result
			})
		}
		require.NoError(t, once("succeeds", nil))
		failure := errors.New("failure")
		require.ErrorIs(t, once("fails", failure), failure)
		require.ErrorIs(t, once("fails", nil), lock.ErrHeld)

		time.Sleep(2 * time.Minute)
		require.ErrorIs(t, once("succeeds", nil), lock.ErrDone)
		require.NoError(t, once("fails", nil))
	})
}

// recordRetries returns a retry hook that waits for a pause, and appends its argument to calls.
func recordRetries(calls *[]time.Duration) lock.Option {
	return lock.WithRetryHook(func(ctx context.Context, pause time.Duration) {
		*calls = append(*calls, pause)
		sched.Sleep(ctx, pause)
	})
}

// restartEmpty makes the server look as if it had just started without its data.
func restartEmpty(w *testenv.World) {
	time.Sleep(time.Minute) // so that the client is older
	redistest.UptimeOf(w.Mini).Restart(redistest.LoadedNothing)
}

func TestRetryHookMakesTryCallOutlastPause(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var calls []time.Duration
		l := w.Direct(t, recordRetries(&calls), lock.WithMinHold(time.Minute))
		restartEmpty(w)
		began := time.Now()
		testenv.Release(t, testenv.Acquire(t, l, "other"))
		require.Equal(t, []time.Duration{time.Since(began)}, calls, "a call that waits")

		restartEmpty(w)
		calls, began = nil, time.Now()
		lk, err := l.TryAcquire(t.Context(), "job")
		require.NoError(t, err)
		require.Equal(t, []time.Duration{time.Since(began)}, calls)
		testenv.Release(t, lk)
		require.InDelta(t, time.Minute-calls[0], w.Mini.TTL("lock:job"), float64(time.Millisecond))
	})
}

func TestRetryHookEndsWithMaxWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Direct(t, recordRetries(new([]time.Duration)), lock.WithMaxWait(time.Second))
		restartEmpty(w)
		began := time.Now()
		_, err := l.TryAcquire(t.Context(), "job")
		require.ErrorIs(t, err, lock.ErrGracePeriod)
		require.Equal(t, time.Second, time.Since(began))
	})
}

func TestRetryHookReportsRetriesInWindow(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var calls []time.Duration
		l := w.Locker(t, recordRetries(&calls))
		w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), loadingReply).Times(3)
		_, err := l.TryAcquire(t.Context(), "job")
		require.Error(t, err)
		require.Empty(t, calls, "without a window")

		lk, err := l.With(lock.WithRetryWindow(retryWindow)).TryAcquire(t.Context(), "job")
		require.NoError(t, err)
		testenv.Release(t, lk)
		require.Equal(t, []time.Duration{0, 0}, calls)
	})
}

func TestRetryHookIsIgnoredByClaimsAndSeveralLocks(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var calls []time.Duration
		l := w.Direct(t, recordRetries(&calls))
		restartEmpty(w)
		_, err := l.TryClaim(t.Context(), "job", "", time.Second)
		require.ErrorIs(t, err, lock.ErrGracePeriod)
		require.NoError(t, l.DoAll(t.Context(), []string{"a", "b"}, func(context.Context) error { return nil }))
		require.Empty(t, calls)
	})
}
