package redlock

import (
	"context"
	"fmt"
	"sync"

	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/sched"
)

// maxAdmitted limits the votes in progress to what a node's three pipelines can
// carry at once. Fewer would waste a slow link, and more would wait on the nodes.
const maxAdmitted = 3 * 256

// admission queues the callers of an overloaded quorum. They must wait before
// their vote, not on each node: the nodes' queues would drift apart, and the wait
// would count against the lease.
type admission struct {
	mu      sync.Mutex // guards the fields below
	running int
	waiting sched.Queue[chan bool] // each receives whether it is admitted
}

// count returns the number of admitted callers.
func (a *admission) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.running
}

// unreachableError is what a waiting caller gets when too few nodes reply.
type unreachableError struct{}

func (unreachableError) Error() string {
	return ErrNoQuorum.Error() + ": not sent, because earlier commands got no reply"
}

func (unreachableError) Unwrap() error { return ErrNoQuorum }

// Unanswered reports this as an outage, so that a waiting caller's next try stays
// queued: see driver.Unanswered and driver.AcquireRequest.Persistent.
func (unreachableError) Unanswered() bool { return true }

var _ errwrap.UnansweredError = unreachableError{}

// enter waits for the caller's turn. Unless it fails, leave must follow.
func (q *quorum) enter(ctx context.Context, p sched.Priority) error {
	a := &q.admission
	a.mu.Lock()
	if a.running < maxAdmitted {
		a.running++
		a.mu.Unlock()
		return nil
	}
	it := &sched.QueueItem[chan bool]{Value: make(chan bool, 1), Priority: p}
	a.waiting.Push(it)
	a.mu.Unlock()
	select {
	case admitted := <-it.Value:
		if !admitted {
			return unreachableError{}
		}
		return nil
	case <-ctx.Done():
	}
	a.mu.Lock()
	a.waiting.Remove(it)
	a.mu.Unlock()
	if len(it.Value) > 0 && <-it.Value {
		q.leave()
	}
	return fmt.Errorf("not sent to Redis in time: %w", ctx.Err())
}

// leave admits the next caller. If too few nodes reply for a quorum, it first tells
// the waiting callers, so that their timeouts do not add up.
func (q *quorum) leave() {
	a := &q.admission
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.waiting.Len() > 0 && (q.all&^q.unresponsive()).len() < q.need {
		a.waiting.Dismiss(func(admitted chan bool) bool {
			admitted <- false
			return true
		})
	}
	if a.waiting.Len() > 0 {
		a.waiting.Pop() <- true
	} else {
		a.running--
	}
}
