package guides

import (
	"errors"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// These tests run each piece of advice in docs/usage.md beside the mistake that
// it prevents.

func TestDeferredReleaseKeepsLockReachable(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		locker := w.Locker(t)
		go func() {
			lk := testenv.Must(locker.Acquire(t.Context(), "deferred"))
			defer lk.Release(t.Context())
			<-lk.Context().Done()
		}()
		go func() { <-testenv.Must(locker.Acquire(t.Context(), "dropped")).Context().Done() }()
		defer w.Mini.FlushAll() // ends the holders
		for range 5 {
			time.Sleep(10 * time.Second)
			runtime.GC()
		}
		require.Equal(t, []string{"lock:deferred"}, w.Mini.Keys())
	})
}

func TestWaitBeforeFreezeLeavesNameFree(t *testing.T) {
	for _, wait := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Proxy.Latency(10 * time.Millisecond)
			holder := testenv.Acquire(t, w.Direct(t), "n")
			handler := w.Locker(t, lock.WithMaxWait(500*time.Millisecond))
			require.ErrorIs(t, handler.Do(t.Context(), "n", succeed), lock.ErrHeld)
			if wait {
				require.NoError(t, handler.Wait(t.Context()))
			}
			w.Proxy.Silence() // to Redis, the process is frozen
			defer w.Proxy.Heal()

			testenv.Release(t, holder)
			err := w.Direct(t, lock.WithMaxWait(5*time.Second)).Do(t.Context(), "n", succeed)
			require.True(t, wait && err == nil || !wait && errors.Is(err, lock.ErrHeld), "wait=%v: %v", wait, err)
		})
	}
}
