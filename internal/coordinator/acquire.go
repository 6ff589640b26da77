package coordinator

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/schema"
)

// acquisition is the state of one call to Acquire.
type acquisition struct {
	*Coordinator
	req     Request
	caller  context.Context // the caller's context
	waiting context.Context // caller, bounded by MaxWait

	queued   time.Time // when the caller first had to queue locally, or zero
	lastHeld LastHeld  // as of when the caller last left the local queue
}

// Acquire returns a grant of the lock, waiting for it unless req.Try is set. On
// failure it returns the last error seen for the lock, combined with ctx's
// error if ctx has ended.
func (c *Coordinator) Acquire(ctx context.Context, req Request) (*lease.Grant, error) {
	c.schedule.Busy.Add(1)
	defer c.schedule.Busy.Add(-1)
	q := acquisition{Coordinator: c.forKey(&req.Key), req: req, caller: ctx}
	if p := req.pending; p != nil && !p.consumed {
		p.consumed, q.waiting = true, p.waiting
		defer p.cancel()
		g, err := q.acquireAsHead(p.headState)
		return g, q.heldOr(err)
	}
	waiting, cancel := req.waitContext(ctx)
	defer cancel()
	q.waiting = waiting
	q.noteArrival(&q.req)
	if g, err := q.takeLingering(ctx, waiting, &q.req); g != nil || err != nil {
		return g, err
	}
	if req.Try {
		if req.FreeTTL > 0 {
			q.req = *req.withFreeTTL()
		}
		return q.try()
	}
	if (req.Terms.Permits > 1 || req.Once) && q.shouldBarge() {
		if g, err := q.bargeBeforeWait(); g != nil || err != nil {
			return g, err
		}
	}
	g, err := q.wait()
	return g, q.heldOr(err)
}

// bargeBeforeWait barges for a caller that may wait. It returns neither a grant
// nor an error if the caller should go on to do so.
func (q *acquisition) bargeBeforeWait() (*lease.Grant, error) {
	g, final, err := q.barge()
	if err != nil && (final || q.waiting.Err() != nil) {
		return nil, errwrap.WithContext(q.caller, err) // it may have ended since barge checked
	}
	return g, nil
}

// shouldBarge reports whether to ask Redis before queueing behind other
// goroutines. Once does so if the queue head is waiting out a done mark. A
// semaphore does so unless the head has found it full, since each turn in the
// queue takes a round trip.
func (q *acquisition) shouldBarge() bool {
	head, ok := q.queue.state(q.req.Key.Lock)
	if q.req.Once {
		return errors.Is(head.lastErr, driver.ErrDone)
	}
	return ok && head.lastErr == nil && head.notBefore.IsZero()
}

// wait waits in the local queue until the caller is the head. Unless it
// receives the lock by handoff, it then acquires the lock from the store.
func (q *acquisition) wait() (*lease.Grant, error) {
	key, info := q.req.Key.Lock, waiterInfo{terms: q.req.Terms, stopAt: q.req.StopAt}
	if info.stopAt != "" {
		q.stoppable.Add(1)
		defer q.stoppable.Add(-1)
	}
	if q.req.Once {
		info.onceSince = time.Now()
	}
	if q.kind == schema.WriteSide {
		q.req.arrived = time.Now()
	}
	for ticket := uint64(0); ; {
		w, head := q.queue.enter(key, info, ticket)
		q.ExpireLingering(key) // a lease may have just begun to linger
		delivered := true
		if w != nil {
			q.queued = cmp.Or(q.queued, time.Now())
			q.notifyWait()
			if head.kind == headHolding {
				q.reserveIfNeeded(head.held) // this waiter may need a handoff
			}
			head, delivered = w.wait(q.waiting)
			q.lastHeld = w.lastHeld
		}
		switch ended := q.waiting.Err() != nil; {
		case !delivered, head.kind == headDismisses:
			return q.giveUp(&head)
		case head.kind == headAdmitsReader, head.kind == headAdmitsBatch:
			if g, err := q.join(&head); g != nil || err != nil {
				return g, err
			}
			if q.kind != schema.ReadSide { // readers are admitted all at once, so their order does not matter
				ticket = w.ticket
			}
		case head.kind == headPassed && !ended:
			return q.acquireAsHead(head)
		case head.kind == headPassed:
			q.passHead(key, head)
			return q.giveUp(&head)
		case !ended && head.grant.Usable(): // from here on, the kind is headHandedOff
			head.grant.Begin(q.req.Hold)
			return head.grant, nil
		case ended:
			q.discard(head.grant)
			return q.giveUp(&head)
		default: // too little of the lease is left
			q.discard(head.grant)
		}
	}
}

// giveUp ends a wait in the local queue with what the queue head has learned.
// If that is nothing, the lock may be free, and WithMaxWait allows one try.
func (q *acquisition) giveUp(head *headState) (*lease.Grant, error) {
	err := head.lastErr
	switch {
	case head.held != nil && head.held.Held():
		err = head.held.HeldError()
	case err == nil && q.req.mayTry():
		q.req.Try = true
		return q.try()
	case head.held != nil: // its release is under way
		q.lastHeld = HeldAt(head.held.ReleasedAt(), 0)
	}
	return nil, errorHistory{own: err}.explain(q.caller, q.waiting)
}

