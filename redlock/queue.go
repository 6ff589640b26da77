package redlock

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
)

// Waiting processes queue on one node (see survey.go). A release there grants
// that node's key to the queue head, which then runs a normal vote with one
// node already won. The queue decides only who votes first; votes alone decide
// who holds the lock.
//
// Processes may reach different nodes, so the queue head can find the lock held
// by a process that did not use this queue, and whose release would grant it
// nothing. It then joins the waiters on another node, if there are any, and
// otherwise falls back to subscribing to releases on all nodes.

const (
	// longestPause caps the backoff between the queue head's votes, unless node
	// latency is higher.
	longestPause = 4 * time.Millisecond

	noQueueFor     = 5 * time.Second // how long a key avoids a node's queue after a refusal
	bypassInterval = time.Second
)

// waitQueue records the node on which this process queues for a key. It is kept
// for surveyInterval after the last wait, so that the next needs no survey.
type waitQueue struct {
	node        int
	subscribers int         // active ListenForGrants calls
	idle        *time.Timer // forgets the waitQueue; nil before the first wait has ended
	holder      string      // the last seen holder of that node's key

	surveyed   time.Time // when the last survey began
	superseded bool      // that survey preferred another node
	bypassed   time.Time // when a stalled queue was last bypassed
}

// ListenForGrants subscribes to grants on the best node that accepts. The error matches
// errors.ErrUnsupported only if every responsive node refuses.
func (q *quorum) ListenForGrants(
	ctx context.Context, key driver.Key, ready bool, notify func(driver.Grant),
) (stop func(), err error) {
	if ready {
		i, ok := q.lastQueueNode(key)
		if !ok {
			return nil, errNeedsSurvey
		}
		return q.subscribeAt(ctx, i, key, true, notify)
	}
	var errs []error
	nodes, _ := q.survey(ctx, key)
	for _, i := range nodes {
		if stop, err = q.subscribeAt(ctx, i, key, false, notify); err == nil {
			return stop, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		errs = append(errs, &NodeError{i, err})
		q.nodes[i].noGrants.Add(key.Lock, err, noQueueFor)
	}
	for i, n := range q.nodes {
		if refusal := n.noQueue.Get(key.Lock); refusal != nil {
			errs = append(errs, &NodeError{i, refusal})
		}
	}
	if errs == nil {
		return nil, errUnresponsive
	}
	return nil, joinRefusals("no node has a usable wait queue", errs)
}

var (
	errNeedsSurvey  = errors.New("no queue node has been chosen")
	errUnresponsive = errors.New("no node is responding")
)

// lastQueueNode returns the node of the previous wait, unless another is known to
// be better. If that knowledge is old, it starts a survey for the next wait.
func (q *quorum) lastQueueNode(key driver.Key) (node int, ok bool) {
	avoid := q.withoutQueue(key) | q.slow()
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.queues[key.Lock]
	if l == nil || l.superseded || avoid.has(l.node) {
		return 0, false
	}
	if time.Since(l.surveyed) >= surveyInterval {
		l.surveyed = time.Now()
		q.busy.Go(func() {
			superseded := q.hasBetterQueue(observe.SubscriptionContext, key, l.node)
			q.mu.Lock()
			defer q.mu.Unlock()
			l.superseded = superseded
		})
	}
	return l.node, true
}

// subscribeAt subscribes to grants on node i. One node's grant is not the lock,
// so Lasts is cleared to make the waiter confirm it with Acquire.
func (q *quorum) subscribeAt(
	ctx context.Context, i int, key driver.Key, ready bool, notify func(driver.Grant),
) (func(), error) {
	n := q.nodes[i]
	queuer, ok := n.Store.(driver.Queuer)
	switch {
	case !ok:
		return nil, errors.ErrUnsupported
	case !n.admit():
		return nil, errBusy
	}
	stop, err := queuer.ListenForGrants(ctx, key, ready, func(g driver.Grant) {
		if g.Token != "" {
			g.Lasts = 0
		}
		notify(g)
	})
	n.finish(err)
	if err != nil {
		return nil, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.queues[key.Lock]
	if l == nil || l.node != i {
		l = &waitQueue{node: i}
		q.queues[key.Lock] = l
	}
	if !ready {
		n.noGrants.Delete(key.Lock)
		l.surveyed = time.Now()
		l.superseded = false
	}
	l.subscribers++
	return func() {
		stop()
		q.endWait(key.Lock, l)
	}, nil
}

// endWait records the end of a subscription, and forgets l once it is idle.
func (q *quorum) endWait(key string, l *waitQueue) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l.subscribers--
	if l.idle != nil {
		l.idle.Reset(surveyInterval)
		return
	}
	l.idle = time.AfterFunc(surveyInterval, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if l.subscribers == 0 && q.queues[key] == l {
			delete(q.queues, key)
		}
	})
}

