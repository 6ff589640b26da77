package routetest_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

// Whatever its text, an owner is read back as it was stored, and changes nothing else.
func TestAnyOwnerOnEveryStore(t *testing.T) {
	for _, store := range routeStores {
		t.Run(store.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCell(t, store, routes[0], optionMix{})
				for i, text := range testenv.Texts(testenv.Scale(60, 6)) {
					c.checkOwner(fmt.Sprint("lock ", i), text)
					c.checkClaimOwner(fmt.Sprint("claim ", i), text)
				}
			})
		})
	}
}

// checkOwner gives text to a holder, to a waiter that follows it, and to a caller of Break.
func (c *cell) checkOwner(name, text string) {
	t, ctx := c.t, c.t.Context()
	option, owner := lock.WithOwner(text), schema.CleanText(text)
	held := c.fill(c.holder.With(option), name)
	c.requireState(name, valueFields{held: true, owner: owner})
	next := c.waiter.With(option, lock.WithMinHold(time.Minute))
	_, err := next.TryAcquire(ctx, name)
	var refusal *lock.Error
	require.ErrorIs(t, err, lock.ErrHeld)
	require.ErrorAs(t, err, &refusal)
	require.Equal(t, owner, refusal.Holder.Owner)

	waiter := testenv.Wait(t, next, name)
	time.Sleep(routeSlack) // on Redlock, it can wait on a timer before it queues
	synctest.Wait()
	waiters := testenv.Must(c.rival.Inspect(ctx, name)).Waiters
	require.Len(t, waiters, 1)
	require.Equal(t, owner, waiters[0].Owner)
	require.Equal(t, c.store.waiterReads, waiters[0].Reads)
	require.NoError(t, held.Release(ctx))
	lk := waiter.Lock(t)
	require.NoError(t, lk.Extend(ctx, 20*time.Second))
	c.requireState(name, valueFields{held: true, owner: owner})

	if text != owner {
		require.Error(t, c.rival.Break(ctx, name, text))
		require.NoError(t, lk.Release(ctx))
		c.requireState(name, valueFields{kept: true, owner: owner})
		return
	}
	require.NoError(t, c.rival.Break(ctx, name, text))
	c.requireState(name, valueFields{held: true, owner: owner, broken: true, reason: text})
	require.ErrorIs(t, lk.Extend(ctx, time.Minute), lock.ErrBroken)
	require.ErrorIs(t, lk.Release(ctx), lock.ErrBroken)
	c.requireState(name, valueFields{})
}

// checkClaimOwner uses the caller's own token where it can, because only the owner marks such a value as a claim.
func (c *cell) checkClaimOwner(name, text string) {
	t, ctx, token := c.t, c.t.Context(), ""
	if c.store.name == "single" {
		token = "mine"
	}
	claim, err := c.holder.With(lock.WithOwner(text)).TryClaim(ctx, name, token, time.Minute)
	require.NoError(t, err)
	c.requireState(name, valueFields{held: true, owner: schema.CleanText(text)})
	require.NoError(t, c.holder.ReleaseClaim(ctx, name, claim.Token))
	c.requireState(name, valueFields{})
}

// fill acquires every permit of name.
func (c *cell) fill(l *lock.Locker, name string) (held lock.Locks) {
	for range c.store.permits {
		held = append(held, c.acquire(l, name))
	}
	return held
}

// valueFields are the fields of lock.Info that come from the lock's value.
type valueFields struct {
	held, kept, foreign, broken bool
	owner, reason               string
}

func (c *cell) requireState(name string, want valueFields) {
	c.t.Helper()
	synctest.Wait()
	i := testenv.Must(c.rival.Inspect(c.t.Context(), name))
	require.Equal(c.t, want, valueFields{
		held: i.Held, kept: i.Kept, foreign: i.Foreign, broken: i.Broken, owner: i.Owner, reason: i.Reason,
	})
}
