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

// retryBudget is how long Release, Extend and RaiseFence retry against a
// failing Redis; at most one more try follows. It also bounds a Release whose
// context has already ended.
const retryBudget = time.Second

// DetachedContext returns a context for a release whose own context has already
// ended. It keeps ctx's values and expires after retryBudget.
func DetachedContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), retryBudget)
}

// RollbackContext returns a context for releasing locks that were never used.
// The release continues in the background, so the caller waits at most maxWait,
// if set, and only briefly if ctx has ended or the acquisition has failed.
func RollbackContext(
	ctx context.Context, maxWait time.Duration, failed bool,
) (context.Context, context.CancelFunc) {
	switch {
	case failed || ctx.Err() != nil:
		return context.WithTimeout(context.WithoutCancel(ctx), 50*time.Millisecond)
	case maxWait > 0:
		return context.WithTimeout(ctx, maxWait)
	default:
		return ctx, func() {}
	}
}

// selfCancelWindow is the time after the start of a release in which a
// cancellation is attributed to the release itself. See ReleaseContext.
const selfCancelWindow = 20 * time.Millisecond

// ReleaseContext returns a context that ends with ctx, unless the release
// itself cancels ctx; the release then gets retryBudget to finish. A release
// cancels the lock's context, and ctx may be that context, derive from it, or
// be canceled by a goroutine that watches it.
func ReleaseContext(ctx context.Context) (context.Context, context.CancelFunc) {
	began := time.Now()
	parent, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	deadline, hasDeadline := ctx.Deadline()
	stop := context.AfterFunc(ctx, func() {
		if hasDeadline && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return // budget has the same deadline and reports the right error
		}
		if time.Since(began) < selfCancelWindow {
			sched.Sleep(parent, retryBudget)
		}
		cancel(context.Cause(ctx))
	})
	budget, end := parent, context.CancelFunc(func() {})
	if hasDeadline {
		budget, end = context.WithDeadline(parent, deadline)
	}
	return budget, func() {
		stop()
		end()
		cancel(nil)
	}
}

// Retry repeats step after retryable errors until ctx ends or retryBudget is
// spent. The budget always allows a second call, because the first may have
// spent it on a dead connection. step receives the number of consecutive calls
// before it that got no reply.
func Retry(ctx context.Context, step func(unanswered int) error) error {
	var backoff sched.Backoff
	var unknown, err error
	end := time.Now().Add(retryBudget)
	for again, n := false, 0; ; again = true {
		err = step(n)
		n = driver.Unanswered(n, err)
		if err == nil || errors.Is(err, driver.ErrLost) || errors.Is(err, lease.ErrReleased) {
			return err
		}
		if errors.Is(err, driver.ErrUnknown) {
			unknown = err
		} else if unknown != nil { // this call had no effect, but an earlier one may have
			err = fmt.Errorf("%w; earlier error: %w", err, unknown)
		}
		_, panicked := transport.Panicked(err)
		late := again && !time.Now().Before(end)
		if panicked || driver.IsPermanent(err) || late || !sched.Sleep(ctx, backoff.Next(0)) {
			return errwrap.WithContext(ctx, err)
		}
	}
}
