package routetest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// TestScheduledKeyOutlastsRetriesOnEveryRoute crosses the Try calls that have a retry window
// and a minimum hold or a done mark with the stores and with each option.
func TestScheduledKeyOutlastsRetriesOnEveryRoute(t *testing.T) {
	for s, store := range routeStores {
		for m, option := range routeOptions {
			mix := optionMix{option.name, []routeOption{option}, []routeOption{option}}
			if (s+m)%cellStride(store, mix) != 0 {
				continue
			}
			run := func(call string, once bool) {
				t.Run(store.name+"/"+mix.name+"/"+call, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { newCell(t, store, routes[0], mix).runScheduled(mix, once) })
				})
			}
			run("TryDo", false)
			if store.permits <= 1 && !store.waiterReads { // try_test.go checks that the others refuse it
				run("TryOnce", true)
			}
		}
	}
}

// runScheduled checks the key and the lease of a job, also after its first renewals.
func (c *cell) runScheduled(mix optionMix, once bool) {
	const window, keep = 12 * time.Second, time.Minute
	t, a := c.t, c.waiter
	if c.checkRefusal(a, mix.waiter) {
		return
	}
	if c.hasGrace() && len(c.servers) > 0 {
		c.awaitFirstGracePeriod()
	}
	key := max(2*window, a.ttl)
	lease := key
	switch {
	case a.grace > 0 || a.replicas > 0:
		lease = a.ttl
	case a.maxHold > 0:
		lease = min(key, max(a.maxHold, a.ttl))
	}
	began := time.Now()
	requireKeyEnds := func(at time.Time) {
		info := testenv.Must(a.Inspect(t.Context(), c.contested))
		require.WithinDuration(t, at, time.Now().Add(info.Remaining), routeSlack)
	}
	job := func(ctx context.Context) error {
		lk, _ := lock.FromContext(ctx)
		require.WithinDuration(t, began.Add(lease-testenv.Drift(lease)-a.timeToStop), lk.Deadline(), routeSlack)
		requireKeyEnds(began.Add(key))
		advanceTo(began.Add(5 * time.Second))
		require.True(t, lk.Valid())
		if a.ttl < key {
			requireKeyEnds(began.Add(key))
		}
		return nil
	}
	if l := a.With(lock.WithRetryWindow(window)); once {
		require.NoError(t, l.TryOnce(t.Context(), c.contested, keep, job))
		requireKeyEnds(time.Now().Add(keep))
	} else {
		require.NoError(t, l.With(lock.WithMinHold(keep)).TryDo(t.Context(), c.contested, job))
		requireKeyEnds(began.Add(keep))
	}
	advanceTo(began.Add(keep + key))
	c.checkNothingLeft()
}
