package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/call"
	"github.com/lock/lock/internal/clock"
	"github.com/lock/lock/internal/contend"
	"github.com/lock/lock/internal/due"
	"github.com/lock/lock/internal/foreign"
	"github.com/lock/lock/internal/holder"
	"github.com/lock/lock/internal/idle"
	"github.com/lock/lock/internal/keys"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/listing"
	"github.com/lock/lock/internal/logs"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/purpose"
)

// watchdog renews the leases of a Locker and its variants, and raises the alarm at their deadlines. While it waits there are two
// timers and no goroutine. When a lease is due, it is renewed together with all that are due about then, in pipelines that run side
// by side and that nothing else waits for.
//
// When answers are slow, late or lost, this is how a lease is renewed:
//
//   - An answer counts whenever it comes, as long as the lease that it confirms has not run out: the deadline is counted from
//     when the command left the process.
//   - A renewal without an answer is sent again after a ninth of the TTL, beside the one before. So there are six tries in a
//     lease, each on another connection, as each keeps the one that it has.
//   - The first two tries use the client's main pool and the third its pipeline
//     pool. The fourth probes for a working connection: see call.WayOfRenewals.
//   - Only an answer, or the deadline, ends a lease. The deadline is a timer's, which may be late where there is no CPU to be had;
//     Valid reads the clock.
type watchdog struct {
	lease.Watch
	store  driver.Store
	panics logs.Panics        // of hooks, in goroutines that are the library's own
	lost   func(*lease.Lease) // is called with each lease that was lost
}

const (
	perBatch  = 500         // renewals in a pipeline
	maxAnswer = time.Minute // how long the answer to a renewal is waited for, if the lease does not end before
)

// newWatchdog returns a watchdog; lost has to be set before its first lease.
func newWatchdog(s driver.Store) *watchdog {
	w := &watchdog{store: s}
	w.Renewals = due.NewWithSlack((*lease.Lease).Early, w.renewAll)
	w.Alarms = due.New(w.alarm)
	w.Tell = func(to any, n lease.News) { to.(*section).hear(n) }
	return w
}

// alarm tells the holders of leases whose deadline has come; then the waiting room, of all that were lost. Only when all have been
// told does it log, as a log handler may take its time, or ask the Lock.
func (w *watchdog) alarm(ls []*lease.Lease) {
	suspended := clock.AtMost()
	for _, l := range ls {
		l.Check(suspended)
	}
	var losses []lease.Loss
	for _, l := range ls {
		if loss, ok := l.Report(); ok {
			losses = append(losses, loss)
			w.lost(l)
		}
	}
	for _, loss := range losses {
		if s, ok := loss.Seen.(*section); ok {
			s.ended(context.Background(), loss.Err)
		}
		logs.Warn(loss.Logger, loss.Message, "name", loss.Name, "error", loss.Err)
	}
}

// renewAll renews leases of one TTL together, as the TTL says how long an answer may take.
func (w *watchdog) renewAll(ls []*lease.Lease) {
	slices.SortStableFunc(ls, func(a, b *lease.Lease) int { return int(a.Terms.TTL - b.Terms.TTL) })
	for len(ls) > 0 {
		n := 1
		for n < len(ls) && n < perBatch && ls[n].Terms.TTL == ls[0].Terms.TTL {
			n++
		}
		w.Busy.Add(1)
		go w.renew(ls[:n])
		ls = ls[n:]
	}
}

// renew sends one renewal for each lease. Answers are used until the leases would have run out.
func (w *watchdog) renew(ls []*lease.Lease) {
	defer w.Busy.Add(-1)
	sent, suspended := lease.Now(), clock.AtMost()
	var held []*lease.Lease
	var rs []driver.RenewRequest
	for _, l := range ls {
		if r, ok := l.Renewal(sent.Time, suspended); ok {
			held, rs = append(held, l), append(rs, r)
		}
	}
	if len(held) == 0 {
		return
	}
	ctx, cancel := context.WithDeadline(purpose.Renewal, sent.Time.Add(min(ls[0].Terms.TTL, maxAnswer)))
	defer cancel()
	w.store.Renew(ctx, rs, func(i int, reply driver.RenewReply, err error) {
		l := held[i]
		if by, left := l.Seen(); by != nil {
			by.(*section).renewed(sent.Time, left, err)
		}
		l.Renewed(sent.OrAt(reply.Sent), rs[i].TTL, err)
		if err != nil {
			w.panics.Note(l.Logger(), l.Terms.Name, err)
		} else if reply.Partial != nil {
			w.panics.Note(l.Logger(), l.Terms.Name, reply.Partial)
		}
	})
}

