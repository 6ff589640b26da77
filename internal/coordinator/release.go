package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
)

// Releaser gives up one grant. Its owner calls Try until the outcome is definite, one call at a time.
type Releaser struct {
	room   *Coordinator
	grant  *lease.Grant
	behind bool   // the delete goes on in the background
	early  *ended // what BeginEach has done; nil: nothing
}

// ended is the first part of an ending: the grant is over.
type ended struct {
	at       time.Time
	handedOn bool  // the lease goes on
	first    bool  // the grant was held until then
	how      error // it has ended

	answered bool // the first delete was sent, and this is its answer
	reply    driver.ReleaseReply
	err      error
}

// NewReleaser returns the Ending of a grant.
func (r *Coordinator) NewReleaser(g *lease.Grant) Releaser { return Releaser{room: r, grant: g} }

// Release hands the lease on to the next in line, or deletes the key. It returns what is told of the end, and whether that is definite.
// If it is not, the delete goes on in the background, for as long as the key may last.
func (e *Releaser) Release(ctx context.Context) (told error, final bool) {
	b := e.early
	if e.early = nil; b == nil {
		b = new(ended)
		*b = e.begin()
	}
	if b.handedOn {
		return nil, true
	}
	r, g, how := e.room, e.grant, b.how
	l := g.Lease
	defer r.watch.Busy.Add(-1)
	reply := driver.ReleaseReply{Listeners: -1}
	defer func() { r.sayMute(g, reply.Mute) }() // the last, when the turn was passed on
	if b.first {
		defer func() {
			if g.Marked() {
				r.dismiss(l.Key.Lock, time.Now())
			}
			r.vacate(l, &reply, time.Since(b.at))
		}()
	}
	if told, final = g.ReleaseResult(); final { // by the server, or by the background
		r.giveBackUnsettled(l)
		return told, true
	}
	if how != lease.ErrReleased {
		if errors.Is(how, driver.ErrBroken) { // the next waits for this; and the program may end after it
			reply, _, _ = r.delete(ctx, g, r.releaseRequest(l), nil)
		}
		e.goOnBehind() // renewals may have arrived whose answers did not, so the key may be there yet
		return how, true
	}
	defer func() {
		if !final { // also if a Store has panicked, or a hook has ended the goroutine
			e.goOnBehind()
		}
	}()
	told = Retry(ctx, func(unanswered int) (err error) {
		ask := r.keepRequest(g)
		ask.Unanswered = unanswered
		reply, err, final = r.delete(ctx, g, ask, b)
		return err
	})
	if final {
		r.giveBackUnsettled(l)
	}
	return told, final
}

// begin hands the lease on to the next in line, or ends it. In the second case Try has to follow.
func (e *Releaser) begin() ended {
	r, g, b := e.room, e.grant, ended{at: time.Now()}
	keep, minHold := g.Keep()
	if b.handedOn = keep == 0 && !minHold && r.handOn(g); b.handedOn {
		return b
	}
	r.watch.Busy.Add(1)
	defer func() {
		if b.how == nil { // a context of the caller's has panicked
			r.watch.Busy.Add(-1)
		}
	}()
	b.first, b.how = g.End()
	return b
}

// Settled tells that Try will have nothing to send.
func (e *Releaser) Settled() bool {
	return e.early != nil && (e.early.handedOn || e.early.answered && e.early.err == nil)
}

// release sends a delete, unless b has the answer to one.
func (r *Coordinator) release(ctx context.Context, ask driver.ReleaseRequest, b *ended) (driver.ReleaseReply, error) {
	if b == nil || !b.answered {
		return r.store.Release(ctx, ask)
	}
	b.answered = false
	return b.reply, b.err
}

// Detach ends the grant, but leaves the key to whoever takes it over. It returns how the lease was lost, if it was. What an earlier send of the
// token may yet bring is not cleaned up, as that would delete the key: at worst nobody gets the lock for a TTL later.
func (e *Releaser) Detach() error {
	l := e.grant.Lease
	first, how := e.grant.End()
	if first && !l.Barged {
		e.room.queue.Pass(l.Key.Lock, turn{})
	}
	if how != lease.ErrReleased {
		return how
	}
	e.grant.HandedOver()
	return nil
}

