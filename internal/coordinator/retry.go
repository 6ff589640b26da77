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
)

// RetryBudget is how long Release, Extend and RaiseFence retry against a
// failing Redis; at most one more try follows.
const RetryBudget = time.Second

// IsFinal reports whether err must not be retried: it is permanent, or a hook has panicked.
func IsFinal(err error) bool {
	_, panicked := errwrap.Panicked(err)
	return panicked || driver.IsPermanent(err)
}

// Retry repeats step after retryable errors until ctx ends or RetryBudget is
// spent. The budget always allows a second call, because the first may have
// spent it on a dead connection. step receives the number of consecutive calls
// before it that got no reply.
func Retry(ctx context.Context, step func(unanswered int) error) error {
	return retryUntil(ctx, time.Now().Add(RetryBudget), step)
}

// retryUntil is Retry with a budget that is spent at end.
func retryUntil(ctx context.Context, end time.Time, step func(unanswered int) error) error {
	var backoff sched.Backoff
	var unknown, err error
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
		late := again && !time.Now().Before(end)
		if IsFinal(err) || late || !sched.Sleep(ctx, backoff.Next(0)) {
			return errwrap.WithContext(ctx, err)
		}
	}
}
