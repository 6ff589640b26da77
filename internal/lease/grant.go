package lease

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"weak"
)

// A Grant is one caller's hold on a lease. With handoffs, consecutive grants
// share a lease. Grants come from [Lease.First], [Grant.HandOff] and [Grant.Linger].
type Grant struct {
	Lease *Lease
	Fence int64 // zero without fencing

	// Begin sets these fields, and they do not change afterwards.
	Logger   *slog.Logger // nil: slog.Default()
	Observer Observer     // optional

	// Lease.mu guards these fields.
	cancel     context.CancelCauseFunc // cancels the Lock's context; nil before Attach
	cause      error                   // argument for cancel
	handle     weak.Pointer[Handle]    // detects a leaked Lock; zero before Attach and after TakeLeak
	maxHoldEnd time.Time               // renewals do not reach beyond it; zero: no limit
	doneFor    time.Duration           // TTL of the done mark to store; zero: none
	minHoldEnd time.Time               // an earlier release keeps the key until then
	ended      error                   // nil while held; then ErrReleased or the loss
	deadline   time.Time               // the lease's deadline when the grant ended

	canceled atomic.Bool // Lease.unlock has canceled the context

	// See HoldOptions. Only the holder uses these fields.
	inTime bool
	linger time.Duration
}

// HoldOptions are the settings that may differ between grants of one lease.
type HoldOptions struct {
	Max, Min time.Duration // see lock.WithMaxHold and lock.WithMinHold; zero: none
	Linger   time.Duration // see lock.WithLinger
	InTime   bool          // the caller came soon enough after a release to take a lingering lease
	Logger   *slog.Logger
	Observer Observer // optional
}

// Begin applies the holder's options to a new grant.
func (g *Grant) Begin(h HoldOptions) {
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	g.Logger, g.Observer = h.Logger, h.Observer
	g.linger, g.inTime = h.Linger, h.InTime
	if h.Max > 0 || h.Min > 0 {
		g.limitLocked(h, g.beganLocked())
	}
}

// LimitAll applies the limits of h to grants that were acquired together,
// counted from the most recent of them.
func LimitAll(grants []*Grant, h HoldOptions) {
	if h.Max == 0 && h.Min == 0 {
		return
	}
	var began time.Time
	for _, g := range grants {
		g.Lease.mu.Lock()
		if t := g.beganLocked(); t.After(began) {
			began = t
		}
		g.Lease.unlock()
	}
	for _, g := range grants {
		g.Lease.mu.Lock()
		g.limitLocked(h, began)
		g.Lease.unlock()
	}
}

// beganLocked returns the start of a grant that was just obtained. For a free
// lock that is when the command was sent, since the server may have granted it
// then.
func (g *Grant) beganLocked() time.Time {
	if g == &g.Lease.first {
		return g.Lease.streak.began
	}
	return time.Now()
}

// limitLocked sets the hold limits. A free lock lasts for the TTL without any
// renewal, so every other grant may be renewed that far too.
func (g *Grant) limitLocked(h HoldOptions, began time.Time) {
	if h.Max > 0 {
		g.maxHoldEnd = began.Add(max(h.Max, g.Lease.Terms.TTL))
	}
	if h.Min > 0 {
		g.minHoldEnd = time.Now().Add(h.Min)
	}
}

// Attach arranges for cancel(cause) to be called when the grant ends, or at
// once if it has ended. The Lock must keep the returned Handle.
func (g *Grant) Attach(cancel context.CancelCauseFunc, cause error) *Handle {
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	h := handles.Get().(*Handle)
	g.handle, g.cancel, g.cause = h.self, cancel, cause
	if g.ended != nil {
		l.toCancel = g
	}
	return h
}

// A Handle detects a leaked Lock: the Lock has the only strong pointer to it,
// and the grant a weak one.
type Handle struct{ self weak.Pointer[Handle] }

// handles pools Handles, because weak pointers are expensive to create.
var handles = sync.Pool{New: func() any {
	h := new(Handle)
	h.self = weak.Make(h)
	return h
}}

// Free recycles the Handle. Call it once the release has a definite outcome.
func (h *Handle) Free() { handles.Put(h) }

// TakeLeak reports, at most once, that the holder's Lock has been garbage collected, so
// that nobody can release the lease.
func (l *Lease) TakeLeak() bool {
	l.mu.Lock()
	defer l.unlock()
	var none weak.Pointer[Handle]
	if l.ended != nil || l.holder.handle == none || l.holder.handle.Value() != nil {
		return false
	}
	l.holder.handle = none
	return true
}

// Check returns nil while the grant is held, and otherwise why it ended. It
// reads the clock instead of relying on the alarm, so it is correct as soon as
// a stopped process resumes.
func (g *Grant) Check() error {
	suspended := SuspendedAtMost()
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	g.Lease.checkLocked(suspended)
	return g.ended
}

