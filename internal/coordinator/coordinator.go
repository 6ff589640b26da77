// Package room is the waiting room of a process. Its goroutines take turns for each lock: the first in line contends for it in
// Redis, and a lock that is given up goes on to the next in line without asking Redis, as long as other processes get theirs.
package coordinator

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/transport"
)

const cleanups = 8 // how many clean-ups run at a time

// Coordinator is shared by a Locker and its variants.
type Coordinator struct {
	store     driver.Store
	watch     *lease.Schedule
	panics    *observe.PanicLog
	cleanup   *sched.Sweeper
	contender contender
	queue     localQueue[waiterInfo, turn]
	mute      atomic.Bool // it was logged that waiters are not told of releases
	semaphore bool        // the process may have several leases of a key
}

// New returns a Room whose leases are in the store and under watch.
func New(store driver.Store, watch *lease.Schedule, panics *observe.PanicLog) *Coordinator {
	r := &Coordinator{store: store, watch: watch, panics: panics, cleanup: sched.NewSweeper(transport.CleanupContext, cleanups, transport.Timeout)}
	_, r.semaphore = store.(driver.Semaphore)
	queuer, _ := store.(driver.Queuer)
	r.contender = contender{
		Store: store, Queuer: queuer, Watch: watch, Cleanup: r.cleanup, ID: NewToken(), Panics: panics,
		Waiting: r.queue.Waiting,
		Done:    r.dismiss,
		Show:    func(key string, lastWord error) { r.queue.Show(key, turn{lastWord: lastWord}) },
	}
	return r
}

// waiterInfo describes a goroutine in the local queue.
type waiterInfo struct {
	terms     lease.Terms
	onceSince time.Time // when a caller of Once began to wait; zero for other callers
}

// dismiss returns ErrDone to the callers of Once that were already waiting at a
// time when the key had a done mark. If each asked Redis in turn, the mark could
// expire before the last of them did.
func (r *Coordinator) dismiss(key string, marked time.Time) {
	r.queue.Dismiss(key, func(w waiterInfo) bool {
		return !w.onceSince.IsZero() && !w.onceSince.After(marked)
	}, turn{lastWord: driver.ErrDone})
}

// turn is what one gets from the one before: a lease that goes on, or the right to contend for one.
type turn struct {
	grant    *lease.Grant // of a lease that is handed on; nil: there is none
	attempt  *attempt     // what the one before has left, who has contended in vain; nil: nothing
	shown    *lease.Lease // the lease that is held, for those who come to see
	lastWord error        // what the last try has said
	tried    error        // the same, if that try was the caller's own: it goes on from there

	notBefore time.Time // when to try, as other processes are to have the lock first; zero: at once
	others    contention
}

// Request is what one who enters asks for.
type Request struct {
	Params
	Hold    lease.HoldOptions
	MaxWait time.Duration // see lock.WithMaxWait

	begun *begun // by TakeFree; nil: nothing
}

// until returns a context for the waiting: it ends with ctx, or when MaxWait is over.
func (w *Request) until(ctx context.Context) (context.Context, context.CancelFunc) {
	if w.MaxWait > 0 {
		return context.WithTimeout(ctx, w.MaxWait)
	}
	return ctx, func() {}
}

// visit is one caller's stay in the room.
type visit struct {
	*Coordinator
	want    Request
	caller  context.Context // the caller's own
	waiting context.Context // ends with that, or when MaxWait is over
}

// Acquire waits until the lock is the caller's. The error is the last that is known of the lock, with ctx's if that has ended.
func (r *Coordinator) Acquire(ctx context.Context, w Request) (g *lease.Grant, err error) {
	if b := w.begun; b != nil && !b.over {
		return b.goOn(ctx, r, w)
	}
	waiting, cancel := w.until(ctx)
	defer cancel()
	v := visit{Coordinator: r, want: w, caller: ctx, waiting: waiting}
	r.watch.Busy.Add(1)
	defer func() {
		if g == nil { // else the count is the lease's from now on
			r.watch.Busy.Add(-1)
		}
	}()
	if w.Try {
		return v.try()
	}
	if (r.semaphore || w.Once) && v.barges() {
		g, err = v.tryBeside()
		if err == nil || w.Once && errors.Is(err, driver.ErrDone) || isFinal(waiting, err) {
			return g, err
		}
	}
	return v.wait()
}

// barges reports whether to ask Redis before queueing behind other goroutines. Once
// does so if the queue head is waiting out a done mark. A semaphore does so unless
// the head has found it full, since the queue admits one goroutine per round trip.
func (v *visit) barges() bool {
	head, ok := v.queue.Shown(v.want.Key.Lock)
	if v.want.Once {
		return errors.Is(head.lastWord, driver.ErrDone)
	}
	return ok && head.lastWord == nil && head.notBefore.IsZero() &&
		v.store.(driver.Semaphore).Places() > 1
}

// wait waits for the caller's turn in the process and then, unless it comes with a lease, contends for one.
func (v *visit) wait() (*lease.Grant, error) {
	key, me := v.want.Key.Lock, waiterInfo{terms: v.want.Terms}
	if v.want.Once {
		me.onceSince = time.Now()
	}
	for {
		w, t := v.queue.Enter(key, me)
		if w != nil {
			v.waits()
			if t.shown != nil {
				v.prepare(t.shown) // there is one more who waits
			}
			var mine bool
			if t, mine = w.Wait(v.waiting); !mine {
				return v.gaveUp(&t)
			}
		}
		switch ended := v.waiting.Err() != nil; {
		case t.grant == nil && !ended:
			return v.compete(t)
		case t.grant == nil:
			v.pass(key, t)
			return v.gaveUp(&t)
		case !ended && t.grant.Usable():
			v.watch.Busy.Add(-1) // the lease is counted already
			t.grant.Begin(v.want.Hold)
			return t.grant, nil
		case ended:
			v.drop(t.grant)
			return v.gaveUp(&t)
		default: // too little of the lease is left
			v.drop(t.grant)
		}
	}
}