// WithObserver calls f with what happens to locks, for metrics and traces. One goroutine calls f, about 10 ms after the event. The
// events of one caller are in order. Those of two may not be: you may see the next grant before the release. The calls hold up no lock,
// whatever f does: if it hangs or panics, it misses events, and that is logged. Locker.Wait waits for them. Nil, the default,
// observes nothing.
func WithObserver(f func(Event)) Option {
	var observer *observe.Teller[Event]
	if f != nil {
		observer = observe.New(f)
	}
	return func(o *options) { o.observer = observer }
}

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
	to      *observe.Teller[Event]
	pending *idle.Counter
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
	case g.Lease.Given:
		e.From = Passed
	}
	s.tell(ctx, e)
}

// renewed tells how a renewal has ended that left at sent.
func (s *section) renewed(sent time.Time, left time.Duration, err error) {
	if s.over.Load() || errors.Is(err, ErrLost) { // that is told as the end
		return
	}
	e := Event{Kind: Renewed, Took: time.Since(sent), Left: left, Err: err}
	if err != nil {
		e.Kind = NotRenewed
	}
	s.tell(context.Background(), e)
}

// hear tells of what else has happened.
func (s *section) hear(n lease.News) {
	if !n.FellBack {
		s.tell(context.Background(), Event{Kind: CleanedUp, Took: n.Took, Err: n.Err})
	} else if !s.behind.Swap(true) {
		s.tell(context.Background(), Event{Kind: FellBack, Err: n.Err})
	}
}

// ended tells, once, how long the lock was held. A loss is no release, whoever finds it out.
func (s *section) ended(ctx context.Context, err error) {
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
	s.to.Tell(e, s.pending)
}

// Purpose says why the library has sent a command that no caller asked for: "renewal", "clean-up", "subscription", or "batch" for a
// pipeline that callers share. It is empty for all other commands. It is for hooks of the client, such as that of lockotel.
func Purpose(ctx context.Context) string { return purpose.Of(ctx) }

// Extend makes the lease last for at least ttl from now: Deadline is then no earlier, and the key lasts for longer by what
// clocks may differ in. It never shortens the lease. Later renewals use the Locker's TTL again. It is for work that can't be
// renewed for a while, such as before a planned pause. A ttl is rounded up to whole milliseconds.
//
// A Redis that fails is tried again for about a second, or two if it does not answer, or until ctx ends. The error is an
// *Error: it matches ErrLost or ErrReleased if the lock is no longer held, ErrUnknown if no answer came; then the lock is
// as valid as before. An invalid ttl changes nothing.
func (lk *Lock) Extend(ctx context.Context, ttl time.Duration) error {
	err := lk.extend(ctx, ttl)
	repanic(err)
	if err != nil {
		return &Error{Op: "extend", Name: lk.Name(), Err: err}
	}
	return nil
}

func (lk *Lock) extend(ctx context.Context, ttl time.Duration) error {
	if err := lk.grant.Check(); err != nil {
		return err
	}
	if err := checkTTL(ttl); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return foreign.Context(ctx)
	}
	l := lk.grant.Lease
	r := l.RenewRequest(lease.WithDrift(ttl))
	err := contend.Persist(ctx, func(unanswered int) error {
		r.Unanswered = 3 * unanswered // attempts are sequential, so the second already probes
		if err := lk.grant.Extend(r.TTL); err != nil {
			return err
		}
		step, cancel := context.WithTimeout(ctx, call.Limit)
		defer cancel()
		sent := lease.Now()
		var reply driver.RenewReply
		var err error
		lk.core.store.Renew(step, []driver.RenewRequest{r}, func(_ int, a driver.RenewReply, e error) { reply, err = a, e })
		if err == nil {
			return l.Confirm(sent.OrAt(reply.Sent), r.TTL)
		}
		return withoutStep(ctx, step, err)
	})
	if errors.Is(err, ErrLost) {
		l.Gone(err)
		return lk.grant.Check()
	}
	return err
}

// WithOwner sets a text that tells others who holds a lock. Inspect has it, the errors of those who find the lock held, and the key. It
// is up to 200 bytes of printable text; ProcessOwner has one that says which process it is. It costs no command, but a refused
// TryAcquire sends a second one to learn who holds the lock. An empty text, the default, tells nothing.
func WithOwner(text string) Option {
	return func(o *options) { o.owner = text }
}

