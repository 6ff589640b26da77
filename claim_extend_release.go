package lock

// This file has the steps of ExtendClaim and ReleaseClaim.

import (
	"context"
	"errors"
	"fmt"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/schema"
)

// extend makes one attempt to extend the claim. It prefers an acquire that can take
// no key to a renewal, because that checks the epoch and returns the fence.
func (c *claimer) extend(ctx context.Context) (Claim, error) {
	if !c.moves {
		return c.renew(ctx, c.req.Terms.Fence)
	}
	claim, err := c.send(ctx, schema.NoToken, c.ttl)
	if !errors.Is(err, ErrHeld) && !driver.IsPermanent(err) {
		return claim, err
	}
	// A renewal tells a broken lock, or a key of another type. It must not extend
	// a claim that the acquire has refused to.
	probe := *c
	probe.ttl = minTTL
	_, reason := probe.renew(ctx, driver.FenceOff)
	c.unanswered = probe.unanswered
	if _, panicked := errwrap.Panicked(reason); panicked || errors.Is(reason, ErrLost) {
		return Claim{}, reason
	}
	if errors.Is(err, ErrHeld) {
		err = ErrLost
	}
	return Claim{}, err
}

// release deletes the key, and reports any delete that may still arrive. The name may stay
// locked if Redis stays unreachable or the caller's deadline passes, and also if the caller
// cancels and the connection fails, because the delete is then not sent again. The two
// contexts are those of releaseDespiteCancel.
//
// Only Redlock retries in the background: if the token is a UUID and the delete fails on a
// minority of the nodes, it retries there for the Locker's TTL. A node that misses all
// retries refuses this name to everyone until the claim expires.
func (c *claimer) release(ctx, undelayed context.Context) error {
	// A store that cannot transfer keys never claims with a UUID twice.
	info, _ := schema.ParseValue(c.token)
	r := driver.ReleaseRequest{Key: c.req.Key, Token: c.token, TTL: c.ttl, Reusable: c.moves || info.Foreign}
	gaveUp := false
	err := coordinator.Retry(ctx, func(unanswered int) error {
		step := ctx
		// A caller that hangs up never sees ErrUnknown, and may claim the name again. So once
		// a delete may have taken effect, a cancellation stops the next one without delay.
		if r.Reusable && c.inDoubt != nil {
			step = undelayed
			if gaveUp = step.Err() != nil; gaveUp {
				return nil
			}
		}
		r.Unanswered = unanswered
		_, err := c.store.Release(step, r)
		return c.record(err)
	})
	if gaveUp {
		return c.inDoubt
	}
	if c.inDoubt != nil && (err == nil || errors.Is(err, ErrLost)) {
		return fmt.Errorf("the token no longer holds the lock, but a delete may still arrive: %w", c.inDoubt)
	}
	return err
}
