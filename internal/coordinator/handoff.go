package coordinator

import (
	"context"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
)

// handOff passes g's lease to the next local waiter, if the lease allows that,
// and reports whether it did. It does not wait for Redis.
func (c *Coordinator) handOff(g *lease.Grant) bool {
	l := g.Lease
	if l.Barged || c.queue.waiting(l.Key.Lock) == 0 || g.Check() != nil {
		return false
	}
	var next *lease.Grant
	w := c.queue.popIf(l.Key.Lock, func(to waiterInfo) bool {
		next = g.HandOff(to.terms)
		return next != nil
	})
	if w == nil {
		return false
	}
	g.EndContext() // before the next holder can run
	w.deliver(headState{grant: next, held: l})
	c.reserveIfNeeded(l)
	return true
}

// reserveIfNeeded starts a background reservation if the lease needs one for
// further handoffs.
func (c *Coordinator) reserveIfNeeded(l *lease.Lease) {
	if req, ok := l.ReservationRequest(); ok {
		go c.reserve(l, req)
	}
}

// reserve renews the lease, reserves fences for handoffs, and learns whether
// other processes are waiting.
func (c *Coordinator) reserve(l *lease.Lease, req driver.RenewRequest) {
	defer c.schedule.Busy.Add(-1)
	sent := lease.Now()
	ctx, cancel := context.WithDeadline(observe.RenewalContext, sent.Time.Add(req.TTL))
	defer cancel()
	c.store.Renew(ctx, []driver.RenewRequest{req}, func(_ int, reply driver.RenewReply, err error) {
		c.panics.Record(l.Logger(), l.Terms.Name, err)
		l.ReportRestored(&reply)
		l.Reserved(sent.OrAt(reply.Sent), &req, reply, err)
	})
}

// discard releases a handed-off grant that its recipient cannot use. Any
// command is sent in the background.
func (c *Coordinator) discard(g *lease.Grant) {
	if c.handOff(g) {
		return
	}
	c.schedule.Busy.Add(1)
	if wasHeld, _ := g.End(); !wasHeld {
		defer c.schedule.Busy.Add(-1)
		_, final := g.ReleaseResult() // not final after expiry: the key may still exist
		c.finishDiscard(g, final)
		return
	}
	go func() {
		defer c.schedule.Busy.Add(-1)
		ctx, cancel := context.WithTimeout(observe.CleanupContext, sched.Timeout)
		defer cancel()
		began, reply, final := time.Now(), driver.ReleaseReply{Listeners: -1}, false
		defer func() { // also if a hook calls Goexit
			c.finishDiscard(g, final)
			c.passHeadAfterRelease(g.Lease, &reply, time.Since(began))
		}()
		reply, _, final = c.delete(ctx, g, c.releaseRequest(g.Lease), nil)
	}()
}

// finishDiscard starts the cleanup that a discarded grant still needs. final
// means that the outcome of its release is definite.
func (c *Coordinator) finishDiscard(g *lease.Grant, final bool) {
	if final {
		c.rollBackLeaseInDoubt(g.Lease)
	} else {
		c.deleteInBackground(g)
	}
}
