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
// zero value means that no holder is known.
type LastHeld struct {
	at    time.Time
	until time.Time // when the reply to the next command is overdue; zero if Redis failed instead
}

// HeldAt returns the LastHeld of a lock that was held at t. roundTrip is zero
// if unknown.
func HeldAt(t time.Time, roundTrip time.Duration) LastHeld {
	return LastHeld{at: t, until: t.Add(replyDue(roundTrip))}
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
		a.queue.setLastHeld(a.request.Key.Lock, LastHeld{at: r.received})
	}
}

// waitedForHolders reports whether the lock was held during the call, and Redis
// has neither failed nor fallen silent since.
func (q *acquisition) waitedForHolders() bool {
	last := q.req.LastHeld
	if !q.lastHeld.at.Before(q.queued) && !q.lastHeld.at.Before(last.at) {
		last = q.lastHeld
	}
	return time.Now().Before(last.until)
}

// heldOr returns ErrHeld if the caller's wait has ended between two holders,
// and otherwise err.
func (q *acquisition) heldOr(err error) error {
	if err == nil || q.req.Try || q.waiting.Err() == nil || !q.waitedForHolders() {
		return err
	}
	if _, panicked := errwrap.Panicked(err); panicked || driver.IsPermanent(err) || errors.Is(err, driver.ErrHeld) {
		return err
	}
	return errwrap.WithContext(q.caller, driver.ErrHeld)
}
