package redlock

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/capability"
)

// To audit this package, read the voting in op.go, vote.go and count.go, and then
// acquire.go, renew.go, release.go and fence.go. token.go restores a lost token, and
// identity.go detects a server that is listed twice. survey.go chooses the node on
// which waiters queue, queue.go waits in that node's queue, and subscribe.go listens
// for releases on all nodes. health.go logs the nodes that keep failing.

// request holds the arguments of any operation, so that all share the voting
// code. Each uses only some fields. Package driver documents them.
type request struct {
	key        driver.Key
	token      string
	owner      string
	ttl        time.Duration
	limit      time.Duration // per-node timeout
	unanswered int

	fence      driver.FenceMode
	fences     int   // how many to reserve for later grants
	floor      int64 // the counter is raised to at least this
	wantHolder bool
	resent     bool
	queueNode  set    // the node whose queue granted the key to this token
	entry      string // the token's queue entry

	afterRelease bool // the previous holder's release may still be in flight

	held func() bool

	keep     time.Duration
	minHold  bool
	from     string
	quiet    bool
	reusable bool
}

// leaseEnded reports whether the holder is known to have ended the lease.
func (r *request) leaseEnded() bool { return r.held != nil && !r.held() }

// result is the reply of one node. Each operation sets only some fields.
type result struct {
	driver.AcquireReply // of an acquire or enqueue; a renewal sets Fence

	waiting        int // of a survey
	listeners      int
	passed         bool
	fairnessWindow time.Duration
	publishErr     error
}

// op is an operation that a vote runs on each node.
type op struct {
	call func(driver.Store, context.Context, request) (result, error)
	// monitor, if set, records every outcome in the node's health. It is not set for the
	// wait queue's operations, because a node that refuses those can still vote.
	monitor func(q *quorum, i int, err error)
	// after, if set, is called for every reply, even after the caller has
	// stopped waiting.
	after func(v *vote, i int, reply result, err error)
}

// opRollback undoes a failed vote. opRelease ends a lease that was held.
var (
	opAcquire = &op{call: acquire, monitor: (*quorum).monitorAcquire,
		after: func(v *vote, i int, _ result, err error) { v.q.endAcquire(&v.req, i, err) }}
	opRollback = &op{call: release, monitor: (*quorum).monitor,
		after: func(v *vote, i int, _ result, err error) { v.ensureReleased(i, err) }}
	opRelease = &op{call: release, monitor: (*quorum).monitor,
		after: func(v *vote, i int, _ result, err error) { v.afterRelease(i, err) }}
	opRenew   = &op{call: renew, monitor: (*quorum).monitor}
	opRaise   = &op{call: raise, monitor: (*quorum).monitor}
	opEnqueue = &op{call: enqueue, after: (*vote).afterEnqueue}
	opSurvey  = &op{call: queueLength}
)

func acquire(s driver.Store, ctx context.Context, r request) (result, error) {
	a, err := s.Acquire(ctx, driver.AcquireRequest{
		Key: r.key, Token: r.token, TTL: r.ttl, Fence: r.fence, Reserve: r.fences, Owner: r.owner,
		WantHolder: r.wantHolder, Resent: r.resent, Limit: r.limit, Unanswered: r.unanswered,
	})
	return result{AcquireReply: a}, err
}

// maxQueuedTTL caps the key that a queue grants. The vote that follows raises it,
// so a longer one would only let a dead waiter stall the queue for longer.
const maxQueuedTTL = 1600 * time.Millisecond

func enqueue(s driver.Store, ctx context.Context, r request) (result, error) {
	a, err := s.Acquire(ctx, driver.AcquireRequest{
		Key: r.key, Token: r.token, TTL: min(r.ttl, maxQueuedTTL), Fence: r.fence, Reserve: r.fences,
		Owner: r.owner, Wait: true, Entry: r.entry,
		WantHolder: true, Resent: r.resent, Limit: r.limit, Unanswered: r.unanswered,
	})
	return result{AcquireReply: a}, err
}

// renewal converts r to a node's RenewRequest.
func (r *request) renewal() driver.RenewRequest {
	return driver.RenewRequest{
		Key: r.key, Token: r.token, Owner: r.owner, TTL: r.ttl, Held: r.held,
		Unanswered: r.unanswered, Grants: r.fences, Fence: r.fence, Floor: r.floor,
	}
}

func renew(s driver.Store, ctx context.Context, r request) (a result, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.limit)
	defer cancel()
	s.Renew(ctx, []driver.RenewRequest{r.renewal()}, func(_ int, reply driver.RenewReply, e error) {
		a.Fence = reply.Fence
		a.listeners = reply.Listeners
		err = e
	})
	return a, err
}

func release(s driver.Store, ctx context.Context, r request) (result, error) {
	a, err := s.Release(ctx, driver.ReleaseRequest{
		Key: r.key, Token: r.token, TTL: r.ttl, Keep: r.keep, MinHold: r.minHold,
		From: r.from, Quiet: r.quiet, Entry: r.entry, Limit: r.limit, Unanswered: r.unanswered,
	})
	return result{
		passed: a.Passed, fairnessWindow: a.FairnessWindow, listeners: a.Listeners, publishErr: a.PublishErr,
	}, err
}

func raise(s driver.Store, ctx context.Context, r request) (result, error) {
	raiser, ok := s.(driver.FenceRaiser)
	if !ok {
		return result{}, driver.Permanent(errors.ErrUnsupported)
	}
	ctx, cancel := context.WithTimeout(ctx, r.limit)
	defer cancel()
	return result{}, raiser.RaiseFence(ctx, driver.RaiseRequest{
		Key: r.key, TTL: r.ttl, AtLeast: r.floor, Unanswered: r.unanswered,
	})
}

func queueLength(s driver.Store, ctx context.Context, r request) (result, error) {
	n, err := s.(capability.QueueCounter).QueueLength(ctx, r.key, r.limit)
	return result{waiting: n}, err
}
