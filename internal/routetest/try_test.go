package routetest_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
)

// A tryCall is one of the calls that do not wait for a holder.
type tryCall struct {
	name  string
	token string // for a claim
	run   func(ctx context.Context, l *lock.Locker, name string) error
}

func tryClaim(name, token string) tryCall {
	return tryCall{name, token, func(ctx context.Context, l *lock.Locker, name string) error {
		claim, err := l.TryClaim(ctx, name, token, claimTTL)
		if err != nil {
			return err
		}
		return l.ReleaseClaim(ctx, name, claim.Token)
	}}
}

var tryCalls = []tryCall{
	{name: "TryAcquire", run: func(ctx context.Context, l *lock.Locker, name string) error {
		lk, err := l.TryAcquire(ctx, name)
		if err != nil {
			return err
		}
		return lk.Release(ctx)
	}},
	{name: "TryDo", run: func(ctx context.Context, l *lock.Locker, name string) error {
		return l.TryDo(ctx, name, succeed)
	}},
	{name: "TryOnce", run: func(ctx context.Context, l *lock.Locker, name string) error {
		return l.TryOnce(ctx, name, time.Second, succeed)
	}},
	tryClaim("TryClaim", ""),
	tryClaim("TryClaim with a token", strings.Repeat("own-", 9)),
}

// TestRetryWindowBehavesTheSameOnEveryRoute crosses the Try calls with the stores and
// with each option of TestAcquireBehavesTheSameOnEveryRoute.
func TestRetryWindowBehavesTheSameOnEveryRoute(t *testing.T) {
	for s, store := range routeStores {
		for k, call := range tryCalls {
			t.Run(store.name+"/"+call.name, func(t *testing.T) {
				for m, option := range routeOptions {
					mix := optionMix{option.name, []routeOption{option}, []routeOption{option}}
					if (s+k+m)%cellStride(store, mix) == 0 {
						t.Run(mix.name, func(t *testing.T) {
							synctest.Test(t, func(t *testing.T) { newCell(t, store, routes[0], mix).runTry(mix, call) })
						})
					}
				}
			})
		}
	}
}

// refusesTry reports whether the cell is documented as unsupported.
func (c *cell) refusesTry(mix optionMix, call tryCall) bool {
	option := mix.waiter[0].name
	return slices.Contains(c.store.refuses, option) ||
		(call.name == "TryOnce" && (c.store.permits > 1 || c.store.waiterReads)) ||
		(strings.HasPrefix(call.name, "TryClaim") && option == "MinHold") ||
		(call.token != "" && !c.store.handover)
}

// runTry makes the call on a held lock, and in outages that end just after and just
// before the window does.
func (c *cell) runTry(mix optionMix, call tryCall) {
	t := c.t
	const window = 3 * time.Second // longer than MaxWait
	try := func() (time.Duration, error) {
		began := time.Now()
		err := call.run(t.Context(), c.waiter.With(lock.WithRetryWindow(window)), c.contested)
		return time.Since(began), err
	}
	if c.refusesTry(mix, call) {
		took, err := try()
		require.True(t, errors.Is(err, errors.ErrUnsupported) || c.store.permits > 1 && err != nil, "%v", err)
		require.Zero(t, took)
		return
	}
	if c.hasGrace() && len(c.servers) > 0 {
		c.awaitFirstGracePeriod()
	}
	var held lock.Locks
	for range c.store.permits {
		held = append(held, c.acquire(c.holder.With(lock.WithMinHold(0), lock.WithLinger(0)), c.contested))
	}
	took, err := try()
	require.ErrorIs(t, err, lock.ErrHeld)
	require.Zero(t, took)
	require.NoError(t, held.Release(t.Context()))

	c.failFor(window + sched.MaxDelay)
	took, err = try()
	require.ErrorContains(t, err, "LOADING")
	require.InDelta(t, window, took, float64(routeSlack))
	advanceTo(time.Now().Add(time.Minute))

	c.failFor(window - time.Millisecond)
	took, err = try()
	require.NoError(t, err)
	require.InDelta(t, window, took, float64(routeSlack))
	advanceTo(time.Now().Add(time.Minute))
	require.NoError(t, c.acquire(c.rival.Locker, c.contested).Release(t.Context()))
	c.checkNothingLeft()
	for _, e := range c.waiter.events {
		require.False(t, e.Kind == lock.Waiting || e.Waited, "the metrics would count a wait")
	}
}

// failFor makes the store refuse commands for d, as a server does while it loads its data.
func (c *cell) failFor(d time.Duration) {
	const loading = "LOADING Redis is loading the dataset in memory"
	synctest.Wait()
	c.memory.Fail(1000, errors.New(loading))
	for _, server := range c.servers {
		server.SetError(loading)
	}
	time.AfterFunc(d, func() {
		c.memory.Fail(0, nil)
		for _, server := range c.servers {
			server.SetError("")
			testenv.Replicate(c.t, server)
		}
	})
}
