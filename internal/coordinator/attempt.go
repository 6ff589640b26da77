package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
)

// An attempt is a series of tries to acquire one lease. It resends the same
// token, so that a try can discover that an earlier one took the lock. A token
// is never reused once a delete has been sent for it.
//
// One goroutine at a time uses an attempt. A queue head that gives up leaves
// its attempt to the next head, because the token may already hold the lock.
type attempt struct {
	*Coordinator
	params     Params
	request    driver.AcquireRequest
	inDoubt    lease.InDoubt
	contention contention

	lastErr     error         // error of the last try
	prevErr     error         // error of the try before that
	lastUnknown error         // error of the last try that was in doubt
	remaining   time.Duration // the holder's TTL at the last try; unknown unless positive

	// These fields are used from the second try on.
	backoff          sched.Backoff
	nextTry          time.Time
	woken            chan struct{} // signals a reason to try before nextTry
	stopSubscription func()        // nil unless subscribed
	subscribeAt      time.Time     // earliest time to subscribe again after a failure
	subscribeBackoff time.Duration // the delay that subscribeAt was computed from
	failingSince     time.Time     // zero if the last try found the lock held
	barging          bool          // the caller is not the queue head

	// These fields are used with the wait queue in Redis.
	receivesGrants     bool              // subscribed to grants rather than releases
	requeueAt          time.Time         // when to use the queue again; zero unless bypassed
	grants             chan driver.Grant // incoming grant messages, for any token
	granted            *driver.Grant     // a grant message for this token, pending accept
	seenQueued         lease.Instant     // send time of the last try that found it queued
	reservedFences     int               // fences that the queue entry reserves for handoffs
	holderIgnoresQueue bool              // the holder's release will grant to no waiter
	stopExtra          func()            // undoes subscribeExtra; nil unless subscribed
	holder             string            // identifies the holder that the last try found
	holderChanged      bool              // the last two tries found different holders
	ahead              int               // waiters ahead of this one at the last try

	dequeued    bool          // the last try only found the queue unavailable
	lastCheck   time.Time     // seenQueued or, before that, the token's first send time
	maxCheckGap time.Duration // longest time from lastCheck to the next check's reply
}

// newAttempt returns an attempt by value, so that acquiring a free lock does
// not allocate one.
func (c *Coordinator) newAttempt(p *Params) attempt {
	r := driver.AcquireRequest{
		Key: p.Key, From: p.From, TTL: p.Terms.TTL, Fence: p.Terms.Fence, Owner: p.Terms.Owner,
	}
	return attempt{Coordinator: c, params: *p, request: r}
}

// forWaiting returns a heap copy of a with the channels that waiting needs.
func (a attempt) forWaiting() *attempt {
	a.woken, a.grants = make(chan struct{}, 1), make(chan driver.Grant, 4)
	return &a
}

// delayedAttempt returns an attempt whose first try is due at nextTry. lastErr
// is the error of the key's last try, whichever goroutine made it.
func (c *Coordinator) delayedAttempt(p *Params, nextTry time.Time, lastErr error) *attempt {
	a := c.newAttempt(p).forWaiting()
	a.nextTry, a.lastErr = nextTry, lastErr
	return a
}

// tryFirst makes the first try. If that fails or the store panics, it sets
// *unfinished to the attempt, which the caller must retry, pass on or close.
func (c *Coordinator) tryFirst(
	ctx context.Context, p *Params, others contention, unfinished **attempt,
) (l *lease.Lease, err error) {
	if next := c.queuedAttempt(p, others); next != nil {
		*unfinished = next
		if l, err = next.try(ctx); err == nil {
			next.unsubscribe()
		}
		return l, err
	}
	a := c.newAttempt(p)
	a.contention = others
	defer func() {
		if l == nil {
			*unfinished = a.forWaiting()
		}
	}()
	return a.try(ctx)
}

// queuedAttempt returns an attempt that joins the wait queue with its first
// try, or nil. This requires that the process waited for the key a moment ago:
// the lock is then probably contended, and the grant subscription still exists.
func (c *Coordinator) queuedAttempt(p *Params, others contention) *attempt {
	if c.queuer == nil || p.Try || time.Now().UnixNano()-c.lastQueued.Load() > int64(time.Second) {
		return nil
	}
	a := c.newAttempt(p).forWaiting()
	if a.subscribeGrants(context.Background(), true) != nil {
		return nil
	}
	a.contention = others
	return a
}

// errLate means that too little of the TTL was left when the reply arrived. The
// next try finds its own token in the key and resets the TTL.
var errLate = fmt.Errorf("%w: granted too late to use the lease", driver.ErrUnknown)

// try accepts a pending grant message or sends one acquire command.
func (a *attempt) try(ctx context.Context) (*lease.Lease, error) {
	if a.lastErr == nil {
		var cancel context.CancelFunc
		ctx, cancel = a.params.firstTryContext(ctx)
		defer cancel()
	}
	granted := a.granted != nil
	if granted {
		if l, err := a.accept(ctx); l != nil || err != nil {
			return l, err
		}
	}
	req := a.nextRequest()
	req.Granted = granted
	sent, returned := lease.Now(), false
	defer func() {
		if !returned { // panic or Goexit in the store: the outcome is unknown
			a.inDoubt.Add()
		}
	}()
	reply, err := a.store.Acquire(ctx, req)
	returned = true
	return a.handleReply(ctx, &req, sent, &reply, err)
}

