package redisstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
)

// MayResend reports whether a call that does not wait should send its command a
// second time, because the first may have met a dead connection.
func MayResend(err error) bool { return errors.Is(err, driver.ErrUnknown) || errwrap.Blocked(err) }

// ResendOnce repeats an idempotent command that got no reply, as after a load
// balancer has closed an idle connection. send returns a driver error.
func ResendOnce(ctx context.Context, send func(unanswered int) error) error {
	err := send(0)
	if _, panicked := errwrap.Panicked(err); panicked || !MayResend(err) || ctx.Err() != nil {
		return err
	}
	again := send(1)
	if again == nil || errors.Is(again, driver.ErrLost) {
		return again
	}
	return fmt.Errorf("%w; earlier error: %w", again, err)
}
