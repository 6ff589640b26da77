package redlock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/borrow"
)

// vote runs one operation on several nodes and counts the replies.
type vote struct {
	q         *quorum
	changed   chan struct{}   // signalled when the stage changes
	ctx       *borrow.Context // values only
	op        *op
	req       request
	began     time.Time
	check     bool     // wait for all nodes, to check that they are distinct
	rollbacks []string // hashes of our earlier tokens that nodes may still hold

	mu       sync.Mutex // guards all below; after wait, the caller owns count
	detached bool       // replies are no longer counted
	count
	inDoubt map[int]time.Time // for a release: until when each node may still get the key
}

// prepare returns an unstarted vote. Node calls outlive the caller and ctx, up
// to r.limit, because a reply can save a cleanup.
func (q *quorum) prepare(ctx context.Context, o *op, r request, nodes set) *vote {
	q.busy.Add(nodes.len())
	return &vote{
		q:       q,
		changed: make(chan struct{}, 1),
		ctx:     borrow.New(context.WithoutCancel(ctx), &q.contextKeys),
		op:      o,
		req:     r,
		began:   time.Now(),
		count:   q.newCount(nodes),
	}
}

// start runs the operation on each of nodes, in a goroutine.
func (v *vote) start(nodes set) {
	for i := range v.q.nodes {
		if nodes.has(i) {
			go v.call(i)
		}
	}
}

// startVote prepares a vote and starts it.
func (q *quorum) startVote(ctx context.Context, o *op, r request, nodes set) *vote {
	v := q.prepare(ctx, o, r, nodes)
	v.start(nodes)
	return v
}

var errBusy = errors.New("too many commands in flight")

// call runs the operation on node i.
func (v *vote) call(i int) {
	n := v.q.nodes[i]
	if !n.admit() {
		v.record(i, result{}, errBusy)
		return
	}
	sent := time.Now()
	r := v.req
	r.unanswered = n.unanswered()
	if r.queueNode.has(i) {
		r.resent = true
	}
	var reply result
	err := driver.ErrUnknown
	defer func() { // runs even if a hook calls runtime.Goexit
		n.finish(err)
		n.recordReply(driver.Unanswered(0, err) == 0)
		n.recordLatency(time.Since(sent), err)
		if v.op.monitor != nil {
			v.op.monitor(v.q, i, err)
		}
		v.record(i, reply, err)
	}()
	reply, err = v.op.call(n.Store, v.ctx, r)
}

// record counts node i's reply.
func (v *vote) record(i int, reply result, err error) {
	v.mu.Lock()
	if !v.detached {
		before := v.stageLocked()
		if reply.Holder != "" && slices.Contains(v.rollbacks, reply.Holder) {
			v.add(i, reply, errOwnToken)
		} else {
			v.add(i, reply, err)
		}
		if before != v.stageLocked() {
			select {
			case v.changed <- struct{}{}:
			default: // already signalled; wait rereads the stage
			}
		}
	}
	v.mu.Unlock()
	if v.op.after != nil {
		v.op.after(v, i, reply, err)
	}
	v.q.busy.Add(-1)
}

// stage is the progress of a vote.
type stage uint8

const (
	undecided  stage = iota
	contested        // others have votes too, and pending nodes may decide
	unwinnable       // lost; pending replies only determine the error
	verifying        // won, but see wantsAllReplies
	decided
)

func (v *vote) stageLocked() stage {
	switch {
	case v.won() && v.wantsAllReplies() && v.pending&^v.q.unresponsive() != 0:
		return verifying
	case v.op == opRelease && v.refusedForNow() && v.pending != 0: // pending nodes may still delete the key
		return unwinnable
	case v.unwinnable() && (v.mayBeDone() || v.mayBeSplit() || v.mayHaveHolder()):
		return unwinnable
	case v.done():
		return decided
	case v.unwinnable():
		return unwinnable
	case v.contested():
		return contested
	default:
		return undecided
	}
}

// mayHaveHolder reports whether a vote that has won no node should wait for more replies:
// so far no token has a majority, but the pending replies of healthy nodes could show one.
// If a holder lacks one node, contenders take that node in turn. Without this wait, they
// would mistake each other's keys for a split vote, and vote again instead of queueing.
func (v *vote) mayHaveHolder() bool {
	if !v.req.wantHolder || v.yes != 0 || !v.split() {
		return false
	}
	due := v.pending &^ (v.q.slow() | v.q.unresponsive())
	return v.maxHolderVotes()+due.len() >= v.need
}

// wantsAllReplies reports whether a won vote waits for the remaining nodes. An
// identity check does not if it would hold up a queue.
func (v *vote) wantsAllReplies() bool {
	reserves := v.op == opRenew && v.req.fences > 0
	checksIdentity := v.check && v.req.queueNode == 0
	return reserves || checksIdentity || v.op == opSurvey
}

// racing reports whether the keys in the way will soon be gone: they are new, like
// those of a competing vote, or a release is under way. Contenders then vote again
// rather than let a slow node break the tie. Its winner would need that node for
// the release too, and others would meanwhile split the rest again.
func (v *vote) racing() bool {
	for i, a := range v.responses {
		// A key's age shows only if its TTL is known: this vote's, or that of a grant.
		left := a.reply.Remaining
		age := min((v.req.ttl - left).Abs(), (maxQueuedTTL - left).Abs())
		if v.held.has(i) && age > min(minSlowWait, v.req.ttl/4) {
			return v.req.afterRelease
		}
	}
	return true
}

// minSlowWait is the minimum wait for slow nodes in a contested or lost vote.
const minSlowWait = 50 * time.Millisecond

// maxWaitLocked returns how long to wait for slow nodes: twice their recent
// latency, or else a consistently slow node would cause endless rollbacks. A
// node of unknown latency gets the full timeout, but only if the vote can still
// be won. A vote that is racing another waits only for fast nodes.
func (v *vote) maxWaitLocked(s stage) time.Duration {
	latency, known := v.q.slowest(v.pending)
	least := minSlowWait
	switch {
	case s != verifying && v.contested() && v.racing() && v.pending&v.q.fast() == 0:
		return min(time.Since(v.began)+slowMargin/2, v.req.limit)
	case s == contested && !known:
		return v.req.limit
	case v.op == opSurvey:
		return min(max(minSlowWait, time.Since(v.began)), v.req.limit)
	case s == verifying:
		least = max(time.Since(v.began), time.Millisecond) // double the time spent so far
	}
	return min(max(least, 2*latency), v.req.limit)
}

// wait blocks until the vote is decided, ctx ends or slow nodes run out of
// time. Later replies are not counted.
func (v *vote) wait(ctx context.Context) {
	defer v.detach()
	var timeout <-chan time.Time
	before := undecided
	for ctx.Err() == nil {
		now, maxWait := v.state()
		if now == decided {
			return
		}
		if now == verifying && v.check && before != verifying && v.q.ids.waits.Add(1) > maxIdentityWaits {
			return
		}
		if now != before {
			timer := time.NewTimer(maxWait)
			defer timer.Stop()
			timeout = timer.C
			before = now
		}
		select {
		case <-v.changed:
		case <-timeout:
			return
		case <-ctx.Done():
		}
	}
}

func (v *vote) state() (now stage, maxWait time.Duration) {
	v.mu.Lock()
	defer v.mu.Unlock()
	now = v.stageLocked()
	return now, v.maxWaitLocked(now)
}

// detach stops counting replies, and reading the caller's context.
func (v *vote) detach() {
	defer v.ctx.Detach()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.detached = true
}
