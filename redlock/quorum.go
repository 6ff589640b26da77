package redlock

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/transport"
)

const (
	inFlight  = 512  // commands under way at a node that does not answer: beyond that it counts as failed at once
	manyMore  = 4096 // the same at a node that answers
	sweeps    = 8    // clean-ups of a node at a time
	maxSweeps = 1024 // unfinished clean-ups of a failing node: beyond that a key is left to its TTL

	noAnswerFor = 100 * time.Millisecond // a node that has answered nothing for so long does not answer
	maxPatience = time.Second
	maxRenewal  = 3 * time.Second // for the answer to a pipeline of renewals
)

// patience is how long one node is given for a command: well under the TTL, so that a silent one costs no lease.
func patience(ttl time.Duration) time.Duration {
	return min(max(ttl/20, 250*time.Millisecond), ttl/2, maxPatience)
}

// node is one of the nodes, and what is under way there.
type node struct {
	driver.Store
	busy    atomic.Int32 // commands
	began   time.Time
	heard   atomic.Int64 // when it last answered, in nanoseconds since began
	lately  atomic.Int64 // how long its answers took lately, in nanoseconds: a maximum that decays; zero if there were none
	failed  atomic.Int32 // commands in a row without an answer, whether they were sent or not
	missed  atomic.Int64 // commands in a row that were sent, and not answered
	sweeper *sched.Sweeper

	noQueue transport.RefusalCache[string] // lock keys for which it has refused an enqueue
}

// took remembers how long a command took.
func (n *node) took(d time.Duration, err error) {
	switch {
	case err == nil, errors.Is(err, driver.ErrHeld), errors.Is(err, driver.ErrLost):
		before := n.lately.Load()
		n.lately.Store(max(int64(d), before-before/8, 1))
		n.failed.Store(0)
	case !errors.Is(err, driver.ErrUnknown) && errors.As(err, new(redis.Error)): // it answers, and refuses this command, maybe for its key
	default:
		n.failed.Add(1)
	}
}

// slowest returns how long the slowest of nodes took lately, of those that answer. It is not known if one of them was never asked.
func (q *quorum) slowest(nodes set) (d time.Duration, known bool) {
	known = true
	for i, n := range q.nodes {
		if nodes.has(i) && n.failed.Load() == 0 {
			lately := n.lately.Load()
			d = max(d, time.Duration(lately))
			known = known && lately != 0
		}
	}
	return d, known
}

// silent returns the nodes whose last command had no answer.
func (q *quorum) silent() (nodes set) {
	for i, n := range q.nodes {
		if n.failed.Load() > 0 {
			nodes.add(i)
		}
	}
	return nodes
}

// lineless returns the nodes that have refused an enqueue for key, or do not
// answer. One failure is not enough, because a waiter that queues on another node
// than the rest is served late.
func (q *quorum) lineless(key driver.Key) (nodes set) {
	for i, n := range q.nodes {
		if n.failed.Load() > 1 || n.noQueue.Has(key.Lock) {
			nodes.add(i)
		}
	}
	return nodes
}

// unanswered returns how many commands in a row the node has not answered: what a request is to say.
func (n *node) unanswered() int { return int(n.missed.Load()) }

// answered counts those.
func (n *node) answered(yes bool) {
	if yes {
		n.missed.Store(0)
	} else {
		n.missed.Add(1)
	}
}

// enter tells whether a command may be sent; then leave must follow.
func (n *node) enter() bool {
	switch busy := n.busy.Add(1); {
	case busy <= inFlight:
		return true
	case busy <= manyMore && time.Since(n.began)-time.Duration(n.heard.Load()) < noAnswerFor:
		return true
	}
	n.busy.Add(-1)
	return false
}

func (n *node) leave(err error) {
	n.busy.Add(-1)
	if !errors.Is(err, driver.ErrUnknown) && !errors.Is(err, context.DeadlineExceeded) {
		n.heard.Store(int64(time.Since(n.began)))
	}
}

// over tells whether there is nothing more to release at a node that has answered a release with err, or no way to.
func over(err error) bool {
	return err == nil || errors.Is(err, driver.ErrLost) || driver.IsPermanent(err)
}

// clear releases at a node, in the background, until that has worked. If the key may come yet, it goes on until then.
func (q *quorum) clear(i int, r request, until time.Time, mayCome bool) {
	n := q.nodes[i]
	if n.sweeper.Pending() >= maxSweeps && n.failed.Load() > 0 {
		q.gone(r.key, r.token, i)
		return
	}
	time.AfterFunc(time.Until(until), func() { q.gone(r.key, r.token, i) })
	keep := time.Now().Add(r.keep)
	n.sweeper.Add(sched.Task{Until: until, Do: func(ctx context.Context) bool {
		if r.keep > 0 {
			r.keep = max(time.Until(keep), time.Millisecond)
		}
		_, err := release(n.Store, ctx, r)
		if mayCome || !over(err) {
			return false
		}
		q.gone(r.key, r.token, i)
		return true
	}})
}

// quorum is the Store over all nodes. Whatever it asks it asks them at the same time, and answers as soon as that is
// decided.
type quorum struct {
	nodes []*node
	need  int
	all   set
	votes sync.Pool
	ids   identities

	mu     sync.Mutex                // guards all below
	tokens map[string]*token         // of which some node may have more to say
	given  map[string]map[string]set // nodes that may still have a token that a vote has given back, by key and hash
	lines  map[string]*line          // where this process stands in line, by key
	busy   int                       // calls of nodes that have not returned
	idle   chan struct{}             // closed when busy becomes 0; nil while nobody waits for that
}

var _ driver.Queuer = (*quorum)(nil)

func newQuorum(stores []driver.Store) *quorum {
	q := &quorum{need: len(stores)/2 + 1, all: 1<<len(stores) - 1, tokens: map[string]*token{}, given: map[string]map[string]set{}, lines: map[string]*line{}}
	for _, s := range stores {
		q.nodes = append(q.nodes, &node{Store: s, began: time.Now(), sweeper: sched.NewSweeper(transport.CleanupContext, sweeps, maxPatience)})
	}
	q.votes.New = func() any { return newVote(q) }
	return q
}

func (q *quorum) count(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.countLocked(n)
}

func (q *quorum) countLocked(n int) {
	q.busy += n
	if q.busy == 0 && q.idle != nil {
		close(q.idle)
		q.idle = nil
	}
}

// Wait waits for all that goes on in the background, at each node.
func (q *quorum) Wait(ctx context.Context) error {
	for {
		if err := q.wait(ctx); err != nil {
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
		if q.still() {
			return nil
		}
	}
}

func (q *quorum) wait(ctx context.Context) error {
	q.mu.Lock()
	if q.busy == 0 {
		q.mu.Unlock()
		return nil
	}
	if q.idle == nil {
		q.idle = make(chan struct{})
	}
	idle := q.idle
	q.mu.Unlock()
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (q *quorum) still() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, n := range q.nodes {
		if n.sweeper.Pending() > 0 {
			return false
		}
	}
	return q.busy == 0
}

// set is a set of nodes, a bit for each.
type set uint16

func (s set) has(i int) bool { return s>>i&1 == 1 }

func (s *set) add(i int)    { *s |= 1 << i }
func (s *set) remove(i int) { *s &^= 1 << i }
