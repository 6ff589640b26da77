package coordinator_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// Applications freeze the clock of miniredis with SetTime, often just before
// midnight, which lies in every fairness window.
func TestWaiterSitsOutOneWindowOnFrozenClock(t *testing.T) {
	midnight := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, tc := range map[string]struct {
		window time.Duration
		opts   []lock.Option
	}{
		"last millisecond": {window: time.Millisecond},
		"default window":   {window: 39 * time.Millisecond},
		"pollers' window":  {window: 299 * time.Millisecond, opts: []lock.Option{lock.WithPollers()}},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				w.Mini.SetTime(midnight.Add(-tc.window))
				lk := testenv.Acquire(t, w.Direct(t, tc.opts...), "n")
				waiter := testenv.Wait(t, w.Locker(t, tc.opts...), "n")
				time.Sleep(10 * time.Millisecond) // it queues
				released := time.Now()
				require.NoError(t, lk.Release(t.Context()))
				defer time.AfterFunc(time.Second, waiter.Cancel).Stop()
				got := waiter.Lock(t)
				require.Equal(t, tc.window, time.Since(released))
				require.NoError(t, got.Release(t.Context()))
			})
		})
	}
}
