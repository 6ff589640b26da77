package routetest_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// claimTTL is within routeGrace, and differs from every Locker's TTL.
const claimTTL = 3 * time.Second

// claimRoutes are the routes on which the waiter can be a claim.
var claimRoutes = routes[:3]

// TestClaimBehavesTheSameOnEveryRoute crosses claims with the stores and options
// of TestAcquireBehavesTheSameOnEveryRoute. The holder has an ordinary lock.
func TestClaimBehavesTheSameOnEveryRoute(t *testing.T) {
	tokens := []struct{ name, token string }{{"random", ""}, {"own", strings.Repeat("own-", 9)}}
	for s, store := range routeStores {
		for r, route := range claimRoutes {
			for k, kind := range tokens {
				t.Run(store.name+"/"+route.name+"/"+kind.name, func(t *testing.T) {
					for m, mix := range optionMixes() {
						if (s+r+k+m)%claimStride(store, mix) == 0 {
							t.Run(mix.name, func(t *testing.T) {
								synctest.Test(t, func(t *testing.T) {
									newCell(t, store, route, mix).runClaim(mix, kind.token)
								})
							})
						}
					}
				})
			}
		}
	}
}

// claimStride is cellStride, except that the six routes and tokens share the pairs.
func claimStride(store routeStore, mix optionMix) int {
	if n := cellStride(store, mix); n != 3 {
		return n
	}
	return 4
}

// runClaim follows a claim from its grant, through an extension, to its expiry.
func (c *cell) runClaim(mix optionMix, token string) {
	t, w := c.t, c.waiter
	if c.checkClaimRefusal(mix, token) || c.checkRefusal(c.holder, mix.holder) {
		return
	}
	if c.hasGrace() && len(c.servers) > 0 {
		c.awaitFirstGracePeriod()
	}
	var spare lock.Locks
	for range c.store.permits - 1 {
		spare = append(spare, c.acquire(c.rival.With(lock.WithTTL(24*time.Hour)), c.contested))
	}
	c.previous = c.acquire(c.holder.Locker, c.contested)
	due := time.Now().Add(max(c.route.delay+c.route.wait, c.holder.minHold))
	advanceTo(time.Now().Add(c.route.delay))
	if c.route.wait > 0 {
		time.AfterFunc(c.route.wait, c.releaseToWaiter)
	} else {
		require.NoError(t, c.previous.Release(t.Context()))
		due = due.Add(c.holder.linger)
		advanceTo(due.Add(2 * time.Millisecond))
	}

	claim, err := w.Claim(testenv.Within(t), c.contested, token, claimTTL)
	require.NoError(t, err)
	require.False(t, c.previous.Valid(), "two holders")
	require.WithinRange(t, time.Now(), due, due.Add(routeSlack), "time of the grant")
	require.True(t, !w.fenced || claim.Fence > c.previous.Fence(), "fences rise")
	require.True(t, !w.clockFenced || int64(claim.Fence) >= due.Add(-c.route.wait-c.holder.minHold).UnixMicro())
	c.checkClaim(claim)

	advanceTo(time.Now().Add(claimTTL / 2))
	extended, err := w.ExtendClaim(t.Context(), c.contested, claim.Token, claimTTL)
	require.NoError(t, err)
	require.True(t, extended.Fence == claim.Fence || (!c.store.handover && extended.Fence > claim.Fence))
	c.checkClaim(extended)

	advanceTo(extended.Deadline)
	c.checkExcluded()
	advanceTo(extended.Deadline.Add(testenv.Drift(claimTTL) + routeSlack))
	next := c.acquire(c.rival.Locker, c.contested)
	require.True(t, !w.fenced || next.Fence() > extended.Fence, "fences rise")
	require.ErrorIs(t, w.ReleaseClaim(t.Context(), c.contested, claim.Token), lock.ErrLost)
	require.NoError(t, append(spare, next).Release(t.Context()))
	c.checkNothingLeft()
	if w.observed {
		c.checkClaimEvents(claim)
	}
}

// checkClaimRefusal reports whether the cell has no claims. If so, the call must
// fail at once, name a reason and change nothing.
func (c *cell) checkClaimRefusal(mix optionMix, token string) bool {
	var reasons []string
	for _, o := range mix.waiter {
		if o.name == "MinHold" || slices.Contains(c.store.refuses, o.name) {
			reasons = append(reasons, o.functions()...)
		}
	}
	if token != "" && !c.store.handover {
		reasons = append(reasons, "empty token")
	}
	if len(reasons) == 0 {
		return false
	}
	start := time.Now()
	_, err := c.waiter.Claim(c.t.Context(), c.contested, token, claimTTL)
	require.ErrorIs(c.t, err, errors.ErrUnsupported)
	require.Regexp(c.t, strings.Join(reasons, "|"), err)
	require.Zero(c.t, time.Since(start))
	c.checkNothingLeft()
	return true
}

// checkClaim checks a claim that has just been granted or extended.
func (c *cell) checkClaim(claim lock.Claim) {
	t, w := c.t, c.waiter
	synctest.Wait()
	end := time.Now().Add(claimTTL - testenv.Drift(claimTTL))
	require.WithinRange(t, claim.Deadline, end.Add(-routeSlack), end, "a whole TTL")
	require.Equal(t, w.fenced, claim.Fence > 0, "has a fence")
	info, err := c.rival.Inspect(t.Context(), c.contested)
	require.NoError(t, err)
	require.Greater(t, info.Remaining, time.Until(claim.Deadline), "the key outlasts the deadline")
	require.LessOrEqual(t, info.Remaining, claimTTL)
	require.Equal(t, w.owner, info.Owner, "owner")
	if w.owner == "" && c.store.permits == 1 && !c.store.readWrite && len(c.servers) > 0 {
		exact := 0
		for _, server := range c.servers {
			if value, _ := server.Get(w.Key(c.contested)); value == claim.Token {
				exact++
			}
		}
		require.Greater(t, exact, len(c.servers)/2, "the value is the token")
	}
}

func (c *cell) checkClaimEvents(claim lock.Claim) {
	want := []lock.EventKind{lock.Granted, lock.Released}
	if c.route.wait > 0 {
		want = slices.Insert(want, 0, lock.Waiting)
	}
	var got []lock.EventKind
	for _, e := range c.waiter.events {
		got = append(got, e.Kind)
		if e.Kind == lock.Granted {
			require.Equal(c.t, claim.Fence, e.Fence)
			require.Equal(c.t, claimTTL, e.TTL)
			require.Equal(c.t, c.route.wait > 0, e.Waited)
		}
	}
	require.Equal(c.t, want, got, "events")
}
