package lock

// This file has the state of a call on a claim, and the commands that several calls share.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
)

// claimer is the state of one call on a claim.
//
// A caller's token may be used again, so a delayed delete could end a
// later claim. The wait queue and the rollbacks rely on such deletes, and so never
// see that token. The caller waits under a random one, and then transfers the key
// as Resume does, with lua/acquire.lua. model/claim.pml shows what fails without
// each rule.
type claimer struct {
	*core
	req        coordinator.Request // for the wait under a random token
	token      string
	ttl        time.Duration
	end        time.Time // if set, commands end by then, or after a second if that is later
	from       Origin
	first      Claim               // what token has acquired for less than ttl, or zero
	reply      driver.AcquireReply // to the last acquire with token
	unanswered int                 // see driver.Unanswered
	inDoubt    error               // of the last command with token whose outcome is unknown
}

// newClaimer validates a call, except for the token.
func (l *Locker) newClaimer(ctx context.Context, name, token string, ttl time.Duration) (*claimer, error) {
	v := Locker{core: l.core, opts: l.opts}
	v.opts.timeToStop = 0 // a claim has no context to cancel
	var req coordinator.Request
	err := v.initRequest(ctx, &req, name)
	if err = cmp.Or(err, checkTTL(ttl)); err != nil {
		return nil, err
	}
	ttl = ttl.Truncate(time.Millisecond)
	switch limit := leaseTTL(ttl, req.Key.Durability); {
	case limit < ttl:
		return nil, fmt.Errorf("a TTL of %v is longer than the grace period of %v", ttl, limit)
	case l.opts.minHold > 0:
		return nil, fmt.Errorf("%w: WithMinHold does not apply to claims", errors.ErrUnsupported)
	case l.opts.grace > 0 && !l.core.moves: // see extend
		return nil, fmt.Errorf("%w: with WithGracePeriod, claims need a Store that implements driver.Mover",
			errors.ErrUnsupported)
	}
	req.Terms.Handoffs = 0
	return &claimer{core: l.core, req: req, token: strings.Clone(token), ttl: ttl, from: Free}, nil
}

// checkOwnToken returns an error unless the store can claim with a caller's token.
func (c *claimer) checkOwnToken() error {
	switch {
	case !c.moves:
		return fmt.Errorf("%w: this Store cannot claim with a caller's token; pass an empty token",
			errors.ErrUnsupported)
	case c.kind == schema.Semaphore && len(c.token) != schema.UUIDLen:
		return fmt.Errorf("%w: a token for a semaphore must be empty or have exactly %d bytes",
			errors.ErrUnsupported, schema.UUIDLen)
	}
	return nil
}

// send makes one attempt with c.token. It takes a free key or, if from
// is set, only one that from holds. If the token has the key, its TTL is raised to ttl.
func (c *claimer) send(ctx context.Context, from string, ttl time.Duration) (Claim, error) {
	step, cancel := c.stepContext(ctx)
	defer cancel()
	terms, sent := &c.req.Terms, lease.Now()
	reply, err := c.store.Acquire(step, driver.AcquireRequest{
		Key: c.req.Key, Token: c.token, From: from, TTL: ttl, Fence: terms.Fence, Owner: terms.Owner,
		Exclusive: c.req.Exclusive, Unanswered: c.unanswered,
		Resent: true, WantHolder: true, Claim: true, Reusable: true,
	})
	c.reply = reply
	c.coordinator.LogOutage(step, &c.req, sent, err)
	if grace, ok := errors.AsType[*GracePeriodError](err); ok && c.req.Hold.Observer != nil {
		c.req.Hold.Observer.GracePeriod(grace.Remaining, err)
	}
	return c.result(sent.OrAt(reply.Sent), ttl, reply.Fence, schema.WithHolder(hideStepTimeout(ctx, step, err), &reply))
}

// renew sends one renewal, which with fencing reserves a new fence.
func (c *claimer) renew(ctx context.Context, fence driver.FenceMode) (claim Claim, err error) {
	r := driver.RenewRequest{
		Key: c.req.Key, Token: c.token, TTL: c.ttl, Owner: c.req.Terms.Owner, Unanswered: c.unanswered,
		Held: func() bool { return false }, // so the store neither restores nor deletes the key
	}
	if fence != driver.FenceOff {
		r.Fence, r.Grants = fence, 1
	}
	step, cancel := c.stepContext(ctx)
	defer cancel()
	sent := lease.Now()
	c.store.Renew(step, []driver.RenewRequest{r}, func(_ int, reply driver.RenewReply, e error) {
		claim, err = c.result(sent.OrAt(reply.Sent), c.ttl, reply.Fence, hideStepTimeout(ctx, step, e))
	})
	return claim, err
}

// stepContext returns the context for one command, including its connection.
func (c *claimer) stepContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.end.IsZero() {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, max(time.Until(c.end), sched.Timeout))
}

// result returns the outcome of a command that was sent to start ttl.
func (c *claimer) result(sent lease.Instant, ttl time.Duration, fence int64, err error) (Claim, error) {
	if c.record(err) != nil {
		return Claim{}, err
	}
	if !c.req.Terms.Usable(sent, ttl, time.Now()) {
		c.inDoubt = fmt.Errorf("%w: the reply came too late for a TTL of %v", ErrUnknown, ttl)
		return Claim{}, c.inDoubt
	}
	return Claim{c.req.Terms.Name, c.token, sent.Time.Add(ttl - lease.Drift(ttl)), Fence(fence)}, nil
}

// record notes the error of a command with the caller's token, and returns it.
func (c *claimer) record(err error) error {
	c.unanswered = driver.Unanswered(c.unanswered, err)
	if errors.Is(err, ErrUnknown) {
		c.inDoubt = err
	}
	return err
}

// explain adds to err that ctx has ended, or that the token may hold the key.
func (c *claimer) explain(ctx context.Context, err error) error {
	if c.inDoubt != nil && !errors.Is(err, ErrUnknown) {
		err = fmt.Errorf("%w; earlier error: %w", err, c.inDoubt)
	}
	return errwrap.WithContext(ctx, err)
}
