package lock

// This file has the steps of Claim and TryClaim. Any client that makes claims must follow these rules:
//
//   - Never put a token that the caller chose in the queue, and never delete it in the background, because
//     a delayed delete could end a later claim with the same token. Instead, wait under a random token.
//     Then run acquire.lua with the caller's token, and the random one as argument 6.
//   - If a claim has a long TTL, queue with a short TTL and extend the claim afterwards, because a release
//     may grant the lock to a waiter that has died. That extension also confirms the grant.
//   - For a claim of over a minute, take a free key in the same two steps: see maxOneStepTTL. Trust the
//     extension only if its reply comes before the short key's deadline, and keep the first fence.
//   - To extend a claim without ever taking a free key, run acquire.lua with "-" as argument 6.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/capability"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
)

// maxOneStepTTL is the longest claim that takes a free key in one command.
//
// TCP can deliver a command minutes late, even after its retry has succeeded and the claim
// has been released. That command then locks the name for whatever TTL it carries. So a longer
// claim acquires with the Locker's TTL, and is extended by a command that takes no free key.
const maxOneStepTTL = time.Minute

var (
	errLostBeforeExtension = fmt.Errorf("%w: the lock was lost before it could be extended to the claim's TTL", ErrUnknown)
	errNotExtended         = fmt.Errorf("%w: the token holds the lock, but the extension has failed", ErrUnknown)
)

// claim implements Claim or, if noWait is set, TryClaim. The Locker's TTL limits how
// long the name stays blocked if the caller dies while waiting.
//
// After a failed call, a random token is deleted in the background, but a caller's is not.
// What remains lasts for firstTTL, unless an extension or a transfer is in doubt. It can then
// last for ttl, with a random token only if the process exits before the delete succeeds.
//
// Nothing restores a claim's key, because nothing renews it. So if Redis loses the key,
// ReleaseClaim returns ErrLost even before the deadline, and even with a grace period.
func (l *Locker) claim(ctx context.Context, name, token string, ttl time.Duration, noWait bool) (Claim, error) {
	l.core.watchdog.Busy.Add(1)
	defer l.core.watchdog.Busy.Add(-1)
	c, err := l.newClaimer(ctx, name, token, ttl)
	if err == nil && token != "" {
		err = cmp.Or(schema.CheckToken(token), c.checkOwnToken())
	}
	if err != nil {
		return Claim{}, opError("acquire", name, err)
	}
	name = c.req.Terms.Name // the request's copy
	if noWait {
		c.req.SetNoWait(ctx, l.opts.retryWindow)
	}
	if c.req.MaxWait > 0 {
		c.end = time.Now().Add(c.req.MaxWait)
	}
	events := l.newEmitter(name)
	if events != nil {
		events.event.TTL = c.ttl
		c.req.OnWait, c.req.Hold.Observer = func() { events.waiting(ctx) }, events
	}
	acquire := c.withOwnToken
	if token == "" {
		acquire = c.withRandomToken
	}
	claim, err := acquire(ctx)
	if err != nil {
		err = c.explain(ctx, err)
		if events != nil {
			if !noWait {
				events.waitEnded(ctx, err)
			}
			events.refused(ctx, err)
		}
		repanic(err)
		return Claim{}, acquireError(name, err)
	}
	if events != nil {
		events.granted(ctx, claim.Fence, c.from)
		events.Ended(ctx, nil)
	}
	return claim, nil
}

