package lock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/internal/errwrap"
)

// Once runs fn so that it succeeds once in all processes, and remembers that for
// the time keep. Use it for work that a message, a schedule or a request may ask for
// twice. Other callers wait while fn runs. If it fails, the next caller runs its own.
//
// The result is one of:
//
//   - nil: fn succeeded and the done mark is stored.
//   - ErrDone: the job of this name succeeded before, and fn did not run.
//   - ErrNotMarked: fn succeeded, but the mark is not confirmed, so the job may run
//     again. The error also matches the cause: ErrUnknown, ErrLost or ErrReleased.
//   - An error of Do. If fn itself returns ErrDone or ErrNotMarked, as from a nested
//     Once, the result keeps the text but matches neither.
//
// The mark keeps the name locked, so use a name of its own. Break removes it. A job
// also runs again if its process crashes before the mark is stored, or if Redis loses
// the mark: use a fence or an idempotent job where that matters.
func (l *Locker) Once(ctx context.Context, name string, keep time.Duration, fn func(ctx context.Context) error) error {
	return l.once(ctx, name, keep, fn, false)
}

// TryOnce is Once, but does not wait: while another runs its fn, it returns an error that matches ErrHeld and not ErrDone.
func (l *Locker) TryOnce(ctx context.Context, name string, keep time.Duration, fn func(ctx context.Context) error) error {
	return l.once(ctx, name, keep, fn, true)
}

func (l *Locker) once(ctx context.Context, name string, keep time.Duration, fn func(context.Context) error, try bool) (err error) {
	switch {
	case fn == nil:
		return &Error{Op: "once", Name: name, Err: errNoFunction}
	case l.core.places() > 1:
		return &Error{Op: "once", Name: name, Err: errNotExclusive}
	case keep < minTTL || keep > maxTTL:
		return &Error{Op: "once", Name: name, Err: fmt.Errorf("%v is not between %v and %v", keep, minTTL, maxTTL)}
	}
	v := &Locker{core: l.core, opts: l.opts}
	v.opts.once, v.opts.exclusive, v.opts.minHold = true, true, 0
	lk, err := v.take(ctx, name, try, ctx)
	if err != nil {
		return err
	}
	succeeded := false
	defer func() { // also if fn panics or ends the goroutine
		if succeeded {
			err = lk.markDone(ctx, keep)
		} else {
			err = lk.conclude(ctx, errwrap.Hide(err, ErrDone, ErrNotMarked))
		}
	}()
	err = fn(&lk.ctx)
	succeeded = err == nil
	return err
}

// markDone replaces the lock with a done mark, and returns the result of Once.
func (lk *Lock) markDone(ctx context.Context, keep time.Duration) error {
	lk.grant.MarkDone(keep)
	early, wentOn := lk.grant.Ended() == ErrReleased, lk.grant.Overran()
	cause := errors.Unwrap(lk.Release(ctx))
	switch {
	case errors.Is(cause, ErrLost):
	case wentOn:
		cause = fmt.Errorf("%w: %w", ErrReleased, errUnconfirmed)
	case early:
		cause = ErrReleased
	case lk.grant.Marked():
		return nil
	case cause == nil:
		cause = fmt.Errorf("%w: the key is gone", ErrUnknown)
	case !errors.Is(cause, ErrUnknown): // retries go on in the background
		cause = fmt.Errorf("%w: %w", ErrUnknown, cause)
	}
	return &Error{Op: "once", Name: lk.Name(), Err: fmt.Errorf("%w: %w", ErrNotMarked, cause)}
}