// sayMute tells the observer, and logs once, that waiters are not told of releases. It does not wait for the log handler, which may want the lock.
func (r *Coordinator) sayMute(g *lease.Grant, why error) {
	if why == nil {
		return
	}
	if g.Observer != nil {
		g.Observer.FellBack(why)
	}
	if !r.mute.Swap(true) {
		go observe.Warn(g.Logger, "lock: waiters are not told of releases, and find out by asking", "error", why)
	}
}

// releaseRequest asks to delete the key and to wake other processes: in this one the turn is passed on
// when that is done.
func (r *Coordinator) releaseRequest(l *lease.Lease) driver.ReleaseRequest {
	ask := driver.ReleaseRequest{Key: l.Key, Token: l.Token, TTL: l.MaxRemaining()}
	if !l.Barged {
		ask.From = r.contender.ID
	}
	return ask
}

// keepRequest is releaseRequest, but leaves the key if the grant asks for that.
func (r *Coordinator) keepRequest(g *lease.Grant) driver.ReleaseRequest {
	ask := r.releaseRequest(g.Lease)
	ask.Keep, ask.MinHold = g.Keep()
	return ask
}

// delete sends one delete for a grant that has ended, unless b has the answer to one, and returns what is told of the end, and whether that
// is definite.
func (r *Coordinator) delete(ctx context.Context, g *lease.Grant, ask driver.ReleaseRequest, b *ended) (reply driver.ReleaseReply, told error, final bool) {
	reply.Listeners = -1
	gone := false
	told, final = g.Delete(ctx, func() error {
		answer, err := r.release(ctx, ask, b)
		r.panics.Record(g.Logger, g.Lease.Terms.Name, answer.Partial)
		if err == nil {
			reply = answer
		}
		gone = errors.Is(err, driver.ErrLost)
		return err
	})
	if gone && told == nil && ask.Keep > 0 && ask.MinHold {
		sayNotKept(g)
	}
	return reply, told, final
}

// sayNotKept logs that a release came too late for WithMinHold.
func sayNotKept(g *lease.Grant) {
	go observe.Warn(g.Logger, "lock: not released in time to be kept for as long as WithMinHold says", "name", g.Lease.Terms.Name)
}

// goOnBehind has the delete go on in the background.
func (e *Releaser) goOnBehind() {
	if !e.behind {
		e.behind = true
		e.room.deleteBehind(e.grant)
	}
}

// deleteBehind deletes in the background, for as long as the key may last, and wakes everybody. What it finds out is what a further
// Release tells; a loss is logged, too.
func (r *Coordinator) deleteBehind(g *lease.Grant) {
	l := g.Lease
	unanswered, began, last := l.BeginBackgroundDelete(), time.Now(), error(nil)
	over := func() {
		if g.Observer != nil {
			g.Observer.CleanedUp(time.Since(began), last)
		}
	}
	r.cleanup.Add(sched.Task{Until: l.LatestExpiry(), OnFinish: over, Do: func(ctx context.Context) bool {
		ask := r.keepRequest(g)
		ask.From, ask.Unanswered = "", unanswered
		knownLoss := g.Check() != lease.ErrReleased
		_, told, final := r.delete(ctx, g, ask, nil)
		if last = told; final { // told may be an earlier loss
			last = nil
		}
		unanswered = driver.Unanswered(unanswered, told)
		r.panics.Record(g.Logger, l.Terms.Name, told)
		if !final {
			if keep, minHold := g.Keep(); minHold && keep > 0 && !time.Now().Before(l.LatestExpiry()) {
				sayNotKept(g)
			}
			return driver.IsPermanent(told)
		}
		r.giveBackUnsettled(l)
		if told != nil && !knownLoss {
			go observe.Warn(g.Logger, "lock: lost", "name", l.Terms.Name, "error", told) // a handler that hangs would hold up clean-ups
		}
		return true
	}})
}

// giveBackUnsettled deletes what earlier sends of the token may yet bring.
func (r *Coordinator) giveBackUnsettled(l *lease.Lease) {
	r.contender.GiveBack(driver.ReleaseRequest{Key: l.Key, Token: l.Token, TTL: l.Terms.TTL}, l.InDoubt, nil)
}
