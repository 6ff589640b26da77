package lock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/internal/errwrap"
)

// Once runs fn unless a job with this name has already succeeded in any process. While fn
// runs, other callers wait, as in [Locker.Do]. If it fails, the next caller runs its own fn.
// A success leaves a done mark that lasts for keep, between 10 ms and ten years. Once returns:
//
//   - nil: fn succeeded and the mark is stored.
//   - [ErrDone]: the job succeeded earlier. Test for it before ErrHeld, which it also matches.
//   - [ErrNotMarked]: fn succeeded, but the mark is not confirmed. Test for it before ErrLost,
//     which it can also match.
//   - An error of Do.
//
// A nil result from fn counts as a success even if its context has ended. So an
// interrupted job must return an error, such as its context's.
//
// After a crash, a lost lock or a lost mark, the job can run twice, even with fencing.
// Make it idempotent, for example by committing its ID and effect in one database
// transaction.
//
// The mark keeps the name locked, so give each run its own name, which its callers share.
// Runs with different names can overlap. Keep the mark for longer than the time between
// runs and any caller's delay. If a run must happen, repeat the call as [this loop] does.
//
// [this loop]: https://github.com/lock/lock/blob/main/docs/jobs.md#if-every-run-must-succeed
func (l *Locker) Once(ctx context.Context, name string, keep time.Duration, fn func(ctx context.Context) error) error {
	return l.once(ctx, name, keep, fn, false)
}

// TryOnce is like Once but does not wait. While another caller runs the job, the error
// matches [ErrHeld] and not [ErrDone].
//
// For a scheduled job, set [WithRetryWindow], and make keep more than twice as long as
// the window. TryOnce then writes the longer key that the option describes. If fn fails,
// the name is free at once, so a caller that is still retrying runs the job again.
//
// But if an outage keeps that release from reaching Redis, the longer key stays. The
// other callers then get ErrHeld, and nobody repeats the failed run. For a job that must
// succeed, use [Locker.Once].
func (l *Locker) TryOnce(
	ctx context.Context, name string, keep time.Duration, fn func(ctx context.Context) error,
) error {
	return l.once(ctx, name, keep, fn, true)
}

// once implements Once or, if noWait is set, TryOnce. It calls fn at most once. A brief fault
// can fail all waiting callers in turn, and a deployment can replace all of them, so waiting
// alone does not ensure a run. Break removes a done mark.
//
// If fn returns ErrDone or ErrNotMarked, as from a nested Once, the result keeps the text
// but matches neither, or the caller would take this job for a success.
func (l *Locker) once(
	ctx context.Context, name string, keep time.Duration, fn func(context.Context) error, noWait bool,
) (err error) {
	switch {
	case fn == nil:
		return opError("once", name, errNoFunction)
	case l.core.permits > 1:
		return opError("once", name, l.core.checkSharing(&options{exclusive: true}))
	case keep < minTTL || keep > maxTTL:
		return opError("once", name, fmt.Errorf(
			"the time to keep the done mark, %v, is not between %v and %v", keep, minTTL, maxTTL))
	}
	v := &Locker{core: l.core, opts: l.opts}
	v.opts.doneFor, v.opts.exclusive, v.opts.minHold = keep, true, 0
	lk, err := v.acquire(ctx, name, noWait, ctx)
	if err != nil {
		return err
	}
	succeeded := false
	defer func() { // also on panic or Goexit
		if succeeded {
			err = lk.markDone(ctx, keep)
		} else {
			err = lk.finishDo(ctx, errwrap.Hide(err, ErrDone, ErrNotMarked))
		}
	}()
	err = fn(&lk.ctx)
	succeeded = err == nil
	return err
}

// markDone replaces the lock with a done mark, and returns the result of Once.
//
// A job whose lock is lost gets no mark, even if it has succeeded. If the key is gone, the job
// may have been broken, or Redis may have lost its result too. If the job returns in its time to
// stop, it may have been interrupted, and repeating it does less harm than dropping the rest of it.
//
// The mark can also be lost if round trips stay over a second, or over half a second with the
// client's ConnMaxLifetime. The result is then ErrNotMarked, and the job runs again.
func (lk *Lock) markDone(ctx context.Context, keep time.Duration) error {
	lk.grant.MarkDone(keep)
	early, overran := lk.grant.Ended() == ErrReleased, lk.grant.Overran()
	budget, cancel := markBudget(ctx)
	defer cancel()
	cause := errors.Unwrap(lk.Release(budget))
	if cause != nil && !errors.Is(cause, ErrLost) && ctx.Err() != nil {
		cause = errwrap.InPlaceOfOwn(ctx, cause)
	}
	switch {
	case errors.Is(cause, ErrLost):
	case overran:
		cause = fmt.Errorf("%w: %w", ErrReleased, errUnconfirmed)
	case early:
		cause = ErrReleased
	case lk.grant.Marked():
		return nil
	case cause == nil:
		cause = fmt.Errorf("%w: the key is gone", ErrUnknown)
	case !errors.Is(cause, ErrUnknown): // retries may go on in the background
		cause = fmt.Errorf("%w: %w", ErrUnknown, cause)
	}
	return &Error{Op: "once", Name: lk.Name(), Err: fmt.Errorf("%w: %w", ErrNotMarked, cause)}
}
