package coordinator

import (
	"errors"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
)

// replyDue returns how long a healthy server may take to reply.
func replyDue(roundTrip time.Duration) time.Duration {
	const jitter = 250 * time.Millisecond
	return 2*roundTrip + jitter
}

// A LastHeld is when a lock was last known to have a holder. A wait can end
// between two holders, while a command is in flight and nothing is known of the
// lock. The caller has still waited for holders, so its error is ErrHeld. The
// zero value means that no holder is known, or that Redis has failed since.
type LastHeld struct {
	at    time.Time
	until time.Time // when the reply to the next command is overdue
}

// HeldAt returns the LastHeld of a lock that was held at t. roundTrip is zero
// if unknown.
func HeldAt(t time.Time, roundTrip time.Duration) LastHeld {
	return LastHeld{at: t, until: t.Add(replyDue(roundTrip))}
}

// explains reports whether holders account for a wait from began until now.
func (h LastHeld) explains(began time.Time) bool {
	return !h.at.Before(began) && time.Now().Before(h.until)
}

// recordHeld tells the local waiters that the lock was held until now.
func (a *attempt) recordHeld() {
	a.queue.setLastHeld(a.request.Key.Lock, HeldAt(time.Now(), a.errs.roundTrip))
}

// updateLastHeld tells the local waiters what a try has revealed.
func (a *attempt) updateLastHeld(r *result) {
	switch {
	case r.held, r.outcome == outcomeGranted && a.foundHeld:
		a.recordHeld()
	case r.err != nil && !r.cutOff:
		a.queue.setLastHeld(a.request.Key.Lock, LastHeld{})
	}
}

// heldOr returns ErrHeld if the caller's wait has ended between two holders,
// and otherwise err.
func (q *acquisition) heldOr(err error) error {
	if err == nil || q.req.Try || q.waiting.Err() == nil || !q.lastHeld.explains(q.queued) {
		return err
	}
	if _, panicked := errwrap.Panicked(err); panicked || driver.IsPermanent(err) || errors.Is(err, driver.ErrHeld) {
		return err
	}
	return errwrap.WithContext(q.caller, driver.ErrHeld)
}
