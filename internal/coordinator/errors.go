package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
)

// errAbandoned is what other waiters see of a command whose caller has left.
var errAbandoned = fmt.Errorf("%w: an earlier command was abandoned before its reply", driver.ErrUnknown)

// An errorHistory holds what an attempt's failed tries have revealed.
type errorHistory struct {
	// own is the error for the caller if it gives up now, and shared the one for
	// the other local waiters. They get no error that may concern the caller
	// alone: that of its context, a panic, or a refusal of its options.
	own, shared error

	earlier    error         // shared before the last try
	inDoubt    error         // of the last try that may still have taken the lock
	rolledBack error         // inDoubt of the caller's token with Request.FreeTTL
	roundTrip  time.Duration // of the last try that found the lock held
}

// record adds a failed try. ErrHeld stands unless the try casts doubt on it,
// which one that was cut off before its reply was due does not.
func (h *errorHistory) record(r *result) {
	took := r.received.Sub(r.sent.Time)
	if r.held {
		h.roundTrip = took
	}
	if r.outcome == outcomeLate {
		h.shared = nil // an earlier ErrHeld is no longer true
	}
	_, panicked := errwrap.Panicked(r.err)
	h.own, h.earlier = r.err, h.shared
	private := panicked || r.cutOff || driver.IsPermanent(r.err)
	if r.unknown {
		h.inDoubt = r.err
		if private {
			h.inDoubt = errAbandoned
		}
	}
	inconclusive := r.incidental || (r.cutOff && took < replyDue(h.roundTrip))
	switch {
	case inconclusive && !panicked && errors.Is(h.shared, driver.ErrHeld):
		h.own = h.shared
	case r.unknown:
		h.shared = h.inDoubt
	case r.cutOff && !panicked: // the command was not sent
		h.own = cmp.Or(h.shared, r.err)
	case !private:
		h.shared = r.err
	}
}

// explain returns the error for a caller that gives up.
//
// If a context ended the wait, explain says so. It never exposes the error of
// waiting, the internal context of WithMaxWait. An interrupted command reveals
// nothing about Redis, so the previous error is added, unless that is ErrHeld.
func (h errorHistory) explain(caller, waiting context.Context) error {
	err := cmp.Or(h.own, errwrap.Context(waiting))
	if _, panicked := errwrap.Panicked(err); panicked {
		return err // the panic propagates to the caller
	}
	h.inDoubt = cmp.Or(h.inDoubt, h.rolledBack)
	if h.inDoubt != nil && !errors.Is(err, driver.ErrHeld) && !errors.Is(err, driver.ErrUnknown) {
		err = fmt.Errorf("%w; earlier error: %w", err, h.inDoubt)
	}
	if waiting.Err() == nil {
		return err
	}
	interrupted := errors.Is(err, waiting.Err())
	switch {
	case caller.Err() != nil:
		err = errwrap.WithContext(caller, err)
	case interrupted && errors.Is(err, driver.ErrUnknown):
		err = fmt.Errorf("%w: %w", driver.ErrUnknown, errwrap.Timeoutf("no reply within the WithMaxWait limit"))
	case interrupted:
		err = errwrap.Timeoutf("no attempt completed within the WithMaxWait limit")
	}
	if interrupted && h.earlier != nil && !errors.Is(h.earlier, driver.ErrHeld) {
		err = fmt.Errorf("%w; earlier error: %w", err, h.earlier)
	}
	return err
}
