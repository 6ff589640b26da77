package lease

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
)

// ends is what is known of the deletes that were sent for a lease. The lease's mutex guards it.
type ends struct {
	turn      chan struct{} // what deletes take turns by, once some go on in the background; nil before
	counted   time.Duration // the suspensions that were known of when the lease was given up
	unknown   bool          // one has ended without an answer: it may have worked
	confirmed bool          // the store has reported success
	done      bool          // the lease was given up, and the key is gone
	late      bool          // and that was found out only when the lease was over: another may have had the key since
}

// verdict is the rule for what the end of a grant tells, after the answer to a delete. how is what is known so far: ErrReleased,
// or a loss. A key that is gone is a loss. Only ambiguity makes a success of it: another delete may have worked, or the lease has
// run out after it was given up.
func verdict(how, answer error, ambiguous bool) (told error, final bool) {
	gone := errors.Is(answer, driver.ErrLost)
	switch {
	case how != ErrReleased:
		return how, gone || answer == nil
	case answer == nil || gone && ambiguous:
		return nil, true
	case gone:
		return errGone, true
	default:
		return answer, false
	}
}

// ReleaseResult returns what the end of the grant tells, if that is definite: from the answer to a delete, or from the loss.
func (g *Grant) ReleaseResult() (told error, final bool) {
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	switch {
	case g.ended == errGone:
		return errGone, true
	case g.ended == ErrReleased && l.deletes.done:
		return nil, true
	}
	return nil, false
}

// Delete runs one delete, and returns what is told of the end, and whether that is definite. Deletes of the background and those of
// Release take turns, as the answer to one tells what to make of the next. If send panics, the delete counts as one without an
// answer.
func (g *Grant) Delete(ctx context.Context, send func() error) (told error, final bool) {
	if turn := g.Lease.deleteTurn(); turn != nil {
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", driver.ErrUnknown, errwrap.Context(ctx)), false
		}
		if told, final = g.ReleaseResult(); final {
			return told, true
		}
	}
	answer := driver.ErrUnknown
	defer func() { told, final = g.deleted(answer) }()
	answer = send()
	return nil, false // the deferred function says it
}

func (l *Lease) deleteTurn() chan struct{} {
	l.mu.Lock()
	defer l.unlock()
	return l.deletes.turn
}

// deleted accounts for the answer to a delete, and returns the verdict.
func (g *Grant) deleted(answer error) (told error, final bool) {
	gone := errors.Is(answer, driver.ErrLost)
	var suspended time.Duration
	if answer != nil { // else the key was there, so it is of no interest whether the lease has run out
		suspended = SuspendedAtMost()
	}
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	over := answer != nil && time.Until(g.deadline) <= suspended-l.suspended
	if over && g.ended == ErrReleased && suspended-l.deletes.counted > Drift(l.Terms.TTL) {
		l.ended = l.unconfirmedLocked() // maybe before it was given up, during a suspension that End has missed
		g.ended = l.ended
	}
	over = over && gone
	told, final = verdict(g.ended, answer, l.deletes.unknown || over)
	switch {
	case told == errGone:
		g.ended, l.ended = errGone, errGone
	case final:
		l.deletes.done, l.deletes.confirmed = true, answer == nil
		l.deletes.late = over && l.deletes.turn != nil // in the background: nobody was told that it was released
	case errors.Is(answer, driver.ErrUnknown):
		l.deletes.unknown = true
	case l.deletes.unknown && g.ended == ErrReleased: // this one was refused, but an earlier one may have worked
		told = fmt.Errorf("%w: an earlier delete was not answered; now: %w", driver.ErrUnknown, told)
	}
	return told, final
}

// Overran tells whether the holder has given up the lease and gone on beyond its end, before anybody knew that the key was gone:
// then another may have had the lock meanwhile.
func (g *Grant) Overran() bool {
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	if g != l.holder || g.ended != ErrReleased || l.deletes.done && !l.deletes.late {
		return false // as it almost always is: the clock of suspensions costs a system call
	}
	return time.Until(g.deadline) <= SuspendedAtMost()-l.suspended
}

// BeginBackgroundDelete is called before deletes go on in the background. It returns how many commands in a row got no answer.
func (l *Lease) BeginBackgroundDelete() (unanswered int) {
	l.mu.Lock()
	defer l.unlock()
	l.deletes.turn = make(chan struct{}, 1)
	unanswered = l.unanswered
	if l.deletes.unknown {
		unanswered++
	}
	return unanswered
}