// withRandomToken acquires an ordinary lock and stops renewing it.
//
// A waiter may be granted the lock and never learn of it. So a claim that is longer
// than the Locker's TTL waits under the latter, and is then extended. That also lets
// callers with different TTLs share their Locker's queue entry, and keeps a rollback short.
func (c *claimer) withRandomToken(ctx context.Context) (Claim, error) {
	c.req.Claim = true
	if c.ttl <= c.req.Terms.TTL {
		c.req.Terms.TTL = c.ttl
		return c.claimOf(c.acquireDetached(ctx, c.req))
	}
	c.req.ExtensionConfirms = c.moves
	if c.firstTTL() == c.ttl {
		c.req.FreeTTL = c.ttl
	}
	for backoff := (sched.Backoff{}); ; sched.Sleep(ctx, backoff.Next(0)) {
		g, err := c.acquireDetached(ctx, c.withTimeLeft(c.req))
		if err == nil || errors.Is(err, ErrHeld) {
			c.inDoubt = nil // earlier tokens are being rolled back
		}
		if err != nil || g.Lease.Terms.TTL == c.ttl {
			return c.claimOf(g, err)
		}
		claim, err := c.extendGrant(ctx, g)
		if c.final(ctx, err) || (c.req.NoWait && !c.req.InRetryWindow()) {
			return claim, err
		}
	}
}

// firstTTL returns the TTL with which the claim takes a free key. On a quorum that is never
// longer than the Locker's, or the nodes would need cleanups for as long as the claim lasts.
func (c *claimer) firstTTL() time.Duration {
	if c.moves && c.ttl <= maxOneStepTTL {
		return c.ttl
	}
	return min(c.ttl, c.req.Terms.TTL)
}

// claimOf converts the results of acquireDetached.
func (c *claimer) claimOf(g *lease.Grant, err error) (Claim, error) {
	if err != nil {
		return Claim{}, err
	}
	return Claim{c.req.Terms.Name, g.Lease.Token, g.Deadline(), Fence(g.Fence)}, nil
}

// extendGrant gives a detached grant the claim's TTL, or else rolls it back.
func (c *claimer) extendGrant(ctx context.Context, g *lease.Grant) (claim Claim, err error) {
	c.token, err = g.Lease.Token, ErrUnknown
	defer func() {
		if err != nil { // also after a panic or Goexit in the store
			c.coordinator.RollBackDetached(g.Lease, c.ttl, c.req.Hold.Observer)
		}
	}()
	if quorum, ok := c.store.(capability.VoteAwaiter); ok {
		quorum.AwaitVote(ctx, c.token, time.Until(g.Deadline()))
	}
	c.first, _ = c.claimOf(g, nil)
	return c.try(ctx)
}

// try gets the claim under c.token without waiting for a holder. It repeats an attempt once
// if that got no reply, and then for as long as the retry window lasts. Under a new token,
// the call would take a key that it has left for another holder's.
//
// A quorum can only extend, which cannot succeed again if a node of the vote has crashed. So
// it is retried only in a retry window, and only until the first key expires.
func (c *claimer) try(ctx context.Context) (Claim, error) {
	claim, err := c.attempt(ctx)
	if c.moves && redisstore.MayResend(err) && !c.final(ctx, err) {
		claim, err = c.attempt(ctx)
	}
	for backoff := new(sched.Backoff); (c.moves || c.hasFirstKey()) && c.awaitRetry(ctx, backoff, err); {
		claim, err = c.attempt(ctx)
	}
	return claim, err
}

// attempt acquires the key unless the token has it, and extends it if that is necessary. The
// extension cannot take a free key, so it is harmless if it arrives after a release.
//
// It only proves that the key has the token now. So it counts only while the first key is
// valid, and its fence is not used. Otherwise another holder may have come in between, and
// a snapshot may have brought the token back.
func (c *claimer) attempt(ctx context.Context) (claim Claim, err error) {
	if c.moves && !c.hasFirstKey() {
		if claim, err = c.send(ctx, "", c.firstTTL()); err != nil || c.firstTTL() == c.ttl {
			return claim, err
		}
		c.first, c.inDoubt = claim, errNotExtended // a caller that fails must know of this key
	}
	if c.moves {
		claim, err = c.send(ctx, schema.NoToken, c.ttl)
	} else {
		claim, err = c.renew(ctx, driver.FenceOff)
	}
	switch {
	case err == nil && c.hasFirstKey():
		claim.Fence = c.first.Fence
	case err == nil, errors.Is(err, ErrHeld), errors.Is(err, ErrLost):
		c.first = Claim{}
		return Claim{}, errLostBeforeExtension
	}
	return claim, err
}

