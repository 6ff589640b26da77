package routetest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// TestScheduledKeyOutlastsRetriesOnEveryRoute crosses a Try call that has a retry window
// and a minimum hold with the stores and with each option.
func TestScheduledKeyOutlastsRetriesOnEveryRoute(t *testing.T) {
	for s, store := range routeStores {
		for m, option := range routeOptions {
			mix := optionMix{option.name, []routeOption{option}, []routeOption{option}}
			if (s+m)%cellStride(store, mix) == 0 {
				t.Run(store.name+"/"+mix.name, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { newCell(t, store, routes[0], mix).runScheduled(mix) })
				})
			}
		}
	}
}

// runScheduled checks the key and the lease of a job, also after its first renewals.
func (c *cell) runScheduled(mix optionMix) {
	const window, minHold = 12 * time.Second, time.Minute
	t, a := c.t, c.waiter
	if c.checkRefusal(a, mix.waiter) {
		return
	}
	if c.hasGrace() && len(c.servers) > 0 {
		c.awaitFirstGracePeriod()
	}
	began := time.Now()
	lk, err := a.With(lock.WithRetryWindow(window), lock.WithMinHold(minHold)).TryAcquire(t.Context(), c.contested)
	require.NoError(t, err)

	key := max(2*window, a.ttl)
	lease := key
	switch {
	case a.grace > 0 || a.replicas > 0:
		lease = a.ttl
	case a.maxHold > 0:
		lease = min(key, max(a.maxHold, a.ttl))
	}
	require.WithinDuration(t, began.Add(lease-testenv.Drift(lease)), lk.Deadline(), routeSlack)
	requireKeyLasts := func(d time.Duration) {
		info := testenv.Must(a.Inspect(t.Context(), c.contested))
		require.WithinDuration(t, began.Add(d), time.Now().Add(info.Remaining), routeSlack)
	}
	requireKeyLasts(key)
	advanceTo(began.Add(5 * time.Second))
	require.True(t, lk.Valid())
	if a.ttl < key {
		requireKeyLasts(key)
	}
	require.NoError(t, lk.Release(t.Context()))
	requireKeyLasts(minHold)
	advanceTo(began.Add(minHold + key))
	c.checkNothingLeft()
}