// queueNode returns the node on which this process queues for key, if usable.
func (q *quorum) queueNode(key driver.Key) (node int, ok bool) {
	unusable := q.withoutQueue(key)
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.queues[key.Lock]
	if l == nil || unusable.has(l.node) {
		return 0, false
	}
	return l.node, true
}

// acquireQueued joins the queue or, as its head, votes. fallBack means that the
// queue is unusable: the token is rolled back, and a normal vote must follow.
func (q *quorum) acquireQueued(
	ctx context.Context, r request, granted bool,
) (reply driver.AcquireReply, fallBack bool, err error) {
	i, ok := q.queueNode(r.key)
	switch {
	case !ok && r.resent:
		q.leaveQueue(ctx, r)
		return reply, true, nil
	case !ok:
		return reply, true, nil
	case granted:
		return q.voteAsHead(ctx, r, i)
	}
	reply, err = q.enqueue(ctx, r, i)
	switch {
	case err == nil:
		wasFree := !reply.AlreadyOurs
		reply, fallBack, err = q.voteAsHead(ctx, r, i)
		reply.WasFree = wasFree
		return reply, fallBack, err
	case !errors.Is(err, driver.ErrHeld), errors.Is(err, driver.ErrGracePeriod): // a pause queues nobody
		r.entry = cmp.Or(r.entry, reply.Entry)
		q.leaveQueue(ctx, r)
		if ctx.Err() != nil {
			return driver.AcquireReply{TokenSpent: true}, false, err
		}
		if !errors.Is(err, driver.ErrUnknown) { // a missing reply is not a refusal
			q.nodes[i].noQueue.Add(r.key.Lock, err, noQueueFor)
		}
		return reply, true, err
	case errors.Is(err, driver.ErrDone):
		// One node's mark proves nothing, so vote. While it lasts this queue gets no
		// grant, and the waiter has to subscribe to releases on the other nodes.
		r.entry = reply.Entry
		reply.IgnoresQueue = true
		return q.bypassQueue(ctx, r, reply, driver.ErrHeld)
	case reply.Remaining > 0 && reply.Remaining <= r.limit:
		return reply, false, err // a vote could arrive after the expiry, and overtake the queue head
	case r.entry != "" && q.stalled(r.key, reply.Holder):
		return q.bypassQueue(ctx, r, reply, err)
	default:
		return reply, false, err
	}
}

// enqueue acquires node i's key or joins its queue.
func (q *quorum) enqueue(ctx context.Context, r request, i int) (driver.AcquireReply, error) {
	v := q.acquireAt(ctx, opEnqueue, r, i)
	if v.pending != 0 {
		return driver.AcquireReply{}, v.undecided(ctx)
	}
	return v.responses[i].reply.AcquireReply, v.responses[i].err
}

