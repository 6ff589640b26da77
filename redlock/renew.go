package redlock

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/borrow"
	"github.com/lock/lock/internal/errwrap"
)

// Renew counts the nodes that currently hold the token. If they form a quorum,
// it restores the token on nodes that lost it.
func (q *quorum) Renew(
	ctx context.Context, as []driver.RenewRequest, done func(int, driver.RenewReply, error),
) {
	var wg sync.WaitGroup
	var plain []request
	var which []int // their indexes in as
	for i, a := range as {
		r := request{
			key: a.Key, token: a.Token, owner: a.Owner, ttl: a.TTL, limit: nodeTimeout(a.TTL),
			held: a.Held, unanswered: a.Unanswered,
		}
		if a.Grants == 0 {
			plain = append(plain, r)
			which = append(which, i)
			continue
		}
		r.fences = a.Grants
		r.fence = a.Fence
		r.floor = a.Floor
		wg.Go(func() {
			reply, err := q.reserve(ctx, r)
			done(i, reply, err)
		})
	}
	if len(plain) > 0 {
		q.renewAll(ctx, plain, func(k int, partial, err error) {
			done(which[k], driver.RenewReply{Partial: partial}, err)
		})
	}
	wg.Wait()
}

// reserve renews a lease and reserves fences. The block that ends at the
// highest reply exceeds all earlier fences, because every quorum overlaps the
// one that last agreed.
func (q *quorum) reserve(ctx context.Context, r request) (reply driver.RenewReply, err error) {
	v := q.startVote(ctx, opRenew, r, q.all)
	v.wait(ctx)
	if err := q.renewalError(ctx, r, &v.count); err != nil {
		return reply, err
	}
	reply.Listeners = v.listeners()
	if r.fence == driver.FenceOff {
		return reply, nil
	}
	f, failed := q.agree(ctx, v)
	if failed != nil {
		return driver.RenewReply{}, q.renewalError(ctx, r, failed)
	}
	reply.Fence = f
	return reply, nil
}

// renewalError returns the outcome of a renewal vote. It releases a lost lease
// on all nodes, so that remaining or delayed keys do not block others. There
// are two exceptions. If the holder has ended the lease, its own release may be
// why keys are missing, and a second one would make it report a loss. And a
// broken lock must block others until its holder releases it.
func (q *quorum) renewalError(ctx context.Context, r request, c *count) error {
	if c.won() {
		return nil
	}
	err := c.leaseError(ctx)
	if errors.Is(err, driver.ErrLost) && !errors.Is(err, driver.ErrBroken) && !r.leaseEnded() {
		left := request{key: r.key, token: r.token, ttl: r.ttl, limit: nodeTimeout(r.ttl)}
		q.release(ctx, opRollback, left, q.all, 0).detach()
	}
	return err
}

// batch renews many leases with one pipeline per node.
type batch struct {
	q    *quorum
	rs   []request
	done func(k int, partial, err error)

	mu      sync.Mutex // guards all below
	tallies []tally
	open    int           // leases that are not settled
	settled chan struct{} // closed when there are none
}

// tally is the count of one lease.
type tally struct {
	count
	settled bool
}

// renewAll renews leases and calls done with each outcome. partial holds node
// failures despite overall success.
func (q *quorum) renewAll(ctx context.Context, rs []request, done func(k int, partial, err error)) {
	b := &batch{
		q: q, rs: rs, done: done,
		tallies: make([]tally, len(rs)), open: len(rs), settled: make(chan struct{}),
	}
	responses := make([]response, len(rs)*len(q.nodes))
	for k := range rs {
		own := responses[k*len(q.nodes):][:len(q.nodes)]
		b.tallies[k] = tally{need: q.need, pending: q.all, responses: own}
	}
	borrowed := borrow.New(ctx, &q.contextKeys)
	defer borrowed.Detach()
	q.busy.Add(len(q.nodes))
	for i := range q.nodes {
		go b.send(borrowed, i)
	}
	select {
	case <-b.settled:
	case <-ctx.Done():
		b.giveUp(ctx)
	}
}

// giveUp settles the remaining leases when ctx ends.
func (b *batch) giveUp(ctx context.Context) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for k := range b.tallies {
		b.settleLocked(ctx, k)
	}
}

// settleLocked reports the outcome of lease k, at most once.
func (b *batch) settleLocked(ctx context.Context, k int) {
	t := &b.tallies[k]
	if t.settled {
		return
	}
	t.settled = true
	b.done(k, t.errs(), b.q.renewalError(ctx, b.rs[k], &t.count))
	b.open--
	if b.open == 0 {
		close(b.settled)
	}
}

// send renews the batch on node i. It outlives ctx, up to a timeout, because
// delayed replies still show whether the node has the token.
func (b *batch) send(ctx context.Context, i int) {
	defer b.q.busy.Add(-1)
	if r := &b.rs[0]; len(b.rs) == 1 && r.leaseEnded() {
		// A claim is extended right after its vote, and is never restored. It would
		// expire early on a slow node if this command overtook the vote.
		b.q.awaitAcquires(r.token, i)
	}
	n := b.q.nodes[i]
	if !n.admit() {
		for k := range b.rs {
			b.record(ctx, k, i, errBusy)
		}
		return
	}
	ttl := b.rs[0].ttl
	timeout := min(max(nodeTimeout(ttl), ttl/3), maxRenewal)
	if end, ok := ctx.Deadline(); ok && !b.rs[0].leaseEnded() { // Extend retries by then, and needs the room
		timeout = min(timeout, max(time.Until(end), maxNodeTimeout))
	}
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	rs := make([]driver.RenewRequest, len(b.rs))
	for k := range rs {
		rs[k] = b.rs[k].renewal()
		rs[k].Unanswered = n.unanswered() // the node's count, not the lease's
	}
	var unanswered atomic.Bool
	n.Renew(limited, rs, func(k int, _ driver.RenewReply, err error) {
		if len(rs) == 1 && driver.Unanswered(0, err) > 0 { // a single renewal may have a shorter limit
			unanswered.Store(true)
		}
		b.q.monitor(i, err)
		b.record(ctx, k, i, errwrap.Background(err)) // the timeout is not that of ctx
	})
	err := limited.Err()
	if unanswered.Load() {
		err = driver.ErrUnknown
	}
	n.finish(err)
	n.recordReply(err == nil)
}

// record counts node i's reply for lease k.
func (b *batch) record(ctx context.Context, k, i int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := &b.tallies[k]
	t.add(i, result{}, err)
	if t.won() {
		b.restore(k, t)
	}
	if t.done() {
		b.settleLocked(ctx, k)
	}
}

// restore sets the token again on the nodes that lost it.
func (b *batch) restore(k int, t *tally) {
	for i := range b.q.nodes {
		if t.lost.has(i) {
			b.q.install(b.rs[k], i)
		}
	}
	t.lost = 0
}