// nextRequest returns the next request and marks its token as sent.
func (a *attempt) nextRequest() driver.AcquireRequest {
	r := &a.request
	r.Reserve = 0
	if r.Fence != driver.FenceOff && a.params.Terms.Handoffs > 0 && a.queue.waiting(r.Key.Lock) > 0 {
		r.Reserve = max(int(a.params.Terms.Handoffs), a.contention.streakLimit)
	}
	if r.Token == "" {
		r.Token = a.tokenFor(r.Key.Lock)
	}
	req := *r
	req.Wait, req.Exclusive = a.receivesGrants && !a.params.Try, a.params.Exclusive
	req.WantHolder = req.WantHolder || a.params.Once
	r.WantHolder, r.Resent = true, true
	return req
}

// handleReply records the reply to req and, on success, returns the lease. A
// success is unusable if ctx has ended or at most a quarter of the TTL is left.
// It then counts as in doubt, so that it is either retried or rolled back.
func (a *attempt) handleReply(
	ctx context.Context,
	req *driver.AcquireRequest,
	sent lease.Instant,
	reply *driver.AcquireReply,
	err error,
) (*lease.Lease, error) {
	r := &a.request
	a.trackToken(req, reply, err)
	a.dequeued = reply.PlaceLost && harmless(err) &&
		!errors.Is(err, driver.ErrNotReplicated) && !errors.Is(err, driver.ErrGracePeriod)
	if !req.Resent {
		a.lastCheck, a.maxCheckGap = sent.Time, 0
	}
	if err != nil {
		a.remaining = reply.Remaining
		a.holderIgnoresQueue, a.ahead = reply.Deaf, reply.Ahead
		a.holderChanged, a.holder = reply.Holder != a.holder, reply.Holder
		if reply.Place != "" && errors.Is(err, driver.ErrHeld) {
			a.seenQueued = sent.OrAt(reply.Sent)
			a.lastCheck, a.maxCheckGap = a.seenQueued.Time, max(a.maxCheckGap, time.Since(a.lastCheck))
		}
		if errors.Is(err, driver.ErrDone) {
			a.dismissOnce(r.Key.Lock, sent.Time)
		}
		if grace := gracePeriodOf(err); grace != nil && a.params.Observer != nil {
			a.params.Observer.GracePeriod(grace)
		}
		return nil, schema.WithHolder(err, reply)
	}
	sent = sent.OrAt(reply.Sent)
	if ctx.Err() != nil {
		a.inDoubt.Add()
		a.lastErr = nil // an earlier ErrHeld is no longer true
		return nil, errwrap.Context(ctx)
	}
	if time.Until(sent.Time.Add(r.TTL-lease.Drift(r.TTL))) <= r.TTL/4 {
		a.inDoubt.Add()
		a.lastUnknown = errLate
		return nil, errLate
	}
	acquired := lease.Acquired{Sent: sent, Fence: reply.Fence,
		FromQueue: reply.AlreadyOurs && !reply.WasFree && req.Place != ""}
	if !reply.AlreadyOurs { // otherwise the command reserved no fences
		acquired.Reserved = int64(r.Reserve)
	}
	return a.newLease(&acquired), nil
}

// newLease ends the attempt with a lease. t holds what the reply or the grant
// message says; the rest is the same on every route.
func (a *attempt) newLease(t *lease.Acquired) *lease.Lease {
	a.request.Place = ""
	t.Key, t.Token, t.Terms, t.InDoubt = a.request.Key, a.request.Token, a.params.Terms, a.inDoubt
	t.StreakLimit, t.Yields = a.contention.streakLimit, a.contention.yields
	return lease.New(a.schedule, t)
}

// accept turns a grant message into a lease without a round trip. It returns
// nil, nil if the message cannot be trusted or too little of the grant is left;
// a command must then confirm the grant.
//
// The deadline counts from seenQueued. The release ran after the command that
// last found the token queued, so the key's TTL started after that command was
// sent. The client enqueues a token only once, so the message cannot belong to
// an older grant.
//
// A hook or proxy that repeats a command can still queue a token twice. An
// older grant goes unnoticed only if it began and expired between two checks,
// so after a gap that long the message is confirmed too.
func (a *attempt) accept(ctx context.Context) (*lease.Lease, error) {
	g := a.granted
	a.granted = nil
	switch {
	case ctx.Err() != nil:
		a.lastErr = nil // an earlier ErrHeld is no longer true
		return nil, errwrap.Context(ctx)
	case a.params.Exclusive: // the semaphore may have been resized meanwhile
		return nil, nil
	case a.request.Key.Durability != nil: // a release checks neither the epoch nor the replicas
		return nil, nil
	case a.maxCheckGap >= g.Lasts-lease.Drift(g.Lasts):
		return nil, nil
	case a.seenQueued.Time.IsZero(),
		time.Until(a.seenQueued.Time.Add(g.Lasts-lease.Drift(g.Lasts))) <= g.Lasts/4:
		return nil, nil
	}
	acquired := lease.Acquired{
		Sent: a.seenQueued, InitialTTL: g.Lasts, Fence: g.Fence, FromQueue: true,
	}
	if a.request.Fence != driver.FenceOff {
		acquired.Reserved = int64(a.reservedFences)
	}
	return a.newLease(&acquired), nil
}
