package coordinator_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// Waiters that have seen another library's key also subscribe to releases, so
// they all check in the millisecond of a release.
func TestFairnessWindowSurvivesSimultaneousChecks(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, w.Mini.Set("lock:n", "another library's"))
		waiters, _ := queueUp(t, w, lock.New, "lll", testenv.TTL)
		w.Mini.Del("lock:n")
		lk := waiters[0].Lock(t)
		time.Sleep(4710*time.Millisecond - w.Elapsed()) // the window lasts from 4.7 s to 5 s
		require.NoError(t, lk.Release(t.Context()))
		time.Sleep(289 * time.Millisecond)
		assert.False(t, w.Mini.Exists("lock:n"))
		require.Equal(t, []int{0, 1}, serveAll(t, waiters[1:]))
		require.Less(t, w.Elapsed(), 5010*time.Millisecond)
	})
}

// The manual recommends a whole second, which lies in no fairness window.
func TestWaiterProceedsOnClockFrozenAtWholeSecond(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for second := range int64(10) {
			for _, opts := range [][]lock.Option{nil, {lock.WithPollers()}} {
				w.Mini.SetTime(time.Unix(w.Start.Unix()+second, 0))
				lk := testenv.Acquire(t, w.Direct(t, opts...), "n")
				waiter := testenv.Wait(t, w.Locker(t, opts...), "n")
				testenv.Release(t, lk)
				testenv.Release(t, waiter.Lock(t))
			}
		}
		require.Zero(t, w.Elapsed())
	})
}
