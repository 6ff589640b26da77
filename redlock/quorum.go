package redlock

import (
	"context"
	"errors"
	"log/slog"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/borrow"
	"github.com/lock/lock/internal/capability"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/refusal"
	"github.com/lock/lock/internal/sched"
)

const (
	maxUnresponsive = 512  // in-flight limit for an unresponsive node that no quorum needs: see admit
	maxInFlight     = 4096 // the same for any other node; further commands fail at once
	sweeps          = 8    // concurrent cleanups per node
	maxSweeps       = 1024 // pending cleanups on a failing node; further keys just expire

	unresponsiveAfter = 100 * time.Millisecond // time without any reply
	maxNodeTimeout    = time.Second
	maxRenewal        = 3 * time.Second // timeout for a pipeline of renewals
)

// nodeTimeout returns the timeout of one command. It is well below the TTL, so
// that an unresponsive node cannot cost the lease.
func nodeTimeout(ttl time.Duration) time.Duration {
	return min(max(ttl/20, 250*time.Millisecond), ttl/2, maxNodeTimeout)
}

// node is one member of the quorum, with its load and health.
type node struct {
	driver.Store
	busy      atomic.Int32 // commands in flight
	began     time.Time
	lastReply atomic.Int64 // in nanoseconds since began
	latency   atomic.Int64 // decaying maximum in nanoseconds; zero if unknown
	roundTrip atomic.Int64 // in nanoseconds: see recordRoundTrip
	samples   atomic.Int64 // replies that roundTrip is based on
	failed    atomic.Int32 // consecutive commands without a reply, sent or not
	missed    atomic.Int64 // consecutive commands sent without a reply
	health    health
	sweeper   *sched.Sweeper
	quorum    *quorum

	noQueue  refusal.Cache[string] // lock keys for which it has refused an enqueue
	noGrants refusal.Cache[string] // and for which subscribing to grants has failed
}

// recordLatency updates the node's latency and failure count.
func (n *node) recordLatency(d time.Duration, err error) {
	switch {
	case err == nil, errors.Is(err, driver.ErrHeld), errors.Is(err, driver.ErrLost):
		before := n.latency.Load()
		n.latency.Store(max(int64(d), before-before/8, 1))
		n.recordRoundTrip(d)
		n.failed.Store(0)
	case !errors.Is(err, driver.ErrUnknown) && errors.As(err, new(redis.Error)):
		// Responsive; the error may be specific to the key.
	default:
		n.failed.Add(1)
	}
}

// slowest returns the highest recent latency among the responsive members of
// nodes. known is false if one of them has not been measured.
func (q *quorum) slowest(nodes set) (d time.Duration, known bool) {
	known = true
	for i, n := range q.nodes {
		if nodes.has(i) && n.failed.Load() == 0 {
			latency := n.latency.Load()
			d = max(d, time.Duration(latency))
			known = known && latency != 0
		}
	}
	return d, known
}

// unresponsive returns the nodes whose last command got no reply.
func (q *quorum) unresponsive() (nodes set) {
	for i, n := range q.nodes {
		if n.failed.Load() > 0 {
			nodes.add(i)
		}
	}
	return nodes
}

// withoutQueue returns the nodes that have refused an enqueue for key, or are
// unresponsive. One failure is not enough, because a waiter that queues on a
// different node from the rest is served late.
func (q *quorum) withoutQueue(key driver.Key) (nodes set) {
	for i, n := range q.nodes {
		if n.failed.Load() > 1 || n.noQueue.Has(key.Lock) {
			nodes.add(i)
		}
	}
	return nodes
}

// unanswered returns the value for a request's Unanswered field.
func (n *node) unanswered() int { return int(n.missed.Load()) }

// recordReply resets or increments the count of unanswered commands.
func (n *node) recordReply(yes bool) {
	if yes {
		n.missed.Store(0)
	} else {
		n.missed.Add(1)
	}
}

// admit reports whether a command may be sent. If so, finish must follow.
func (n *node) admit() bool {
	switch busy := n.busy.Add(1); {
	case busy <= maxUnresponsive:
		return true
	case int(busy) <= 2*n.quorum.admission.count(): // on a slow link, no reply to these is due yet
		return true
	case busy <= maxInFlight && (n.justReplied() || !n.quorum.justReplied()): // a quorum may need it
		return true
	}
	n.busy.Add(-1)
	return false
}

func (n *node) justReplied() bool {
	return time.Since(n.began)-time.Duration(n.lastReply.Load()) < unresponsiveAfter
}

// justReplied reports whether a majority of the nodes have.
func (q *quorum) justReplied() bool {
	replied := 0
	for _, n := range q.nodes {
		if n.justReplied() {
			replied++
		}
	}
	return replied >= q.need
}

