package lock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/sched"
)

// releaseBudget returns the context that bounds a release. detached means that
// ctx had already ended, so the budget has a timeout of its own.
func releaseBudget(
	ctx context.Context, all ...*Lock,
) (budget context.Context, detached bool, cancel context.CancelFunc) {
	detached = ctx.Err() != nil
	// A release cancels the lock's context. If ctx depends on that context, the
	// release must not abort itself.
	mayCancelCtx := func(lk *Lock) bool { return lk.endsGroup || lk.ctx.watched.Load() }
	switch {
	case detached:
		budget, cancel = context.WithTimeout(context.WithoutCancel(ctx), coordinator.RetryBudget)
	// Call Done first: if ctx is the lock's own context, that sets watched.
	case ctx.Done() != nil && slices.ContainsFunc(all, mayCancelCtx):
		budget, cancel = releaseContext(ctx)
	default:
		budget, cancel = ctx, func() {}
	}
	return budget, detached, cancel
}

// selfCancelWindow is the time after the start of a release in which a
// cancellation is attributed to the release itself. See releaseContext.
const selfCancelWindow = 20 * time.Millisecond

// releaseContext returns a context that ends with ctx, unless the release
// itself cancels ctx; the release then gets a second to finish. A release
// cancels the lock's context, and ctx may be that context, derive from it, or
// be canceled by a goroutine that watches it.
func releaseContext(ctx context.Context) (context.Context, context.CancelFunc) {
	began := time.Now()
	parent, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	deadline, hasDeadline := ctx.Deadline()
	var forwarding sync.WaitGroup
	forwarding.Add(1)
	stop := context.AfterFunc(ctx, func() {
		defer forwarding.Done()
		if hasDeadline && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return // budget has the same deadline and reports the right error
		}
		if time.Since(began) < selfCancelWindow {
			sched.Sleep(parent, coordinator.RetryBudget)
		}
		cancel(context.Cause(ctx))
	})
	budget, end := parent, context.CancelFunc(func() {})
	if hasDeadline {
		budget, end = context.WithDeadline(parent, deadline)
	}
	return budget, func() {
		started := !stop()
		end()
		cancel(nil)
		if started {
			forwarding.Wait() // it must not read ctx after the release has returned
		}
	}
}

// despiteCancel is how long after its start releaseDespiteCancel ignores a cancellation. A
// cancelled call must return within a second, which includes the transport's wait for a late
// reply. Counting from the cancellation would need a watcher on the context of every call.
const despiteCancel = 950 * time.Millisecond

// releaseDespiteCancel runs a release that nothing retries in the background, and
// repeats it if the cancellation of ctx interrupts it. It does so even if a command
// was sent, because the reply that nobody reads may be a refusal, such as NOSCRIPT.
//
// Delaying the cancellation instead would exceed the time limit, because only a
// deadline interrupts a command that is reading its reply in the calling goroutine.
func releaseDespiteCancel(ctx context.Context, release func(context.Context) error) error {
	began := time.Now()
	if ctx.Err() != nil {
		return releaseDetached(ctx, began.Add(coordinator.RetryBudget), release)
	}
	err := release(ctx)
	if _, panicked := errwrap.Panicked(err); panicked || ctx.Err() == nil || !errors.Is(err, context.Canceled) {
		return err
	}
	end := began.Add(despiteCancel)
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(end) {
		end = deadline
	}
	if !time.Now().Before(end) {
		return err
	}
	again := releaseDetached(ctx, end, release)
	if _, panicked := errwrap.Panicked(again); again != nil && !panicked && errors.Is(err, ErrUnknown) {
		return err // the first attempt may have freed the lock, or may still do so
	}
	return again
}

// releaseDetached runs release until end, although ctx has ended. A failure reports
// ctx's error, and not our own timeout.
func releaseDetached(ctx context.Context, end time.Time, release func(context.Context) error) error {
	budget, cancel := context.WithDeadline(context.WithoutCancel(ctx), end)
	defer cancel()
	err := release(budget)
	if err == nil || errors.Is(err, ErrLost) {
		return err
	}
	if e, ok := err.(*Error); ok { // which must stay the outermost error
		return &Error{Op: e.Op, Name: e.Name, Err: errwrap.WithContext(ctx, errwrap.Background(e.Err))}
	}
	return errwrap.WithContext(ctx, errwrap.Background(err))
}

// lateRollback is how long a caller waits for a release after its acquisition has
// failed or its context has ended.
const lateRollback = 50 * time.Millisecond

// rollbackBudget returns a context for releasing locks that were never used.
// The release continues in the background, so the caller waits at most maxWait,
// if set, and only briefly if ctx has ended or the acquisition has failed.
func rollbackBudget(
	ctx context.Context, maxWait time.Duration, failed bool,
) (context.Context, context.CancelFunc) {
	switch {
	case failed || ctx.Err() != nil:
		return context.WithTimeout(context.WithoutCancel(ctx), lateRollback)
	case maxWait > 0:
		return context.WithTimeout(ctx, maxWait)
	default:
		return ctx, func() {}
	}
}

// outlastWait returns a context for the commands that release and retry a call's
// other locks while it waits for one. The wait ends at ctx's deadline or after
// maxWait, and the returned context expires lateRollback later. Cancelling the
// context at that time would not do, because only a deadline interrupts a command
// that is reading its reply in the calling goroutine.
func outlastWait(ctx context.Context, maxWait time.Duration) (context.Context, context.CancelFunc) {
	end, limited := ctx.Deadline()
	if maxWait > 0 && (!limited || maxWait < time.Until(end)) {
		end, limited = time.Now().Add(maxWait), true
	}
	if !limited {
		return context.WithCancel(context.WithoutCancel(ctx))
	}
	return context.WithDeadline(context.WithoutCancel(ctx), end.Add(lateRollback))
}
