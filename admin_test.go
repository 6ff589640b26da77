package lock_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestBreakGrantsNextAfterHolderEnds(t *testing.T) {
	for _, hangs := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			lk := testenv.Acquire(t, w.Locker(t), "n")
			next := testenv.Wait(t, w.Direct(t), "n")
			time.Sleep(testenv.TTL)
			broken, end := time.Now(), time.Now().Add(w.Mini.TTL("lock:n"))
			require.NoError(t, w.Direct(t).Break(t.Context(), "n", "it hangs"))
			<-lk.Context().Done()
			require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrBroken)
			require.LessOrEqual(t, time.Since(broken), testenv.TTL/3)
			require.False(t, next.Served())
			if !hangs {
				time.Sleep(time.Second)
				require.False(t, next.Served(), "the holder is still running")
				end = testenv.SkipFairnessWindow()
				require.ErrorIs(t, lk.Release(t.Context()), lock.ErrBroken)
			}
			testenv.Release(t, next.Lock(t))
			require.GreaterOrEqual(t, time.Now(), end)
			require.Less(t, time.Since(end), time.Second)
			if hangs {
				require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			}
		})
	}
}

func TestBreakDelayedSparesLaterHolder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		w.Proxy.On(testenv.Runs("break"), redistest.DelayRequest(3*time.Second))
		require.ErrorIs(t, w.Locker(t).Break(t.Context(), "n", "it hangs"), lock.ErrUnknown)
		testenv.Release(t, lk)
		next := testenv.Acquire(t, w.Direct(t), "n")
		time.Sleep(testenv.TTL)
		require.True(t, next.Valid())
		testenv.Release(t, next)
	})
}
