package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/errwrap"
)

// Handover returns a ticket with which [Locker.Resume] takes over the lock, in
// this or another process, without the lock becoming free in between. The
// ticket is valid for one Resume within the TTL, or longer after [Lock.Extend].
// Anyone who has it can take the lock, so keep it secret. Both Lockers must have
// the same [WithPrefix] and [WithKey].
//
// Prefer a handover to a [Claim] if one recipient continues the work for an unknown
// time: its lock is renewed, and its context reports a loss. Prefer a claim if
// several requests share the lock, or if no process works in between.
//
// After a successful Handover, lk counts as released and its Release does
// nothing. After an error the lock is still held, unless the error matches
// [ErrLost] or [ErrReleased].
//
// Handover also succeeds during a grace period, although Resume then refuses the
// ticket. Release the lock instead if the recipient can simply acquire it.
//
// Inside [Locker.Do], get the Lock with [FromContext]. Handover cancels the
// function's context, so send the ticket after Do has returned. Do does not
// report the handover as a loss. If you cannot deliver the ticket, call
// [Locker.ReleaseTicket].
func (lk *Lock) Handover(ctx context.Context) (ticket string, err error) {
	handedOver := false
	switch final, err := lk.gate.enter(ctx); {
	case final:
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: cmp.Or(err, ErrReleased)}
	case err != nil:
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: errwrap.Context(ctx)}
	}
	defer func() {
		if handedOver {
			lk.handle.Free()
			lk.handle = nil
		}
		lk.gate.leave(nil, handedOver)
	}()
	l := lk.grant.Lease
	if !lk.core.moves {
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: errNoMover}
	}
	if err := lk.extend(ctx, l.Terms.TTL, 0); err != nil { // a ticket has no work to stop
		return "", opError("extend", lk.Name(), err)
	}
	if err := lk.releaser.Detach(); err != nil {
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: err}
	}
	handedOver = true
	if o := lk.grant.Observer; o != nil {
		o.Ended(lk.ctx.outer, nil)
	}
	return l.Token + ":" + lk.Name(), nil
}

// Resume takes over a lock with a ticket from [Lock.Handover]. The new Lock has
// the options of l and, with fencing, a higher fence.
//
// The error matches [ErrLost] if the ticket has expired or was already used, as
// when a queue delivers a job twice. That does not tell you whether the work was
// done. To run the job anyway, acquire the lock, and then check whether the work
// is still needed.
//
// If someone has called [Locker.Break] since the handover, Resume frees the lock
// and the error matches [ErrBroken]. After an error that matches [ErrUnknown]
// or [ErrNotReplicated], treat the lock as given up.
//
// During a grace period, Resume fails with [ErrGracePeriod], because Redis may
// have forgotten that the ticket was used. A ticket from before the period
// expires by the end of the period. The default pause after a restart does not
// refuse a ticket.
func (l *Locker) Resume(ctx context.Context, ticket string) (*Lock, error) {
	token, name, ok := strings.Cut(strings.Clone(ticket), ":")
	if !ok || token == "" {
		return nil, &Error{Op: "resume", Name: name, Err: errNoTicket}
	}
	if !l.core.moves {
		return nil, &Error{Op: "resume", Name: name, Err: cmp.Or(l.core.unusable, errNoMover)}
	}
	if ctx.Err() != nil {
		return nil, &Error{Op: "resume", Name: name, Err: errwrap.Context(ctx)}
	}
	v := &Locker{core: l.core, opts: l.opts}
	v.opts.resumeToken, v.opts.maxWait, v.opts.retryWindow = token, 0, 0 // Resume never waits
	lk, err := v.TryAcquire(ctx, name)
	switch {
	case errors.Is(err, ErrHeld):
		err = &Error{Op: "resume", Name: name, Err: l.discard(ctx, name, token)}
	// The takeover may have succeeded after ctx ended.
	case err != nil && ctx.Err() != nil && !errors.Is(err, ErrUnknown):
		err = &Error{Op: "resume", Name: name, Err: fmt.Errorf("%w: %w", ErrUnknown, err)}
	}
	return lk, err
}

// discard releases the token of a ticket that Redis has refused, and returns
// the reason for the refusal. Only a broken lock still has that token, and no
// one else would free it.
func (l *Locker) discard(ctx context.Context, name, token string) error {
	r := driver.ReleaseRequest{Key: l.key(name), Token: token, TTL: l.opts.ttl}
	err := coordinator.Retry(ctx, func(unanswered int) error {
		r.Unanswered = unanswered
		_, err := l.core.store.Release(ctx, r)
		return err
	})
	repanic(err)
	switch {
	case err == nil:
		return ErrBroken
	case errors.Is(err, ErrLost):
		return fmt.Errorf("%w: the ticket was already used or has expired", ErrLost)
	default:
		return fmt.Errorf("%w: the ticket is no longer valid, but its key may remain: %w", ErrLost, err)
	}
}

// ReleaseTicket releases the lock of a ticket that nobody will resume, for
// example because the ticket could not be delivered. Otherwise the name stays
// locked until the ticket expires. The error matches [ErrLost] if the ticket
// has expired or was already used.
//
// If ctx has already ended, or is cancelled during the call, ReleaseTicket still
// tries for about a second in all. But a deadline that passes during the call stops it.
// After [ErrUnknown], the lock may stay held until it expires, even if a further call
// returns ErrLost.
func (l *Locker) ReleaseTicket(ctx context.Context, ticket string) error {
	v := l.With(WithLinger(0), WithTimeToStop(0))
	v.opts.fence = driver.FenceOff // during a slot migration, the counter may be on another node
	return releaseDespiteCancel(ctx, func(ctx, _ context.Context) error {
		lk, err := v.Resume(ctx, ticket)
		if errors.Is(err, ErrBroken) {
			return nil
		}
		if err != nil {
			return err
		}
		return lk.Release(ctx)
	})
}
