package transport

import (
	"errors"
	"sync"
	"time"

	"github.com/lock/lock/internal/borrow"
	"github.com/lock/lock/internal/sched"
)

// A queue holds the commands that wait for a connection (see pool) or for a
// pipeline (see Batcher). One timer enforces all their time limits, so waiting
// costs nothing however long the queue is.
type queue struct {
	pool *pool

	mu       sync.Mutex // guards the fields below, and all requests and batches
	waiting  sched.Queue[*request]
	inFlight []*batch      // the batches that a caller still waits for, oldest first
	watching bool          // a call of watch is scheduled
	shortest time.Duration // the shortest time limit of any request since watching was set
}

// request is a message that goes through a queue.
type request struct {
	budget
	item     sched.QueueItem[*request]
	m        *Message
	dequeued bool
	batch    *batch     // set when a Batcher dequeues it
	told     bool       // watch has sent errOverdue on done
	done     chan error // receives errOverdue, the result (from a pool, nil on admission), or both

	// The batch of an abandoned request goes on without its caller, and must then stop
	// reading the caller's context. See request.detach.
	borrowed *borrow.Context // the caller's context as the batch uses it; set only in a batch of one
	detachMu sync.Mutex      // guards detached; held while the batch reads ctx
	detached bool
}

// errOverdue means that budget.left has run out, which can be long after budget.overdue.
var errOverdue = errors.New("the time limit has passed")

func newRequest(b budget, m *Message) *request {
	r := &request{budget: b, m: m, done: make(chan error, 2)}
	r.queued = true
	r.item = sched.QueueItem[*request]{Value: r, Priority: m.Priority}
	return r
}

func (q *queue) pushLocked(r *request) {
	q.waiting.Push(&r.item)
	if !q.watching {
		q.shortest = r.limit
		q.watchAfterLocked(min(checkInterval, r.limit))
	}
	q.shortest = min(q.shortest, r.limit)
}

// popLocked removes and returns the next request. Of its time in the queue, only the
// part since the server's last reply counts against its limit. For a persistent
// request none counts, because it may have been queued for a whole outage. A blocked
// request is no longer patient, since a connection to a silent server is not worth
// waiting for.
func (q *queue) popLocked() *request {
	r := q.waiting.Pop()
	r.dequeued = true
	if r.m.Priority == sched.Persistent {
		r.start = time.Now()
	} else if replied := q.pool.lastReply(); replied.After(r.start) {
		r.start = replied
	}
	r.patient = r.patient && !r.isBlocked()
	return r
}

func (q *queue) watchAfterLocked(d time.Duration) {
	q.watching = true
	due := time.Now().Add(d)
	time.AfterFunc(d, func() { q.watch(due) })
}

// watch sends errOverdue to the requests whose time has run out, and schedules itself
// again while any are queued or in flight. Each reply restarts the limits of queued
// requests, so it checks those only if there has been no reply for the shortest of
// their limits.
func (q *queue) watch(due time.Time) {
	server := q.pool.state(due)
	q.mu.Lock()
	defer q.mu.Unlock()
	next := min(checkInterval, q.shortest)
	check := func(r *request) (overdue bool) {
		if left := r.left(r.m, server, !r.dequeued); left > 0 {
			next = min(next, left)
		} else if !r.told {
			r.told = true
			r.done <- errOverdue
		}
		return r.told
	}
	if left := server.replied.Add(q.shortest).Sub(server.now); left > 0 {
		next = min(next, left)
	} else {
		q.waiting.Dismiss(check)
	}
	for _, bt := range q.inFlight {
		for _, r := range bt.requests {
			check(r)
		}
	}
	if q.waiting.Len()+len(q.inFlight) == 0 {
		q.watching = false
		return
	}
	// Each request runs out of time at a different moment, and scanning a long queue at
	// every one of them would take all the CPU. So the pause between two scans is at
	// least a microsecond for each queued request, up to checkInterval.
	q.watchAfterLocked(max(next, min(time.Duration(q.waiting.Len())*time.Microsecond, checkInterval)))
}
