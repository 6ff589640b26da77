package lock

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/transport"
)

// Event is something that has happened to a lock. See WithObserver.
type Event struct {
	Kind    EventKind
	ID      uint64          // of the call that asks for the lock: all that comes of it has the same, in this process
	Name    string          // of the lock
	At      time.Time       // when it happened
	Context context.Context // of the caller, as it may belong to a trace; context.Background() for what the library finds out by itself
	Took    time.Duration   // Granted, Refused: the wait; Released, Lost: how long it was held; Renewed, NotRenewed: until the answer; CleanedUp: until then
	Left    time.Duration   // Renewed, NotRenewed: how much of the lease was left when the answer came
	TTL     time.Duration   // WithTTL
	Waited  bool            // Granted, Refused: a Waiting event came first
	From    Origin          // Granted: where the lock came from
	Fence   Fence           // Granted: its fence, if there is one
	Err     error           // why; nil for success
}

// EventKind says what has happened.
type EventKind string

// What happens to a lock.
const (
	Waiting    EventKind = "waiting"     // the caller has to wait; Granted or Refused follows
	Granted    EventKind = "granted"     // Released or Lost follows
	Refused    EventKind = "refused"     // it was not granted: Err matches ErrHeld, or says what went wrong
	Renewed    EventKind = "renewed"     // with less than half of the TTL left something was slow
	NotRenewed EventKind = "not renewed" // the lease goes on until its deadline, and is renewed again before
	Released   EventKind = "released"    // with Err: it was given up, but Redis has not confirmed that
	Lost       EventKind = "lost"        // the lease ran out, the key was gone, or somebody has broken the lock (Err matches ErrBroken)
	CleanedUp  EventKind = "cleaned up"  // nothing is left in Redis of a lock that was refused, released or lost; Err: that was not confirmed, but it has run out
	FellBack   EventKind = "fell back"   // Redis refuses what makes waiting fair or quick, so the lock does without; Err says what
)

// Origin says where a lock came from.
type Origin string

// Where a lock comes from.
const (
	Free    Origin = "free"    // nobody had it
	Passed  Origin = "passed"  // another process has released it to this one, whose turn it was
	Handoff Origin = "handoff" // another goroutine of this process has handed it on
)

// section is one caller's way through a lock, as far as an observer is told of it. It is safe for concurrent use. A lease reaches it, so it
// must not reach the caller's context, which may know the Lock: see package lease.
type section struct {
	to      *observe.Dispatcher[Event]
	pending *sched.Counter
	event   Event        // what all of its events have; At is when the lock was asked for
	waited  atomic.Int64 // how long it took until it was granted
	waits   atomic.Bool  // that was told
	behind  atomic.Bool  // that it fell back was told
	over    atomic.Bool
}

var lastSection atomic.Uint64

// newSection returns nil if nobody observes.
func (l *Locker) newSection(name string) *section {
	if l.opts.observer == nil {
		return nil
	}
	return &section{to: l.opts.observer, pending: &l.core.events, event: Event{ID: lastSection.Add(1), Name: name, TTL: l.opts.ttl, At: time.Now()}}
}

// waiting tells, once, that the caller has to wait.
func (s *section) waiting(ctx context.Context) {
	if !s.waits.Swap(true) {
		s.tell(ctx, Event{Kind: Waiting})
	}
}

// asked tells how the waiting has ended.
func (s *section) asked(ctx context.Context, g *lease.Grant, err error) {
	took := time.Since(s.event.At)
	if err != nil {
		s.tell(ctx, Event{Kind: Refused, Took: took, Waited: s.waits.Load(), Err: err})
		return
	}
	s.waited.Store(int64(took))
	e := Event{Kind: Granted, Took: took, Waited: s.waits.Load(), Fence: Fence(g.Fence), From: Free}
	switch {
	case g != g.Lease.First():
		e.From = Handoff
	case g.Lease.FromQueue:
		e.From = Passed
	}
	s.tell(ctx, e)
}

// renewed tells how a renewal has ended that left at sent.
func (s *section) Renewed(sent time.Time, left time.Duration, err error) {
	if s.over.Load() || errors.Is(err, ErrLost) { // that is told as the end
		return
	}
	e := Event{Kind: Renewed, Took: time.Since(sent), Left: left, Err: err}
	if err != nil {
		e.Kind = NotRenewed
	}
	s.tell(context.Background(), e)
}

// CleanedUp implements lease.Observer.
func (s *section) CleanedUp(took time.Duration, err error) {
	s.tell(context.Background(), Event{Kind: CleanedUp, Took: took, Err: err})
}

// FellBack implements lease.Observer. It emits one event per acquisition.
func (s *section) FellBack(cause error) {
	if !s.behind.Swap(true) {
		s.tell(context.Background(), Event{Kind: FellBack, Err: cause})
	}
}

// ended tells, once, how long the lock was held. A loss is no release, whoever finds it out.
func (s *section) Ended(ctx context.Context, err error) {
	if s.over.Swap(true) {
		return
	}
	e := Event{Kind: Released, Took: time.Since(s.event.At) - time.Duration(s.waited.Load()), Err: err}
	if errors.Is(err, ErrLost) {
		e.Kind = Lost
	}
	s.tell(ctx, e)
}

// tell completes an event.
func (s *section) tell(ctx context.Context, e Event) {
	e.ID, e.Name, e.Context, e.TTL, e.At = s.event.ID, s.event.Name, ctx, s.event.TTL, time.Now()
	s.to.Emit(e, s.pending)
}

// Purpose says why the library has sent a command that no caller asked for: "renewal", "clean-up", "subscription", or "batch" for a
// pipeline that callers share. It is empty for all other commands. It is for hooks of the client, such as that of lockotel.
func Purpose(ctx context.Context) string { return transport.PurposeOf(ctx) }