// try acquires the lock without waiting. It sends nothing if another goroutine
// is known to hold the lock, unless the caller has a handover ticket (From),
// which only Redis can refuse.
func (q *acquisition) try() (*lease.Grant, error) {
	head, free := q.queue.tryEnter(q.req.Key.Lock)
	switch {
	case free:
		return q.acquireAsHead(headState{})
	case q.req.From == "" && head.kind == headHolding && head.held.Held():
		return nil, head.held.HeldError()
	default:
		g, _, err := q.barge()
		return g, err
	}
}

// barge tries the store without waiting while another goroutine is the queue
// head. To the local queue the caller looks like another process. final means
// that waiting would not help.
func (q *acquisition) barge() (g *lease.Grant, final bool, err error) {
	request := q.req
	request.Try = true
	var unfinished *attempt
	var l *lease.Lease
	defer func() {
		if l == nil && unfinished != nil { // also if the store panicked
			unfinished.close()
		}
	}()
	if l = q.tryFirst(q.waiting, &request, contention{}, &unfinished); l == nil {
		unfinished.barging = true
		if l = unfinished.retry(q.waiting); l == nil {
			return nil, unfinished.last.final, unfinished.errs.explain(q.caller, q.waiting)
		}
	}
	l.Barged = true
	return q.begin(l), false, nil
}

// acquireAsHead acquires the lock from the store. The caller must be the queue
// head. On failure the next waiter becomes the head.
func (q *acquisition) acquireAsHead(head headState) (*lease.Grant, error) {
	key, taken := q.req.Key.Lock, false
	defer func() {
		if !taken { // also after a panic or Goexit in the store
			head.notBefore, head.contention = time.Time{}, contention{}
			q.passHead(key, head)
		}
	}()
	l := q.contend(&head)
	if l == nil {
		q.lastHeld = q.queue.lastHeld(key)
		return nil, head.attempt.errs.explain(q.caller, q.waiting)
	}
	taken = true
	waited := head.attempt != nil && head.attempt.foundHeld
	switch {
	case q.kind == schema.ReadSide && waited:
		q.admitWaiters(l)
	case l.Terms.Permits > 1 && !waited:
		q.admitBatch(l, head.batch)
	default:
		return q.hold(l), nil
	}
	return q.begin(l), nil
}

// hold starts a lease that the queue head has acquired. The holder remains the
// head until its grant ends. With a semaphore the next waiter becomes the head
// at once, because another permit may be free.
func (q *acquisition) hold(l *lease.Lease) *lease.Grant {
	key := l.Key.Lock
	if l.Terms.Shared() {
		q.passHead(key, headState{})
		return q.begin(l)
	}
	q.queue.setState(key, headState{kind: headHolding, held: l})
	g := q.begin(l)
	if q.expectsHandoff(&q.req) {
		q.reserveIfNeeded(l)
	}
	return g
}

// contend tries until it has a lease, or gives up and returns nil. It then leaves
// the attempt in head, for the next head to continue.
func (q *acquisition) contend(head *headState) *lease.Lease {
	request := &q.req
	if d, ok := q.waiting.Deadline(); ok && !head.notBefore.Before(d) {
		head.notBefore = time.Time{} // the yield would outlast the wait, so try now
	}
	head.yieldToPollers(q.waiting)
	if head.attempt == nil && !head.notBefore.IsZero() && !q.req.Try {
		head.attempt = &attempt{Coordinator: q.Coordinator, request: *request, nextTry: head.notBefore}
		head.attempt.sub.inbox = newInbox()
	}
	var l *lease.Lease
	switch {
	case head.attempt != nil:
		head.attempt.adopt(request, head.contention)
	case request.FreeTTL > 0 && q.queued.IsZero():
		l = q.tryWithFreeTTL(head)
	default:
		l = q.tryFirst(q.waiting, request, head.contention, &head.attempt)
	}
	if l != nil {
		return l
	}
	q.notifyWait()
	l = head.attempt.retry(q.waiting)
	if l != nil {
		head.attempt.sub.end()
	}
	return l
}

// tryWithFreeTTL makes the first try with Request.FreeTTL. If that fails, it
// leaves an attempt in head that goes on with the usual TTL. That needs a new
// token, because a delayed command could still give the old one FreeTTL.
func (q *acquisition) tryWithFreeTTL(head *headState) *lease.Lease {
	l := q.tryFirst(q.waiting, q.req.withFreeTTL(), head.contention, &head.attempt)
	a := head.attempt
	if l == nil && a.last.unknown {
		l = a.retry(q.waiting)
	}
	if l == nil {
		a.errs.rolledBack = a.errs.inDoubt
		a.replaceToken()
		a.request = q.req
	}
	return l
}

// notifyWait calls OnWait, unless the caller does not wait.
func (q *acquisition) notifyWait() {
	if q.req.OnWait != nil && !q.req.Try {
		q.req.OnWait()
	}
}

// begin schedules a new lease for renewal and returns its first grant.
func (q *acquisition) begin(l *lease.Lease) *lease.Grant {
	g := l.First()
	g.Begin(q.req.Hold)
	l.Begin()
	return g
}
