package schema

import (
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/driver"
)

// HeldError is the error of one who has found the lock held, with what is known of the holder.
type HeldError struct {
	driver.Holder
	err error
}

// WithHolder returns err, or a Held if it says that another holds the lock, and the reply tells who.
func WithHolder(err error, r *driver.AcquireReply) error {
	if r.Owner == "" || !errors.Is(err, driver.ErrHeld) {
		return err
	}
	return &HeldError{driver.Holder{Owner: r.Owner, Since: r.Since, Remaining: r.Remaining}, err}
}

// Error says who has held the lock for how long.
func (h *HeldError) Error() string {
	if h.Since.IsZero() {
		return fmt.Sprintf("%v: %s", h.err, h.Owner)
	}
	return fmt.Sprintf("%v: %s, for %v", h.err, h.Owner, max(0, time.Since(h.Since)).Truncate(time.Second))
}

// Unwrap returns the error without the holder.
func (h *HeldError) Unwrap() error { return h.err }

// OnlyOurs keeps an error from outside from telling who holds this lock.
func (h *HeldError) OnlyOurs() {}
