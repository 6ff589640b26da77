package lease

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"weak"
)

// Grant is one caller's turn under a lease. Several in a row may share one.
type Grant struct {
	Lease *Lease
	Fence int64 // zero without fencing

	// These are set by Begin, and don't change after that.
	Logger   *slog.Logger // nil: slog.Default()
	Observer Observer     // belongs to package lock: it tells an observer what becomes of the grant; nil: there is none

	// These are guarded by the lease's mutex.
	cancel   context.CancelCauseFunc // ends the Lock's context; nil while there is no Lock yet
	cause    error                   // what it ends with
	handle   weak.Pointer[Handle]    // what the Lock holds on to
	until    time.Time               // no renewal carries the lease beyond it; zero: no limit
	doneFor  time.Duration           // the release stores a done mark for this long; zero: none
	keep     time.Time               // a release before it leaves the key until then; zero: none does
	ended    error                   // nil while held; then ErrReleased, or how the lease was lost
	deadline time.Time               // the lease's when the grant ended

	told atomic.Bool // the context has ended
}

// HoldOptions is what a caller asks for.
type HoldOptions struct {
	Max, Min time.Duration // see lock.WithMaxHold and lock.WithMinHold; zero: none
	Logger   *slog.Logger
	Observer Observer // see Grant
}

// Begin tells the grant what its caller asks for.
func (g *Grant) Begin(h HoldOptions) {
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	g.Logger, g.Observer = h.Logger, h.Observer
	if h.Max > 0 || h.Min > 0 {
		g.limitLocked(h, g.beganLocked())
	}
}

// LimitAll applies the limits of h to grants that were acquired together, counted
// from the last of them.
func LimitAll(grants []*Grant, h HoldOptions) {
	if h.Max == 0 && h.Min == 0 {
		return
	}
	last := grants[len(grants)-1]
	last.Lease.mu.Lock()
	began := last.beganLocked()
	last.Lease.unlock()
	for _, g := range grants {
		g.Lease.mu.Lock()
		g.limitLocked(h, began)
		g.Lease.unlock()
	}
}

// beganLocked returns the start of a grant that was just obtained. For a free lock
// that is when the command was sent, since the server may have granted it then.
func (g *Grant) beganLocked() time.Time {
	if g == &g.Lease.first {
		return g.Lease.row.began
	}
	return time.Now()
}

// limitLocked sets the hold limits. A free lock lasts for the TTL without any
// renewal, so every other grant may be renewed that far too.
func (g *Grant) limitLocked(h HoldOptions, began time.Time) {
	if h.Max > 0 {
		g.until = began.Add(max(h.Max, g.Lease.Terms.TTL))
	}
	if h.Min > 0 {
		g.keep = time.Now().Add(h.Min)
	}
}

// Attach makes cancel end the Lock's context with cause when the grant ends: at once, if it has ended already. The Lock has to
// hold on to the Handle; when that is collected, nobody can release the lease any more, and it is no longer renewed.
func (g *Grant) Attach(cancel context.CancelCauseFunc, cause error) *Handle {
	l := g.Lease
	l.mu.Lock()
	defer l.unlock()
	h := handles.Get().(*Handle)
	g.handle, g.cancel, g.cause = h.self, cancel, cause
	if g.ended != nil {
		l.over = g
	}
	return h
}

// Handle is what a Lock holds on to for as long as it can be reached; its lease has only a weak pointer to it.
type Handle struct{ self weak.Pointer[Handle] }

// handles are used again, as weak pointers are dear to make.
var handles = sync.Pool{New: func() any {
	h := new(Handle)
	h.self = weak.Make(h)
	return h
}}

// Free gives the Handle back, once the outcome of the release is definite.
func (h *Handle) Free() { handles.Put(h) }

// Check returns nil while the grant is held, else how it has ended. It looks at the clock rather than wait for the alarm, so it
// is right at once when a process was stopped and goes on.
func (g *Grant) Check() error {
	suspended := SuspendedAtMost()
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	g.Lease.checkLocked(suspended)
	return g.ended
}

// AllHeld tells whether all grants are held. It looks at the clock once, and may miss a suspension that has ended just now: see End.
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

// MarkDone makes the release store a done mark that lasts for d. It does nothing
// if the grant has ended.
func (g *Grant) MarkDone(d time.Duration) {
	suspended := SuspendedAtMost()
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	g.Lease.checkLocked(suspended)
	if g.ended == nil {
		g.doneFor = d
	}
}

// Marked reports whether the store has confirmed the done mark.
func (g *Grant) Marked() bool {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	return g.doneFor > 0 && g.Lease.deletes.confirmed
}

// Keep returns for how long a release leaves the key, or zero, and whether that
// is for WithMinHold rather than a done mark.
func (g *Grant) Keep() (d time.Duration, minHold bool) {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	if g.keep.IsZero() {
		return g.doneFor, false
	}
	return max(0, time.Until(g.keep)), true
}

// Ended returns how the grant has ended, as far as is known by now; nil while it is held. Only the answer to the delete tells
// whether a lock that was released had been lost before.
func (g *Grant) Ended() error {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	return g.ended
}

// Deadline returns the lease's deadline, or the one that it had when the grant ended.
func (g *Grant) Deadline() time.Time {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	if g.ended != nil {
		return g.deadline
	}
	return g.Lease.deadline
}

// End ends the lease from the side of its holder, if that is the first to end it, and returns how the grant has ended. It may miss a
// suspension that has ended just now, as AtMost costs a system call: then the answer to the delete tells that the lease was over.
func (g *Grant) End() (first bool, how error) {
	suspended := SuspendedAtLeast()
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	g.Lease.checkLocked(suspended)
	if first = g.ended == nil; first {
		g.Lease.deletes.counted = suspended
		g.Lease.endLocked(ErrReleased)
	}
	return first, g.ended
}

// HandedOver accounts for a lease that has ended and whose key is another's from now on: nothing is to be deleted.
func (g *Grant) HandedOver() {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	g.Lease.deletes.done = true
}

func (g *Grant) endLocked(how error) { g.ended, g.deadline = how, g.Lease.deadline }

// Usable tells whether the grant is held, and enough of the lease is left to begin something: more than a quarter.
func (g *Grant) Usable() bool {
	g.Lease.mu.Lock()
	defer g.Lease.unlock()
	g.Lease.checkAnsweredLocked() // who has handed it on has just counted suspensions
	return g.ended == nil && time.Until(g.Lease.deadline) > g.Lease.lasts/4
}

// Extend accounts for a command that is to make the key last for ttl. From then on the lease is not handed on: the next holder's
// crash would block others for as long. It returns how the grant has ended, if it has.
func (g *Grant) Extend(ttl time.Duration) error {
	l, suspended := g.Lease, SuspendedAtMost()
	l.mu.Lock()
	defer l.unlock()
	l.checkLocked(suspended)
	if g.ended == nil {
		l.extended = true
		l.mayLastLocked(time.Now(), ttl)
	}
	return g.ended
}