// ProcessOwner returns a text for WithOwner: the host's name, the process id and, if it is known, the version of the program's module.
func ProcessOwner() string { return holder.Process() }

// Inspect asks Redis who holds a lock, for how long, and who waits for it. A lock that nobody holds is no error. It is for those who
// run a service: what it says may be over by now, so it is no way to find out whether to go on. The error is an *Error.
func (l *Locker) Inspect(ctx context.Context, name string) (Info, error) {
	in, err := l.inspector()
	if err == nil {
		_, err = l.checkedKey(name)
	}
	if err != nil {
		return Info{Name: name}, failed("inspect", name, err)
	}
	i, err := in.Inspect(ctx, l.wholeKey(name))
	i.Name = name
	return i, failed("inspect", name, err)
}

// List returns, for each held lock whose name matches a pattern, what Inspect returns. The pattern is one of Redis' SCAN, such as "job:*"; an
// empty one matches all. It looks at all keys of each primary, in pages, so it takes a while where there are millions, but it holds up nobody. Locks
// that come or go meanwhile may be missing, and all are where a hook of the client writes other keys. After an error the loop ends.
func (l *Locker) List(ctx context.Context, pattern string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		in, err := l.inspector()
		if err == nil {
			err = checkLength("pattern", pattern, maxName)
		}
		if err != nil {
			yield(Info{}, failed("list", pattern, err))
			return
		}
		if l.opts.key != nil {
			yield(Info{}, failed("list", pattern, fmt.Errorf("%w: nothing tells the names of keys that WithKey has chosen", errors.ErrUnsupported)))
			return
		}
		before := keys.Lock(l.prefix(), "")
		find := func(lock string) driver.Key { return l.wholeKey(strings.TrimPrefix(lock, before)) }
		for i, err := range listing.All(ctx, in, listing.Seek(before, pattern), find) {
			i.Name = strings.TrimPrefix(i.Name, before)
			if !yield(i, failed("list", pattern, err)) {
				return
			}
		}
	}
}

// Break opens a lock whose holder hangs, and never gives it away while the holder's lease is valid. The holder's next renewal fails,
// so its context ends, within a third of its TTL, with a cause that matches ErrBroken and has the reason. The next gets the lock as
// soon as the holder releases it, and at the latest when its lease ends. Code that hangs and does not look at its context goes on
// after that: if this must not be, stop its process first. If the holder's process has handed the lock on meanwhile, without asking
// Redis, the goroutine that has it now is told. The reason is up to 200 bytes of printable text; the text of WithOwner is added.
//
// The error is an *Error. It matches ErrNotHeld if nobody holds the lock.
func (l *Locker) Break(ctx context.Context, name, reason string) error {
	return l.breakLock(ctx, name, reason, false)
}

// BreakNow deletes the key of a lock, and gives it to the next in line at once. Use it only if the holder is known to be dead: one that
// lives does not hear of it before its next renewal, and two are in the critical section until then.
func (l *Locker) BreakNow(ctx context.Context, name string) error {
	return l.breakLock(ctx, name, "", true)
}

func (l *Locker) breakLock(ctx context.Context, name, reason string, now bool) error {
	in, err := l.inspector()
	_, invalid := l.checkedKey(name)
	if err = cmp.Or(err, invalid, holder.Check(reason)); err != nil {
		return failed("break", name, err)
	}
	if l.opts.owner != "" {
		reason = strings.TrimSuffix("by "+l.opts.owner+": "+reason, ": ")
	}
	return failed("break", name, in.Break(ctx, driver.BreakRequest{Key: l.wholeKey(name), Reason: reason, Now: now}))
}

// inspector returns what looks after locks for those who run a service.
func (l *Locker) inspector() (driver.Inspector, error) {
	if in, ok := l.core.store.(driver.Inspector); ok {
		return in, nil
	}
	return nil, fmt.Errorf("%w by this Store", errors.ErrUnsupported)
}

// wholeKey says where all that belongs to a name is in Redis.
func (l *Locker) wholeKey(name string) (k driver.Key) {
	if l.opts.key != nil {
		k.Lock = l.opts.key(name)
		k.Queue, k.Fence = keys.Around(k.Lock)
		if l.core.kind != "" { // a lock's release must not give the key to one who wants a place, nor the other way round
			k.Queue = keys.Places(k.Queue)
		}
		return k
	}
	k.Lock, k.Queue = keys.Turns(l.prefix(), name)
	k.Fence = keys.Fence(l.prefix(), name)
	return k
}
