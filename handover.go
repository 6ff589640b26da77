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

// Handover gives the lock to whoever calls Locker.Resume with the ticket, here or in another process: a request may take a lock, and a worker go on
// under it. Nobody else gets in between, if that is soon: the ticket is good for the TTL from now on, or for as long as an Extend before has
// asked for, and for one Resume. This Lock is then released, and its Release does nothing.
//
// After an error the lock is held as before, unless the error matches ErrLost or ErrReleased. A ticket is as good as the lock: don't show it.
func (lk *Lock) Handover(ctx context.Context) (ticket string, err error) {
	left := false
	switch final, err := lk.gate.Enter(ctx); {
	case final:
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: cmp.Or(err, ErrReleased)}
	case err != nil:
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: errwrap.Context(ctx)}
	}
	defer func() {
		if left {
			lk.handle.Free()
			lk.handle = nil
		}
		lk.gate.Leave(nil, left)
	}()
	l := lk.grant.Lease
	if _, ok := lk.core.store.(driver.Mover); !ok {
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: errNoMover}
	}
	if err := lk.Extend(ctx, l.Terms.TTL); err != nil {
		return "", err
	}
	if err := lk.ending.Detach(); err != nil {
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: err}
	}
	left = true
	if o := lk.grant.Observer; o != nil {
		o.Ended(lk.ctx.Outer(), nil)
	}
	return l.Token + ":" + lk.Name(), nil
}

// Resume takes over the lock of a ticket: see Lock.Handover. The Lock has a fence above the last. Of several who call it with one ticket one
// gets the lock; the error of the others matches ErrLost, as it does when the ticket has run out. After an error that matches
// ErrUnknown the lock is given up. If the lock was broken meanwhile, Resume frees it
// and the error matches ErrBroken. The Lock has the options of l, not of its last holder.
func (l *Locker) Resume(ctx context.Context, ticket string) (*Lock, error) {
	token, name, ok := strings.Cut(ticket, ":")
	if !ok || token == "" {
		return nil, &Error{Op: "resume", Name: name, Err: errNoTicket}
	}
	if _, ok := l.core.store.(driver.Mover); !ok {
		return nil, &Error{Op: "resume", Name: name, Err: errNoMover}
	}
	if ctx.Err() != nil {
		return nil, &Error{Op: "resume", Name: name, Err: errwrap.Context(ctx)}
	}
	v := &Locker{core: l.core, opts: l.opts}
	v.opts.from, v.opts.maxWait = token, 0 // it does not wait
	lk, err := v.TryAcquire(ctx, name)
	switch {
	case errors.Is(err, ErrHeld):
		err = &Error{Op: "resume", Name: name, Err: l.discard(ctx, name, token)}
	case err != nil && ctx.Err() != nil && !errors.Is(err, ErrUnknown): // the lock may have come too late
		err = &Error{Op: "resume", Name: name, Err: fmt.Errorf("%w: %w", ErrUnknown, err)}
	}
	return lk, err
}

// discard releases the token of a ticket that Redis has refused, and returns why it
// was refused. Only a broken lock still has that token, and nobody else would free it.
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
		return fmt.Errorf("%w: the ticket was used, or has run out", ErrLost)
	default:
		return fmt.Errorf("%w: the ticket is void, and its key may remain: %w", ErrLost, err)
	}
}

// ReleaseTicket gives up the lock of a ticket that nobody will use. The error matches ErrLost if it was used, or has run out.
func (l *Locker) ReleaseTicket(ctx context.Context, ticket string) error {
	lk, err := l.Resume(ctx, ticket)
	if errors.Is(err, ErrBroken) {
		return nil
	}
	if err != nil {
		return err
	}
	return lk.Release(ctx)
}
