package coordinator

import (
	"cmp"
	"errors"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
)

// replyJitter is how much longer than two round trips a healthy server may take
// to reply.
const replyJitter = 250 * time.Millisecond

// A LastHeld is when a lock was last known to have a holder. A wait can end
// between two holders, while a command is in flight and nothing is known of the
// lock. The caller has still waited for holders, so its error is ErrHeld. The
// zero value means that no holder is known.
type LastHeld struct {
	at    time.Time
	until time.Time // when the reply to the next command is overdue; zero if Redis failed instead

	refusal error // see RefusedAt
}

// HeldAt returns the LastHeld of a lock that was held at t. roundTrip is zero
// if unknown.
func HeldAt(t time.Time, roundTrip time.Duration) LastHeld {
	return LastHeld{at: t, until: t.Add(2*roundTrip + replyJitter)}
}

// RefusedAt returns the Request.LastHeld of a caller whose own command has just
// failed with err. A grace period or a lack of replicas counts like a holder.
func RefusedAt(sent time.Time, err error) LastHeld {
	if !isRefusal(err) {
		return LastHeld{}
	}
	last := HeldAt(time.Now(), time.Since(sent))
	if !errors.Is(err, driver.ErrHeld) {
		last.refusal = err
	}
	return last
}

// recordHeld tells the local waiters that the lock was held until now.
func (a *attemptSeries) recordHeld() {
	a.queue.setLastHeld(a.request.Key.Lock, HeldAt(time.Now(), a.errs.roundTrip))
}

// updateLastHeld tells the local waiters what a try has revealed.
func (a *attemptSeries) updateLastHeld(r *result) {
	switch {
	case r.held, r.outcome == outcomeGranted && a.foundHeld:
		a.recordHeld()
	case r.err != nil && !r.interrupted && !r.inconclusive:
		a.queue.setLastHeld(a.request.Key.Lock, LastHeld{at: r.received})
	}
}

// waitedForHolders reports whether the lock was held during the call, and Redis
// has neither failed nor fallen silent since.
func (q *acquisition) waitedForHolders() (LastHeld, bool) {
	last := q.req.LastHeld
	if !q.lastHeld.at.Before(q.queued) && !q.lastHeld.at.Before(last.at) {
		last = q.lastHeld
	}
	return last, time.Now().Before(last.until)
}

// heldOr returns ErrHeld if the caller's wait has ended between two holders,
// and otherwise err.
func (q *acquisition) heldOr(err error) error {
	if err == nil || q.req.Try || q.waiting.Err() == nil {
		return err
	}
	last, waited := q.waitedForHolders()
	_, panicked := errwrap.Panicked(err)
	if !waited || panicked || driver.IsPermanent(err) || errors.Is(err, driver.ErrHeld) {
		return err
	}
	return errwrap.WithContext(q.caller, cmp.Or(last.refusal, driver.ErrHeld))
}
