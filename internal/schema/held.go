package schema

import (
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
)

// HeldError adds the holder's details to an error that matches driver.ErrHeld.
type HeldError struct {
	driver.Holder
	err error
}

// WithHolder wraps err in a [HeldError] if it matches driver.ErrHeld and r
// names an owner. Otherwise it returns err.
func WithHolder(err error, r *driver.AcquireReply) error {
	if r.Owner == "" || !errors.Is(err, driver.ErrHeld) {
		return err
	}
	return HeldBy(err, driver.Holder{Owner: r.Owner, Since: r.Since, Remaining: r.Remaining})
}

// HeldBy wraps err, which must match driver.ErrHeld, in a [HeldError].
func HeldBy(err error, holder driver.Holder) error {
	if holder.Remaining < -time.Millisecond { // unlike a PTTL of -1, this means unknown
		holder.Remaining = 0
	}
	return &HeldError{holder, err}
}

// Error includes the owner and how long it has held the lock.
func (h *HeldError) Error() string {
	if h.Since.IsZero() {
		return fmt.Sprintf("%v: %s", h.err, h.Owner)
	}
	return fmt.Sprintf("%v: %s, for %v",
		h.err, h.Owner, max(0, time.Since(h.Since)).Truncate(time.Second))
}

// Unwrap returns the error without the holder.
func (h *HeldError) Unwrap() error { return h.err }

// HideIfExternal implements errwrap.Mark, so that an external error cannot
// supply the holder of this lock.
func (h *HeldError) HideIfExternal() {}

var _ errwrap.Mark = (*HeldError)(nil)
