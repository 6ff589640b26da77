package lock

// This file has the contexts for releases, done marks and rollbacks, which can outlast the caller's.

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

// releaseDespiteCancel runs a release that nothing retries in the background, and delays
// a cancellation of ctx. Repeating an interrupted release instead could end a newer claim
// with the same token. release gets its budget with that delay, and without it. A failure
// reports ctx's error, and not our own timeout.
func releaseDespiteCancel(ctx context.Context, release func(budget, undelayed context.Context) error) error {
	undelayed, detached, cancel := releaseBudget(ctx)
	defer cancel()
	budget := undelayed
	if !detached && ctx.Done() != nil {
		delayed := delayCancel(ctx, despiteCancel)
		defer delayed.stop()
		budget = delayed
	}
	err := release(budget, undelayed)
	if err != nil && sched.Expired(ctx) {
		sched.Sleep(ctx, lateRollback) // the budget's timer can fire before ctx has its cause
	}
	if err == nil || errors.Is(err, ErrLost) || ctx.Err() == nil {
		return err
	}
	if e, ok := err.(*Error); ok { // which must stay the outermost error
		return &Error{Op: e.Op, Name: e.Name, Err: errwrap.InPlaceOfOwn(ctx, e.Err)}
	}
	return errwrap.InPlaceOfOwn(ctx, err)
}

// delayedCancel has the values and the deadline of the caller's context, but passes its
// cancellation on only at end.
type delayedCancel struct {
	context.Context
	callerDone <-chan struct{} // the caller's context must not be read after the call
	end        time.Time
	timer      *time.Timer
	cancel     context.CancelFunc
}

func delayCancel(ctx context.Context, delay time.Duration) *delayedCancel {
	d := &delayedCancel{callerDone: ctx.Done(), end: time.Now().Add(delay)}
	if deadline, ok := ctx.Deadline(); ok {
		d.Context, d.cancel = context.WithDeadline(context.WithoutCancel(ctx), deadline)
	} else {
		d.Context, d.cancel = context.WithCancel(context.WithoutCancel(ctx))
	}
	d.timer = time.AfterFunc(delay, func() {
		select {
		case <-d.callerDone:
			d.cancel()
		case <-d.Done():
		}
	})
	return d
}

func (d *delayedCancel) stop() {
	d.timer.Stop()
	d.cancel()
}

// Deadline becomes end once the caller has cancelled. That breaks the contract of
// context.Context, under which successive calls return the same result. But only a
// deadline interrupts a later command that reads its reply in the calling goroutine.
func (d *delayedCancel) Deadline() (time.Time, bool) {
	deadline, ok := d.Context.Deadline()
	select {
	case <-d.callerDone:
		if !ok || deadline.After(d.end) {
			return d.end, true
		}
	default:
	}
	return deadline, ok
}

// markBudget returns a context for storing a done mark. It ends with ctx, but not in its first
// second, or a job that succeeds just as ctx ends would run again although Redis is healthy.
func markBudget(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < coordinator.RetryBudget {
		return context.WithTimeout(context.WithoutCancel(ctx), coordinator.RetryBudget)
	}
	delayed := delayCancel(ctx, coordinator.RetryBudget)
	return delayed, delayed.stop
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