// ValidUntil ends the lease if its deadline has passed. It then reports whether the grant is still held,
// and if so, a value of [Uptime] before which the lease does not expire.
// suspended is the result of [SuspendedAtLeast].
func (g *Grant) ValidUntil(suspended time.Duration) (until time.Duration, held bool) {
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	l.checkLocked(suspended)
	// Uptime includes suspended time, so the deadline needs the total from when it was set, l.suspended.
	// The caller's lower bound can be less than that, and Uptime may then be behind by as much. With the
	// smaller of the two, the lease still expires no later than its deadline on the monotonic clock.
	return l.deadline.Sub(origin) + min(l.suspended, suspended), g.ended == nil
}

// AllHeld reports whether all grants are held. It reads the suspended time once
// and, like [Grant.End], may miss a suspension that has only just ended.
func AllHeld(grants []*Grant) bool {
	suspended := SuspendedAtLeast()
	for _, g := range grants {
		g.Lease.Check(suspended)
		if g.Ended() != nil {
			return false
		}
	}
	return true
}

// MarkDone makes the release store a done mark that lasts for d. It does
// nothing if the grant has ended.
func (g *Grant) MarkDone(d time.Duration) {
	suspended := SuspendedAtMost()
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	g.Lease.checkLocked(suspended)
	if g.ended == nil {
		g.doneFor = d
	}
}

// MarkDue returns until when an ended grant's key is sure to be there for its done mark.
// It is zero if the release stores none.
func (g *Grant) MarkDue() time.Time {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	if g.doneFor == 0 {
		return time.Time{}
	}
	return g.Lease.Terms.earliestExpiry(g.deadline)
}

// Marked reports whether the store has confirmed the done mark.
func (g *Grant) Marked() bool {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	return g.doneFor > 0 && g.Lease.deletes.confirmed
}

// SetMinHold replaces the minimum hold with one of d from now. Zero means none.
func (g *Grant) SetMinHold(d time.Duration) {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	if g.ended != ErrReleased { // the retries of a release must do the same as its first attempt
		g.minHoldEnd = time.Time{}
		g.limitLocked(HoldOptions{Min: d}, time.Now())
	}
}

// Keep returns for how long a release leaves the key, or zero, and whether that
// is for WithMinHold rather than a done mark.
func (g *Grant) Keep() (d time.Duration, minHold bool) {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	if g.minHoldEnd.IsZero() || g.doneFor > 0 {
		return g.doneFor, false
	}
	return max(0, time.Until(g.minHoldEnd)), true
}

// Ended is like Check, but does not read the clock. ErrReleased can still turn
// into a loss when the reply to the delete arrives.
func (g *Grant) Ended() error {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	return g.ended
}

// Deadline returns the lease's deadline, or the one that it had when the grant
// ended.
func (g *Grant) Deadline() time.Time {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	if g.ended != nil {
		return g.deadline
	}
	return g.Lease.deadline
}

// End ends the lease on behalf of its holder. It reports whether this call
// ended the grant, and why the grant ended. To save a system call it may miss a
// suspension that has only just ended; recordDelete detects that case.
func (g *Grant) End() (first bool, reason error) {
	suspended := SuspendedAtLeast()
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	g.Lease.checkLocked(suspended)
	if first = g.ended == nil; first {
		g.Lease.deletes.suspended = suspended
		g.Lease.deletes.released = time.Now()
		g.Lease.endLocked(ErrReleased)
	}
	return first, g.ended
}

// HandedOver records that the key of this ended grant belongs to the recipient
// of a handover and must not be deleted.
func (g *Grant) HandedOver() {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	g.Lease.deletes.done = true
}

func (g *Grant) endLocked(reason error) { g.ended, g.deadline = reason, g.Lease.deadline }

// Usable reports whether the grant is held with over a quarter of its TTL left.
func (g *Grant) Usable() bool {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	g.Lease.checkMonotonicLocked() // the handoff has just checked for suspension
	return g.ended == nil && time.Until(g.Lease.deadline) > g.Lease.Terms.TTL/4
}

// Extend records that a command is about to extend the key to ttl. This
// disables handoffs, because a crash of the next holder would block others for
// that long. If the grant has ended, Extend returns the reason.
func (g *Grant) Extend(ttl time.Duration) error {
	l, suspended := g.Lease, SuspendedAtMost()
	l.mu.Lock()
	defer l.unlock()
	l.checkLocked(suspended)
	if g.ended == nil {
		l.extended = true
		l.raiseLatestExpiryLocked(time.Now(), ttl)
	}
	return g.ended
}