func (n *node) finish(err error) {
	n.busy.Add(-1)
	if !errors.Is(err, driver.ErrUnknown) && !errors.Is(err, context.DeadlineExceeded) {
		n.lastReply.Store(int64(time.Since(n.began)))
	}
}

// releaseIsFinal reports whether a release that returned err needs no retry or
// cannot benefit from one.
func releaseIsFinal(err error) bool {
	return err == nil || errors.Is(err, driver.ErrLost) || driver.IsPermanent(err)
}

// cleanUp retries a release on node i in the background until it succeeds or
// the deadline passes. With inDoubt a delayed command may still set the key, so
// it continues until the deadline.
func (q *quorum) cleanUp(i int, r request, until time.Time, inDoubt bool) {
	n := q.nodes[i]
	if n.sweeper.Pending() >= maxSweeps && n.failed.Load() > 0 {
		q.endRollback(r.key, r.token, i)
		return
	}
	time.AfterFunc(time.Until(until), func() { q.endRollback(r.key, r.token, i) })
	keep := time.Now().Add(r.keep)
	n.sweeper.Add(sched.Task{Until: until, Do: func(ctx context.Context) sched.Progress {
		if r.keep > 0 {
			r.keep = max(time.Until(keep), time.Millisecond)
		}
		_, err := release(n.Store, ctx, r)
		q.monitor(i, err)
		switch {
		case !releaseIsFinal(err):
			return sched.Failed
		case inDoubt:
			return sched.Incomplete
		}
		q.endRollback(r.key, r.token, i)
		return sched.Complete
	}})
}

// quorum is a Store over all nodes. It sends each request to them concurrently
// and returns as soon as the outcome is decided.
type quorum struct {
	nodes []*node
	need  int
	all   set
	busy  sched.Counter // node calls in flight
	ids   identities

	logger *slog.Logger // nil: slog.Default()

	admission   admission
	contextKeys borrow.Keys // that the nodes' hooks look up

	firstFailure func() time.Time // returns when it was first called: see connecting

	lastQueued atomic.Int32 // the node on which a survey last found waiters, or -1

	mu        sync.Mutex                // guards all below
	tokens    map[string]*tokenState    // tokens with acquires in flight or in doubt
	acquired  sync.Cond                 // signalled when such an acquire ends
	rollbacks map[string]map[string]set // nodes with a rollback pending, by key and token hash
	queues    map[string]*waitQueue     // the queues that this process uses, by key
}

var (
	_ driver.FenceRaiser = (*quorum)(nil)
	_ driver.KeySharer   = (*quorum)(nil)
	_ driver.Queuer      = (*quorum)(nil)
	_ driver.Inspector   = (*quorum)(nil)

	_ capability.LoggerSetter       = (*quorum)(nil)
	_ capability.PoolReporter       = (*quorum)(nil)
	_ capability.ContextKeyRecorder = (*quorum)(nil)
	_ capability.VoteAwaiter        = (*quorum)(nil)
)

func newQuorum(stores []driver.Store) *quorum {
	q := &quorum{
		need: len(stores)/2 + 1, all: 1<<len(stores) - 1, tokens: map[string]*tokenState{},
		rollbacks: map[string]map[string]set{}, queues: map[string]*waitQueue{},
		firstFailure: sync.OnceValue(time.Now),
	}
	for _, s := range stores {
		q.nodes = append(q.nodes, &node{
			Store: s, began: time.Now(), quorum: q,
			sweeper: sched.NewSweeper(observe.CleanupContext, sweeps, maxNodeTimeout),
		})
	}
	q.lastQueued.Store(-1)
	q.acquired.L = &q.mu
	return q
}

// Wait blocks until no node has background work.
func (q *quorum) Wait(ctx context.Context) error {
	for {
		if err := q.busy.Wait(ctx); err != nil {
			return err
		}
		for _, n := range q.nodes {
			if err := n.sweeper.Wait(ctx); err != nil {
				return err
			}
			if err := n.Store.Wait(ctx); err != nil {
				return err
			}
		}
		if q.isIdle() {
			return nil
		}
	}
}

// isIdle reports whether no calls or cleanups remain. It checks the calls first,
// because a call schedules its cleanup before it ends.
func (q *quorum) isIdle() bool {
	if q.busy.Count() > 0 {
		return false
	}
	return !slices.ContainsFunc(q.nodes, func(n *node) bool { return n.sweeper.Pending() > 0 })
}

// set is a bit set of node indexes.
type set uint16

func (s set) has(i int) bool { return s>>i&1 == 1 }
func (s set) len() int       { return bits.OnesCount16(uint16(s)) }

func (s *set) add(i int)    { *s |= 1 << i }
func (s *set) remove(i int) { *s &^= 1 << i }

// ContextKeys returns the context keys that the nodes' hooks have looked up.
func (q *quorum) ContextKeys(string) *borrow.Keys { return &q.contextKeys }
