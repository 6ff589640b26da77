package coordinator_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/semaphore"
)

// Without a wait queue a release leaves the key free, and the claimer is back first.
func TestLongClaimWaitsBehindLocalWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const work = 50 * time.Millisecond
		l := lock.NewWithStore(locktest.New(t))
		var claimer sync.WaitGroup
		claimer.Go(func() {
			for range 20 {
				c := testenv.Must(l.Claim(t.Context(), "n", "", time.Hour))
				time.Sleep(work)
				assert.NoError(t, l.ReleaseClaim(t.Context(), "n", c.Token))
			}
		})
		synctest.Wait()
		start := time.Now()
		lk := testenv.Acquire(t, l, "n")
		assert.Less(t, time.Since(start), 2*work)
		testenv.Release(t, lk)
		claimer.Wait()
		testenv.Settle(t, l)
	})
}

func TestNearlyFullSemaphoreRefusesFewTries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers = 300
		w := testenv.NewWorld(t, true)
		l := semaphore.New(w.Client, 64)
		for range 60 {
			testenv.Must(l.Claim(t.Context(), "n", "", time.Hour))
		}
		w.Proxy.Latency(2 * time.Millisecond)
		before := w.Commands()
		var all sync.WaitGroup
		for range callers {
			all.Go(func() { assert.NoError(t, l.Do(t.Context(), "n", context.Context.Err)) })
		}
		all.Wait()
		require.Less(t, w.Commands()-before, 5*callers)
		testenv.Settle(t, l)
	})
}
