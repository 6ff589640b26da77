package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/transport"
)

// RetryBudget is the time that Release, Extend and RaiseFence give to a Redis that fails, before they try once more at most. It is also
// all that a Release takes whose context has ended before.
const RetryBudget = time.Second

// DetachedContext returns a context for a release whose own has ended before.
func DetachedContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), RetryBudget)
}

// RollbackContext returns a context for the release of a lock that nobody has used. The caller does not wait long for that, as it goes on in the
// background: no longer than maxWait, if that is set, and hardly at all if ctx has ended, or the caller has waited for long enough.
func RollbackContext(ctx context.Context, maxWait time.Duration, enough bool) (context.Context, context.CancelFunc) {
	switch {
	case enough || ctx.Err() != nil:
		return context.WithTimeout(context.WithoutCancel(ctx), 50*time.Millisecond)
	case maxWait > 0:
		return context.WithTimeout(ctx, maxWait)
	default:
		return ctx, func() {}
	}
}

// linked: if ctx ends this soon after a release begins, the release is taken to be the reason. See Unlink.
const linked = 20 * time.Millisecond

// ReleaseContext returns a context that ends with ctx, unless the release that now begins is what ends ctx. A release ends the lock's
// context, and ctx may be that, derived from that, or cancelled by somebody who waits for that. Then the release has a Budget.
func ReleaseContext(ctx context.Context) (context.Context, context.CancelFunc) {
	began := time.Now()
	parent, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	deadline, ends := ctx.Deadline()
	stop := context.AfterFunc(ctx, func() {
		if ends && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return // the budget ends then by itself, and its error is the right one
		}
		if time.Since(began) < linked {
			sched.Sleep(parent, RetryBudget)
		}
		cancel(context.Cause(ctx))
	})
	budget, end := parent, context.CancelFunc(func() {})
	if ends {
		budget, end = context.WithDeadline(parent, deadline)
	}
	return budget, func() {
		stop()
		end()
		cancel(nil)
	}
}

// Retry repeats step while it fails for a reason that may pass, until ctx or the Budget ends, but at least once: the first may have
// spent the Budget on a connection that is dead. Each step is told how many before it in a row got no answer.
func Retry(ctx context.Context, step func(unanswered int) error) error {
	var pause sched.Backoff
	var unknown, err error
	end := time.Now().Add(RetryBudget)
	for again, n := false, 0; ; again = true {
		err = step(n)
		n = driver.Unanswered(n, err)
		if err == nil || errors.Is(err, driver.ErrLost) || errors.Is(err, lease.ErrReleased) {
			return err
		}
		if errors.Is(err, driver.ErrUnknown) {
			unknown = err
		} else if unknown != nil { // this one had no effect, but an earlier one may have
			err = fmt.Errorf("%w; before: %w", err, unknown)
		}
		_, panicked := transport.Panicked(err)
		late := again && !time.Now().Before(end)
		if panicked || driver.IsPermanent(err) || late || !sched.Sleep(ctx, pause.Next(0)) {
			return errwrap.WithContext(ctx, err)
		}
	}
}
