package coordinator

import (
	"context"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/transport"
)

const (
	// After a release that others listen to, the process stands back for four times as long as the release took, within these
	// bounds, before any of its waiters tries again: they would always be faster. TryAcquire does not wait for that. While the others don't come
	// the pause doubles, up to this many times.
	minStandBack = 2 * time.Millisecond
	maxStandBack = 100 * time.Millisecond
	maxStoodBack = 6

	// ajar is for how long the lock is left free after a row that has lasted as long as one may, for clients that only ask now and then.
	ajar = 20 * time.Millisecond
)

// handOn gives the grant's lease to the next in line, if that is one that it may be given to. Nothing is sent.
func (r *Coordinator) handOn(g *lease.Grant) bool {
	l := g.Lease
	if l.Barged || r.queue.Waiting(l.Key.Lock) == 0 || g.Check() != nil {
		return false
	}
	var next *lease.Grant
	w := r.queue.Next(l.Key.Lock, func(to waiterInfo) bool {
		next = g.HandOff(to.terms)
		return next != nil
	})
	if w == nil {
		return false
	}
	g.EndContext() // before the next holder can know
	w.Give(turn{grant: next, shown: l})
	r.prepare(l)
	return true
}

// prepare sees to it, in the background, that the lease can be handed on more often, if few grants are left.
func (r *Coordinator) prepare(l *lease.Lease) {
	if ask, ok := l.ReservationRequest(); ok {
		go r.prolong(l, ask)
	}
}

// prolong raises the TTL for the grants to come, reserves their fences, and asks who else listens.
func (r *Coordinator) prolong(l *lease.Lease, ask driver.RenewRequest) {
	defer r.watch.Busy.Add(-1)
	sent := lease.Now()
	ctx, cancel := context.WithDeadline(transport.RenewalContext, sent.Time.Add(ask.TTL))
	defer cancel()
	r.store.Renew(ctx, []driver.RenewRequest{ask}, func(_ int, reply driver.RenewReply, err error) {
		r.panics.Record(l.Logger(), l.Terms.Name, err)
		l.Reserved(sent.OrAt(reply.Sent), &ask, reply, err)
	})
}

// drop gives up a grant that nobody can use any more. What has to be sent for that is sent in the background.
func (r *Coordinator) drop(g *lease.Grant) {
	if r.handOn(g) {
		return
	}
	r.watch.Busy.Add(1)
	if first, _ := g.End(); !first {
		defer r.watch.Busy.Add(-1)
		_, final := g.ReleaseResult() // it is not if the lease was lost by time: the key may be there yet
		r.cleanUp(g, final)
		return
	}
	go func() {
		defer r.watch.Busy.Add(-1)
		ctx, cancel := context.WithTimeout(transport.CleanupContext, transport.Timeout)
		defer cancel()
		began, reply, final := time.Now(), driver.ReleaseReply{Listeners: -1}, false
		defer func() { // also if a hook ends the goroutine
			r.cleanUp(g, final)
			r.vacate(g.Lease, &reply, time.Since(began))
		}()
		reply, _, final = r.delete(ctx, g, r.releaseRequest(g.Lease), nil)
	}()
}

// cleanUp does what is left after the first delete for a grant. final tells that its outcome was definite.
func (r *Coordinator) cleanUp(g *lease.Grant, final bool) {
	if final {
		r.giveBackUnsettled(g.Lease)
	} else {
		r.deleteBehind(g)
	}
}

// vacate gives up the turn that goes with a lease, after a release that took so long and was answered so. If others listen they get
// time to take the lock. Those of this process listen meanwhile, so they know if it becomes free before.
func (r *Coordinator) vacate(l *lease.Lease, reply *driver.ReleaseReply, took time.Duration) {
	switch {
	case l.Barged: // the turn is somebody else's
	case reply.Passed:
		r.queue.Pass(l.Key.Lock, turn{})
	case reply.Ajar > 0:
		r.standBack(l.Key.Lock, reply.Ajar, contention{})
	case reply.Listeners == 0 && l.StreakExpired():
		r.standBack(l.Key.Lock, ajar, contention{RowSize: l.StreakLimit()})
	case reply.Listeners == 0:
		r.queue.Pass(l.Key.Lock, turn{others: contention{RowSize: l.StreakLimit()}})
	default:
		stoodBack := l.Yields()
		pause := min(max(4*took, minStandBack)<<stoodBack, maxStandBack)
		r.standBack(l.Key.Lock, pause, contention{StoodBack: min(stoodBack+1, maxStoodBack)})
	}
}

// standBack gives up the turn, but nobody of the process is to try for that long.
func (r *Coordinator) standBack(key string, pause time.Duration, o contention) {
	if forget := r.queue.Keep(key, turn{notBefore: time.Now().Add(pause), others: o}); forget != nil {
		time.AfterFunc(pause, forget)
	}
}

// LeaseLost is called when a lease was lost that its holder has not given up: the turn goes on.
func (r *Coordinator) LeaseLost(l *lease.Lease) {
	if !l.Barged {
		r.queue.Pass(l.Key.Lock, turn{})
	}
}
