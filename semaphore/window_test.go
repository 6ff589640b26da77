package semaphore_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/testenv"
)

func TestPermitsReleasedInFairnessWindowReachAllWaiters(t *testing.T) {
	const permits, window = 4, 40 * time.Millisecond
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		held := fill(t, process(t, w, permits), permits)
		time.Sleep(time.Until(testenv.NextFairnessWindow(time.Now())) + time.Millisecond)
		var waiters []*testenv.Waiter
		for range permits + 1 {
			waiters = append(waiters, testenv.Wait(t, process(t, w, permits), "x"))
		}
		for _, lk := range held {
			require.NoError(t, lk.Release(t.Context()))
		}
		time.Sleep(window + 5*time.Millisecond)
		for i, waiter := range waiters {
			assert.Equal(t, i < permits, waiter.Served(), "waiter %d", i)
		}
		for _, waiter := range waiters {
			require.NoError(t, waiter.Lock(t).Release(t.Context()))
		}
	})
}
