package lock_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// These tests run the example of a cache under faults.

func TestCacheExampleSurvivesCrashOfRebuilder(t *testing.T) {
	const ms = time.Millisecond
	slowQuery := func(context.Context) (string, error) {
		time.Sleep(time.Second)
		return "42 EUR", nil
	}
	for _, crashAfter := range []time.Duration{ms, 600 * ms, 700 * ms, 999 * ms} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			var requests sync.WaitGroup
			crashing := w.Proxy.Client(t)
			time.AfterFunc(crashAfter, func() { _ = crashing.Close() })
			requests.Go(func() {
				_, err := newPriceCache(crashing, slowQuery).get(t.Context())
				assert.Error(t, err)
			})
			others := []*priceCache{newPriceCache(w.Client, slowQuery), newPriceCache(w.Proxy.Client(t), slowQuery)}
			for i := range 50 {
				time.Sleep(time.Duration(1+2*i) * ms)
				requests.Go(func() {
					price, err := others[i%2].get(t.Context())
					assert.NoError(t, err)
					assert.Equal(t, "42 EUR", price)
				})
			}
			requests.Wait()
		})
	}
}

// Forty requests a second ask for a record that does not exist.
func TestCacheExampleNeedsAbsenceCached(t *testing.T) {
	for _, absence := range []error{nil, errors.New("no such record")} {
		synctest.Test(t, func(t *testing.T) {
			cache := newPriceCache(testenv.NewWorld(t, true).Client, func(context.Context) (string, error) {
				time.Sleep(100 * time.Millisecond)
				return "", absence
			})
			var requests sync.WaitGroup
			var timeouts atomic.Int32
			for range 120 {
				time.Sleep(25 * time.Millisecond)
				requests.Go(func() {
					if _, err := cache.get(t.Context()); errors.Is(err, lock.ErrHeld) {
						timeouts.Add(1)
					} else {
						assert.ErrorIs(t, err, absence)
					}
				})
			}
			requests.Wait()
			testenv.Settle(t, cache.locker)
			assert.Equal(t, absence != nil, timeouts.Load() > 0, "%d timeouts", timeouts.Load())
		})
	}
}
