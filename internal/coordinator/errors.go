package coordinator

import (
	"context"
	"errors"
	"fmt"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/transport"
)

// harmless reports whether a failed try certainly had no effect and its error
// need not be reported.
func harmless(err error) bool {
	_, panicked := transport.Panicked(err)
	return !panicked && !errors.Is(err, driver.ErrUnknown) && !errors.Is(err, driver.ErrHeld)
}

// gracePeriodOf returns the grace period that refused a try, or nil.
func gracePeriodOf(err error) (grace *driver.GracePeriodError) {
	if errors.Is(err, driver.ErrGracePeriod) { // unlike As, this ignores a context's cause
		grace, _ = errors.AsType[*driver.GracePeriodError](err)
	}
	return grace
}

// isFinal reports whether retrying is useless or no longer wanted.
func isFinal(ctx context.Context, err error) bool {
	_, panicked := transport.Panicked(err)
	return panicked || driver.IsPermanent(err) || ctx.Err() != nil
}

// errAbandoned is what other waiters see of a command whose caller has left.
var errAbandoned = fmt.Errorf("%w: an earlier command was abandoned before its reply", driver.ErrUnknown)

// shareableError returns the error that other waiters may see for a try that
// failed with err. They see errors from Redis, but neither the caller's context
// error nor a panic, which reaches only that caller. before is the error of the
// previous try.
func shareableError(ctx context.Context, err, before error) error {
	_, panicked := transport.Panicked(err)
	switch {
	case err == nil || !panicked && !errors.Is(err, ctx.Err()):
		return err
	case errors.Is(err, driver.ErrUnknown):
		return errAbandoned
	default:
		return before
	}
}

// giveUpError returns the error for a caller that makes no further try.
func (a *attempt) giveUpError(ctx context.Context) error {
	if a.lastErr == nil {
		return errwrap.Context(ctx)
	}
	return a.lastErr
}

// explain builds the caller's error from err, the attempt's last error. a is
// nil if nothing was tried.
//
// If a context ended the wait, explain says so. It never exposes the error of
// waiting, the internal context of WithMaxWait. An interrupted command reveals
// nothing about Redis, so the previous error is added, unless that is ErrHeld,
// which may no longer be true.
func (a *attempt) explain(caller, waiting context.Context, err error) error {
	if _, panicked := transport.Panicked(err); panicked {
		return err // the panic propagates to the caller
	}
	if a == nil {
		a = &attempt{}
	}
	if a.inDoubt.Sends > 0 && a.lastUnknown != nil &&
		!errors.Is(err, driver.ErrHeld) && !errors.Is(err, driver.ErrUnknown) {
		err = fmt.Errorf("%w; earlier error: %w", err, a.lastUnknown) // that try may have taken the lock
	}
	if waiting.Err() == nil {
		return err
	}
	if a.dequeued && errors.Is(a.prevErr, driver.ErrHeld) {
		err = fmt.Errorf("%w; %w", driver.ErrHeld, err)
	}
	interrupted := errors.Is(err, waiting.Err())
	switch {
	case caller.Err() != nil:
		err = errwrap.WithContext(caller, err)
	case interrupted && errors.Is(err, driver.ErrUnknown):
		err = fmt.Errorf("%w: no reply within the WithMaxWait limit", driver.ErrUnknown)
	case interrupted:
		err = errors.New("no attempt completed within the WithMaxWait limit")
	}
	if interrupted && a.prevErr != nil && !errors.Is(a.prevErr, driver.ErrHeld) {
		err = fmt.Errorf("%w; earlier error: %w", err, a.prevErr)
	}
	return err
}
