package transport

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock/internal/sched"
)

// request is a message that goes through the queue.
type request struct {
	budget
	item  sched.QueueItem[*request]
	m     *Message
	batch *batch     // nil while queued
	told  bool       // it was sent errOverdue
	done  chan error // receives the result, errOverdue, or both
}

var errOverdue = errors.New("the time limit has passed")

// processQueued queues m and waits for its result. The caller has no timer, so
// waiting costs nothing however long the queue is.
func (b *Batcher) processQueued(ctx context.Context, m *Message, limit time.Duration) error {
	r := &request{budget: b.newBudget(ctx, limit), m: m, done: make(chan error, 2)}
	if ctx.Err() != nil {
		return r.notSent()
	}
	r.queued = true
	r.item = sched.QueueItem[*request]{Value: r, Priority: m.Priority}
	b.mu.Lock()
	b.queue.Push(&r.item)
	b.shortest = min(b.shortest, r.limit)
	if !b.watching {
		b.watchAfterLocked(min(quick, b.shortest))
	}
	b.dispatchLocked()
	b.mu.Unlock()
	if err, ok := receive(ctx, m, r.done, nil); ok && err != errOverdue {
		return err
	}
	err := b.abandon(r)
	b.record(r.budget, err)
	return err
}

// abandon stops waiting for r and returns its error.
func (b *Batcher) abandon(r *request) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.batch == nil {
		b.queue.Remove(&r.item)
		return r.notSent()
	}
	err := r.abandon(r.m)
	r.batch.pending--
	if r.batch.pending == 0 {
		b.endLocked(r.batch)
	}
	return err
}

func (b *Batcher) watchAfterLocked(d time.Duration) {
	b.watching = true
	due := time.Now().Add(d)
	time.AfterFunc(d, func() { b.watch(due) })
}

// watch tells the callers whose time limit has passed, and schedules itself again
// while any are left. It looks at the queue only if the server has gone quiet.
func (b *Batcher) watch(due time.Time) {
	server := b.primary.state(due)
	b.mu.Lock()
	defer b.mu.Unlock()
	next := min(quick, b.shortest)
	check := func(r *request) (overdue bool) {
		if left := r.wait(r.m, server, r.batch == nil).left(); left > 0 {
			next = min(next, left)
		} else if !r.told {
			r.told = true
			r.done <- errOverdue
		}
		return r.told
	}
	if left := server.replied.Add(b.shortest).Sub(server.now); left > 0 {
		next = min(next, left)
	} else {
		b.queue.Dismiss(check)
	}
	for _, bt := range b.inFlight {
		for _, r := range bt.requests {
			check(r)
		}
	}
	if b.queue.Len()+len(b.inFlight) == 0 {
		b.watching, b.shortest = false, noLimit
		return
	}
	// Reviewing a long queue for each caller's limit in turn would take all the CPU.
	b.watchAfterLocked(max(next, min(time.Duration(b.queue.Len())*time.Microsecond, quick)))
}
