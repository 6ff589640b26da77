package lease

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
)

// deleteState records the deletes sent for a lease. Lease.mu guards it.
type deleteState struct {
	serial    chan struct{} // serializes deletes; nil until background deletes begin
	released  time.Time     // when the holder released, or zero
	suspended time.Duration // SuspendedAtLeast when the holder released
	inDoubt   bool          // a delete got no reply and may have succeeded
	confirmed bool          // the store has reported success
	done      bool          // the release is complete; nothing is left to delete
	late      bool          // the key was found gone only when it may have expired
}

// ReleasedAt returns when the last holder released l, or zero if l is held or
// was lost.
func (l *Lease) ReleasedAt() time.Time {
	l.mu.Lock()
	defer l.unlock()
	return l.deletes.released
}

// releaseOutcome returns the result of a release whose delete returned err, and
// whether that is definite. reason is why the grant ended: ErrReleased or a
// loss.
//
// A missing key means that the lock was lost, unless that is ambiguous: an
// earlier delete without a reply may have removed the key, or the key may have
// expired after the holder released. The release then counts as a success.
func releaseOutcome(reason, err error, ambiguous bool) (result error, final bool) {
	gone := errors.Is(err, driver.ErrLost)
	switch {
	case reason != ErrReleased:
		return reason, gone || err == nil
	case err == nil, gone && ambiguous:
		return nil, true
	case gone:
		return errGone, true
	default:
		return err, false
	}
}

// ReleaseResult returns the result of the release and true, if an earlier reply
// or a handover has already decided it.
func (g *Grant) ReleaseResult() (result error, final bool) {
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

// Delete calls send to delete the key once. It returns the result of the
// release and whether that is definite. Foreground and background deletes are
// serialized, because the meaning of a reply depends on the earlier ones. If
// send panics, the delete counts as in doubt.
func (g *Grant) Delete(ctx context.Context, send func() error) (result error, final bool) {
	if sem := g.Lease.deleteSemaphore(); sem != nil {
		select {
		case sem <- struct{}{}:
			defer func() { <-sem }()
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", driver.ErrUnknown, errwrap.Context(ctx)), false
		}
		if result, final = g.ReleaseResult(); final {
			return result, true
		}
	}
	err := driver.ErrUnknown
	defer func() { result, final = g.recordDelete(err) }()
	err = send()
	return nil, false // the deferred function sets the results
}

func (l *Lease) deleteSemaphore() chan struct{} {
	l.mu.Lock()
	defer l.unlock()
	return l.deletes.serial
}

// recordDelete records that a delete returned err and applies releaseOutcome.
func (g *Grant) recordDelete(err error) (result error, final bool) {
	gone := errors.Is(err, driver.ErrLost)
	var suspended time.Duration
	if err != nil { // on success the key still existed, so expiry is irrelevant
		suspended = SuspendedAtMost()
	}
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	expired := err != nil && g.mayHaveExpiredLocked(suspended)
	if expired && g.ended == ErrReleased && suspended-l.deletes.suspended > Drift(l.Terms.TTL) {
		// The lease may have expired before the release, during a suspension
		// that End missed.
		l.ended = l.expiryErrorLocked()
		g.ended = l.ended
	}
	expired = expired && gone
	result, final = releaseOutcome(g.ended, err, l.deletes.inDoubt || expired)
	switch {
	case result == errGone:
		g.ended, l.ended = errGone, errGone
	case final:
		l.deletes.done, l.deletes.confirmed = true, err == nil
		// With background deletes, the holder has continued without a confirmed
		// release. See Overran.
		l.deletes.late = expired && l.deletes.serial != nil
	case errors.Is(err, driver.ErrUnknown):
		l.deletes.inDoubt = true
	case l.deletes.inDoubt && g.ended == ErrReleased:
		// This delete was refused, but an earlier one may have succeeded.
		result = fmt.Errorf("%w: an earlier delete got no reply; latest error: %w",
			driver.ErrUnknown, result)
	}
	return result, final
}

// mayHaveExpiredLocked reports whether the key of an ended grant may have expired.
// suspended is the result of [SuspendedAtMost].
func (g *Grant) mayHaveExpiredLocked(suspended time.Duration) bool {
	l := g.Lease
	return time.Until(l.Terms.earliestExpiry(g.deadline)) <= suspended-l.suspended
}

// Restorable reports whether the key of an ended grant should still be the holder's: it was
// neither found gone nor broken, and cannot have expired yet. That includes the time to
// stop, so that a job that was stopped keeps its minimum hold. See driver.ReleaseRequest.Restore.
func (g *Grant) Restorable() bool {
	l, suspended := g.Lease, SuspendedAtMost()
	l.mu.Lock()
	defer l.unlock()
	return g.ended != errGone && !errors.Is(g.ended, driver.ErrBroken) && !g.mayHaveExpiredLocked(suspended)
}

// Overran reports whether the holder released the grant, but the key may have
// expired before it was known to be gone. If the holder kept working, it
// may have overlapped with another holder.
func (g *Grant) Overran() bool {
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	goneInTime := l.deletes.done && !l.deletes.late
	if g != l.holder || g.ended != ErrReleased || goneInTime {
		return false // the common case needs no system call
	}
	return g.mayHaveExpiredLocked(SuspendedAtMost())
}

// BeginBackgroundDelete must be called before deletes start in the background.
// It returns the number of consecutive commands that got no reply.
func (l *Lease) BeginBackgroundDelete() (unanswered int) {
	l.mu.Lock()
	defer l.unlock()
	l.deletes.serial = make(chan struct{}, 1)
	unanswered = l.unanswered
	if l.deletes.inDoubt {
		unanswered++
	}
	return unanswered
}
