package lock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/internal/errwrap"
)

// Once runs fn unless a job with this name has already succeeded in any
// process. While fn runs, other callers wait. If fn fails, the next caller runs
// its own fn. If fn succeeds, Once records that in the lock's key, as a done
// mark that lasts for the duration keep, between 10 ms and ten years.
//
// A nil result from fn counts as a success even if its context has ended. So if an
// interrupted job could return nil, as when it skips the items that fail, have fn
// return the context's error in place of nil. A job that finishes after its context
// has ended is then not marked as done.
//
// Once saves repeated work, but after a fault a job can still run twice. An effect
// that must happen only once, such as a payment that a message asks for, needs its
// ID stored in the same transaction as the effect, in SQL or [in Redis].
//
// Once calls fn at most once and does not retry it. A brief fault can fail all
// waiting callers in turn, so if the job must happen, call Once again after a
// pause. A deployment can replace all of them, so also call it at start-up, for the
// last run that was due. [Scheduled jobs] has a loop that does both.
//
// The result is one of:
//
//   - nil: fn succeeded and the done mark is stored.
//   - [ErrDone]: the job succeeded earlier, and fn did not run. The error also
//     matches ErrHeld, so test for ErrDone first.
//   - [ErrNotMarked]: fn succeeded, but the mark is not confirmed, so the job
//     may run again. Call [Locker.Wait] before the process exits. The error also
//     matches the cause: ErrUnknown, ErrLost or ErrReleased.
//   - An error of [Locker.Do]. If fn itself returns ErrDone or ErrNotMarked, as
//     from a nested Once, the result keeps the text but matches neither.
//
// Choose a TTL of three times the longest outage that the job should survive. Let the
// callers wait for longer than the job plus the TTL, or none is left to take over if
// its process crashes. Keep the mark for longer than any caller can be delayed. If
// the name contains a date, use the date in the schedule's time zone.
//
// The mark keeps the name locked, so give each job its own name: Do would wait
// for the mark to expire. [Locker.Break] removes the mark. A job whose lock is
// lost gets no mark, even if it succeeds, so it runs again. So does a job whose
// process crashes before the mark is stored, or whose mark Redis loses. Make the
// job idempotent where that matters.
//
// Once and TryOnce ignore [WithMinHold].
//
// Fencing does not prevent a second run, which has a new fence. It also leaves a
// counter for each name, so use a Locker without fencing if each run has a new name.
//
// [in Redis]: https://github.com/lock/lock/blob/main/docs/usage.md#data-in-redis
// [Scheduled jobs]: https://github.com/lock/lock/blob/main/docs/usage.md#scheduled-jobs
func (l *Locker) Once(ctx context.Context, name string, keep time.Duration, fn func(ctx context.Context) error) error {
	return l.once(ctx, name, keep, fn, false)
}

// TryOnce is like Once but does not wait. While another caller runs the job,
// the error matches [ErrHeld] and not [ErrDone].
//
// For a scheduled job, set [WithRetryWindow]. TryOnce then writes the longer key
// that the option describes, with keep in place of the minimum hold. If fn fails,
// the name is free at once, so a caller that is still retrying runs the job again.
//
// But if an outage keeps that release from reaching Redis, the longer key stays. The
// other callers then get ErrHeld, and nobody repeats the failed run. For a job that
// must succeed, use [Locker.Once].
func (l *Locker) TryOnce(
	ctx context.Context, name string, keep time.Duration, fn func(ctx context.Context) error,
) error {
	return l.once(ctx, name, keep, fn, true)
}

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
// The mark can be lost if round trips stay over a second, or over half a second with
// the client's ConnMaxLifetime. The result is then ErrNotMarked, and the job runs again.
func (lk *Lock) markDone(ctx context.Context, keep time.Duration) error {
	lk.grant.MarkDone(keep)
	early, overran := lk.grant.Ended() == ErrReleased, lk.grant.Overran()
	cause := errors.Unwrap(lk.Release(ctx))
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
	case !errors.Is(cause, ErrUnknown): // retries go on in the background
		cause = fmt.Errorf("%w: %w", ErrUnknown, cause)
	}
	return &Error{Op: "once", Name: lk.Name(), Err: fmt.Errorf("%w: %w", ErrNotMarked, cause)}
}
