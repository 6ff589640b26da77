package semaphore_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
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

// The first waiter is granted a permit before it has acted on its wake-up for another.
func TestPermitReleasedInFairnessWindowReachesWaiterAfterNextGrant(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		held := fill(t, process(t, w, 2), 2)
		time.Sleep(time.Until(testenv.NextFairnessWindow(time.Now())) + time.Millisecond)
		slow := semaphore.New(w.Client, 2, lock.WithFencing())
		defer testenv.Settle(t, slow)
		first, second := testenv.Wait(t, slow, "x"), testenv.Wait(t, process(t, w, 2), "x")
		w.Proxy.Latency(20 * time.Millisecond)
		require.NoError(t, held[0].Release(t.Context()))
		start := testenv.SkipFairnessWindow()
		require.NoError(t, held[1].Release(t.Context()))
		defer func() { testenv.Release(t, first.Lock(t)) }()
		defer testenv.Release(t, second.Lock(t))
		require.Zero(t, time.Since(start))
	})
}