// voteAsHead votes for a token that holds node i's key. It retries briefly,
// because the previous holder's release may still be in flight. If the lock
// stays held, it rolls the token back.
func (q *quorum) voteAsHead(
	ctx context.Context, r request, i int,
) (reply driver.AcquireReply, fallBack bool, err error) {
	r.queueNode.add(i)
	longest, _ := q.slowest(q.all &^ q.slow())
	longest = max(longest, longestPause)
	r.resent = false // the other nodes have not seen the token
	r.wantHolder = false
	for pause := minJitter; ; pause *= 2 {
		r.afterRelease = pause <= longest
		got, again, err := q.acquireOnce(ctx, r)
		switch {
		case err == nil:
			return driver.AcquireReply{Fence: got.Fence, AlreadyOurs: true, Partial: got.Partial}, false, nil
		case !heldOrSplit(err): // acquireOnce rolled the token back
			return driver.AcquireReply{TokenSpent: true}, again, err
		case pause > longest || !sched.Sleep(ctx, pause/2+rand.N(pause/2)):
			q.leaveQueue(ctx, r)
			held := errors.Is(err, driver.ErrHeld)
			ignoresQueue := held && !q.hasBetterQueue(ctx, r.key, i)
			return driver.AcquireReply{
				TokenSpent: true, IgnoresQueue: ignoresQueue, Remaining: got.Remaining, Holder: got.Holder,
			}, !held, err
		}
		r.resent = true
		r.wantHolder = true
	}
}

// heldOrSplit reports whether a failed vote may succeed once a release in
// flight completes.
func heldOrSplit(err error) bool { return errors.Is(err, driver.ErrHeld) || errors.Is(err, ErrSplit) }

// stalled records the holder of the queue node's key and reports whether it is
// unchanged. It returns true at most once per bypassInterval.
func (q *quorum) stalled(key driver.Key, holder string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.queues[key.Lock]
	if l == nil {
		return false
	}
	same := l.holder == holder && holder != ""
	l.holder = holder
	if !same || time.Since(l.bypassed) < bypassInterval {
		return false
	}
	l.bypassed = time.Now()
	return true
}

// bypassQueue votes with a new token, because a stale key on the queue node
// alone would stall the queue while the lock is free. If the vote fails, the
// waiter stays queued and gets reply and held, or ErrDone if a quorum has a
// done mark.
//
// If the holder releases the lock just then, this vote can win ahead of the
// queue head. That is one reason why the order is only best effort.
func (q *quorum) bypassQueue(
	ctx context.Context, r request, reply driver.AcquireReply, held error,
) (driver.AcquireReply, bool, error) {
	fresh := r
	fresh.token = schema.NewToken()
	fresh.entry = ""
	fresh.resent = false
	fresh.wantHolder = true
	got, _, err := q.acquireOnce(ctx, fresh)
	if errors.Is(err, driver.ErrDone) {
		reply.IgnoresQueue = false
		held = err
	}
	if err != nil {
		return reply, false, held
	}
	q.leaveQueue(ctx, r)
	return driver.AcquireReply{
		Fence: got.Fence, AlreadyOurs: got.AlreadyOurs, Token: fresh.token,
		Partial: got.Partial,
	}, false, nil
}

// leaveQueue removes the token from all nodes in the background.
func (q *quorum) leaveQueue(ctx context.Context, r request) {
	v := q.release(ctx, opRollback, request{
		key: r.key, token: r.token, ttl: r.ttl, limit: r.limit, entry: r.entry,
	}, q.all, 0)
	v.detach()
}

// afterEnqueue removes the queue entry if the caller left before the reply.
func (v *vote) afterEnqueue(i int, reply result, err error) {
	v.q.endAcquire(&v.req, i, err)
	v.mu.Lock()
	late := v.pending.has(i) // it was not counted
	v.mu.Unlock()
	if late && v.req.entry == "" && reply.Entry != "" {
		r := request{
			key: v.req.key, token: v.req.token, ttl: v.req.ttl, limit: v.req.limit,
			entry: reply.Entry,
		}
		v.q.cleanUp(i, r, time.Now().Add(r.ttl), errors.Is(err, driver.ErrUnknown))
	}
}