func (c *claimer) hasFirstKey() bool { return time.Now().Before(c.first.Deadline) }

// final reports whether a call that may wait has to return err.
func (c *claimer) final(ctx context.Context, err error) bool {
	late := c.req.MaxWait > 0 && !time.Now().Before(c.end)
	return err == nil || coordinator.IsFinal(err) || late || ctx.Err() != nil
}

// awaitRetry reports whether the retry window allows another attempt after err, and
// waits until that is due.
func (c *claimer) awaitRetry(ctx context.Context, backoff *sched.Backoff, err error) bool {
	if !c.req.InRetryWindow() || c.final(ctx, err) || errors.Is(err, ErrHeld) {
		return false
	}
	return sched.Sleep(ctx, c.req.WithinWindow(backoff.Next(0)))
}

// withTimeLeft returns req with what remains of WithMaxWait.
func (c *claimer) withTimeLeft(req coordinator.Request) coordinator.Request {
	if req.MaxWait > 0 {
		req.MaxWait = max(time.Until(c.end), 1)
	}
	return req
}

// withOwnToken tries to claim directly, and otherwise waits and transfers the key.
func (c *claimer) withOwnToken(ctx context.Context) (Claim, error) {
	wait := c.req
	wait.Terms.Fence = driver.FenceOff // the transfer takes the fence
	first, cancel := c.stepContext(ctx)
	defer cancel()
	c.coordinator.ReleaseLingering(first, wait.Key.Lock)
	for backoff := (sched.Backoff{}); ; sched.Sleep(ctx, backoff.Next(0)) {
		sent := time.Now()
		claim, err := c.try(ctx)
		for c.keepsExtending(ctx, err) && sched.Sleep(ctx, backoff.Next(0)) {
			claim, err = c.try(ctx)
		}
		if c.req.NoWait || c.final(ctx, err) {
			return claim, err
		}
		c.first = Claim{} // a key from the wait has another fence
		wait.LastHeld = coordinator.RefusedAt(sent, err)
		// A command in doubt, or another call, may give the key to the caller's token during the
		// wait. StopAt then ends the wait. But if Redis has just refused the token although it is the
		// holder, its claim has been broken, and the caller must wait for that key to expire.
		if wait.StopAt = schema.TokenHash(c.token); wait.StopAt == c.reply.Holder && errors.Is(err, ErrHeld) {
			wait.StopAt = ""
		}
		g, err := c.acquireDetached(ctx, c.withTimeLeft(wait))
		if errors.Is(err, coordinator.ErrStopped) {
			continue
		}
		if err != nil {
			return Claim{}, err
		}
		if claim, err = c.send(ctx, g.Lease.Token, c.ttl); err != nil || c.reply.AlreadyOurs {
			c.coordinator.RollBackDetached(g.Lease, wait.Terms.TTL, wait.Hold.Observer) // it was not transferred
		}
		if c.final(ctx, err) {
			return claim, err
		}
	}
}

// keepsExtending reports whether a call that waits retries its extension instead of joining the
// queue, where it could wait for its own permit. A lack of replicas is left to the wait, whose
// error still names that cause if the caller's deadline interrupts the last command.
func (c *claimer) keepsExtending(ctx context.Context, err error) bool {
	return !c.req.NoWait && c.hasFirstKey() && !c.final(ctx, err) && !errors.Is(err, ErrNotReplicated)
}

// acquireDetached returns a grant that is neither renewed nor released.
func (c *claimer) acquireDetached(ctx context.Context, req coordinator.Request) (*lease.Grant, error) {
	g, err := c.coordinator.Acquire(ctx, &req)
	if err != nil {
		return nil, err
	}
	c.from = originOf(g)
	releaser := c.coordinator.NewReleaser(g)
	return g, releaser.Detach()
}