// gaveUp ends a wait in the local queue with what the queue head has learned. If
// that is nothing, the lock may be free, and WithMaxWait allows one try.
func (v *visit) gaveUp(t *turn) (*lease.Grant, error) {
	word := t.lastWord
	switch {
	case t.shown != nil && t.shown.Held():
		word = t.shown.HeldError()
	case word == nil && v.want.MayTry():
		v.want.Try = true
		return v.try()
	case word == nil:
		word = errwrap.Context(v.waiting)
	}
	return nil, (*attempt)(nil).Explain(v.caller, v.waiting, word)
}

// try makes the one attempt of TryAcquire. If others of the process hold the lock that is known without asking.
func (v *visit) try() (*lease.Grant, error) {
	shown, free := v.queue.TryEnter(v.want.Key.Lock)
	switch {
	case free:
		return v.compete(turn{})
	case v.want.From == "" && shown.shown != nil && shown.shown.Held(): // only Redis can refuse a ticket
		return nil, shown.shown.HeldError()
	default:
		return v.tryBeside()
	}
}

// tryBeside makes the one attempt of TryAcquire while others are in line, who know nothing of it: to them it is another process.
func (v *visit) tryBeside() (*lease.Grant, error) {
	want := v.want.Params
	want.Try = true
	var left *attempt
	var l *lease.Lease
	defer func() {
		if l == nil && left != nil { // also if the Store has panicked
			left.Close()
		}
	}()
	l, err := v.contender.First(v.waiting, &want, contention{}, &left)
	if err != nil {
		left.Beside()
		if l, err = left.Contend(v.waiting, true, err); err != nil {
			return nil, left.Explain(v.caller, v.waiting, err)
		}
	}
	l.Barged = true
	return v.begin(l), nil
}

// compete contends for the lock. The turn is the visitor's. In the end it is passed on; or it shows the lease, and is passed on when
// that ends. With a semaphore it is always passed on, as there may be a place for the next, too.
func (v *visit) compete(t turn) (*lease.Grant, error) {
	key, taken := v.want.Key.Lock, false
	defer func() {
		if !taken { // also if the Store has panicked, or a hook has ended the goroutine
			t.notBefore, t.others = time.Time{}, contention{}
			v.pass(key, t)
		}
	}()
	l, err := v.contend(&t)
	if err != nil {
		return nil, err
	}
	taken = true
	return v.hold(l), nil
}

// hold begins a lease that was taken by the owner of the turn.
func (v *visit) hold(l *lease.Lease) *lease.Grant {
	key := l.Key.Lock
	if l.Barged = v.semaphore; l.Barged {
		v.pass(key, turn{})
		return v.begin(l)
	}
	v.queue.Show(key, turn{shown: l})
	g := v.begin(l)
	if v.queue.Waiting(key) > 0 {
		v.prepare(l)
	}
	return g
}

// contend asks until it is granted a lease, or gives up: then what the next needs to go on is in t.
func (v *visit) contend(t *turn) (*lease.Lease, error) {
	want := &v.want.Params
	if d, ok := v.waiting.Deadline(); ok && !t.notBefore.Before(d) {
		t.notBefore = time.Time{} // one who can't stand back for so long makes a try all the same
	}
	if t.attempt == nil && !t.notBefore.IsZero() && !v.want.Try {
		t.attempt = v.contender.New(want, t.notBefore, t.lastWord)
	}
	var l *lease.Lease
	var err error
	if t.attempt == nil {
		if l, err = v.contender.First(v.waiting, want, t.others, &t.attempt); err == nil {
			return l, nil
		}
	} else {
		t.attempt.Adopt(want, t.others)
		err, t.tried = t.tried, nil
	}
	v.waits()
	if l, err = t.attempt.Contend(v.waiting, v.want.Try, err); err != nil {
		err = t.attempt.Explain(v.caller, v.waiting, err)
		t.lastWord = t.attempt.Leave(v.waiting)
		return nil, err
	}
	t.attempt.StopListening()
	return l, nil
}

// waits tells that the caller has to wait.
func (v *visit) waits() {
	if v.want.OnWait != nil && !v.want.Try {
		v.want.OnWait()
	}
}

// begin puts a new lease under watch, and returns its first grant.
func (v *visit) begin(l *lease.Lease) *lease.Grant {
	g := l.First()
	g.Begin(v.want.Hold)
	l.Begin()
	return g
}

// pass gives the turn to the next in line. If there is nobody, what t has left is cleaned up.
func (r *Coordinator) pass(key string, t turn) {
	if !r.queue.Pass(key, t) && t.attempt != nil {
		t.attempt.Close()
	}
}

// Waiting returns how many are in line for a key.
func (r *Coordinator) Waiting(key string) int { return r.queue.Waiting(key) }

// WaitForCleanup returns nil once no clean-up is left, or ctx's error.
func (r *Coordinator) WaitForCleanup(ctx context.Context) error { return r.cleanup.Wait(ctx) }

// PendingCleanups returns how many clean-ups are left.
func (r *Coordinator) PendingCleanups() int { return r.cleanup.Pending() }
