package redlock

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"sync"
	"time"

	"github.com/lock/lock/driver"
)

// vote is one question to several nodes, and the count of their answers. Votes are used again, as all that they are made
// of would cost more than the rest of an acquire.
type vote struct {
	q     *quorum
	calls []func()        // one for each node, to be run in a goroutine
	news  chan struct{}   // gets a value when the vote has come to another stage
	ctx   context.Context // the asker's values only; not a part of the vote, as go-redis may keep it for longer
	op    *op
	req   request
	began time.Time
	check bool     // the nodes are to be told apart: it is worth while to wait for all of them
	given []string // hashes of earlier tokens of ours that nodes may still have

	mu   sync.Mutex // guards all below; the count is the asker's alone after wait
	uses int        // the asker, and the calls that have not returned
	left bool       // nothing is counted any more
	count
	doubts map[int]time.Time // of a release: nodes where the key may come yet, and until when
}

func newVote(q *quorum) *vote {
	v := &vote{q: q, news: make(chan struct{}, 1), count: count{answers: make([]answer, len(q.nodes))}}
	for i := range q.nodes {
		v.calls = append(v.calls, func() { v.call(i) })
	}
	return v
}

// open prepares a vote of the nodes that nobody has been asked in yet. The asker has to free it. A call goes on when the
// asker has left or ctx has ended, for as long as the request's Limit, as what it finds out spares a clean-up.
func (q *quorum) open(ctx context.Context, o *op, r request, nodes set) *vote {
	v := q.votes.Get().(*vote)
	v.ctx, v.op, v.req = context.WithoutCancel(ctx), o, r
	v.began, v.check, v.given = time.Now(), false, nil
	v.uses, v.left, v.doubts = 1+nodes.len(), false, nil
	v.count = count{need: q.need, open: nodes, answers: v.answers}
	q.count(nodes.len())
	return v
}

func (s set) len() int { return bits.OnesCount16(uint16(s)) }

func (v *vote) start(nodes set) {
	for i := range v.calls {
		if nodes.has(i) {
			go v.calls[i]()
		}
	}
}

// ask opens a vote and starts it.
func (q *quorum) ask(ctx context.Context, o *op, r request, nodes set) *vote {
	v := q.open(ctx, o, r, nodes)
	v.start(nodes)
	return v
}

var errBusy = errors.New("too many commands in flight")

// call asks one node.
func (v *vote) call(i int) {
	n := v.q.nodes[i]
	if !n.enter() {
		v.answer(i, report{}, errBusy)
		return
	}
	sent, r := time.Now(), v.req
	r.unanswered = n.unanswered()
	if r.line.has(i) {
		r.resent = true
	}
	reply, err := report{}, driver.ErrUnknown
	defer func() { // also if a hook ends the goroutine
		n.leave(err)
		n.answered(!errors.Is(err, driver.ErrUnknown))
		n.took(time.Since(sent), err)
		v.answer(i, reply, err)
	}()
	reply, err = v.op.call(n.Store, v.ctx, r)
}

// answer counts what a node said.
func (v *vote) answer(i int, reply report, err error) {
	v.mu.Lock()
	if !v.left {
		before := v.stageLocked()
		if reply.holder != "" && slices.Contains(v.given, reply.holder) {
			v.add(i, reply, errMine)
		} else {
			v.add(i, reply, err)
		}
		if before != v.stageLocked() {
			select {
			case v.news <- struct{}{}:
			default: // it has news already, and looks for itself what they are
			}
		}
	}
	v.mu.Unlock()
	if v.op.after != nil {
		v.op.after(v, i, reply, err)
	}
	v.q.count(-1)
	v.free()
}

// stage is how far a vote has come.
type stage uint8

const (
	undecided stage = iota
	contested       // others have votes, too, and the nodes that have not answered may still decide it
	hopeless        // the vote is lost: they can only tell why
	unsure          // the vote is won, but the nodes are to be told apart
	decided
)

func (v *vote) stageLocked() stage {
	switch {
	case (v.check || v.op == renewing && v.req.fences > 0) && v.won() && v.open&^v.q.silent() != 0:
		return unsure
	case v.op == releasing && v.refusedForNow() && v.open != 0: // the other nodes may do it
		return hopeless
	case v.hopeless() && v.mayBeDone():
		return hopeless
	case v.done():
		return decided
	case v.hopeless():
		return hopeless
	case v.contested():
		return contested
	default:
		return undecided
	}
}

// grace is how long slow nodes are waited for at least, once a vote can't be won easily.
const grace = 50 * time.Millisecond

// worthLocked returns how long it is worth while to wait for slow nodes: twice what they took lately. Votes that were given
// back because of a node that is always slow would be given back again and again. A node of which nothing is known may take
// as long as any, but only a vote that may be won is worth that.
func (v *vote) worthLocked(s stage) time.Duration {
	lately, known := v.q.slowest(v.open)
	least := grace
	switch {
	case s == contested && !known:
		return v.req.limit
	case s == unsure:
		least = max(time.Since(v.began), time.Millisecond) // as long again
	}
	return min(max(least, 2*lately), v.req.limit)
}

// wait returns when the vote is decided, or ctx ends, or there is no use in waiting for longer. From then on answers are
// not counted.
func (v *vote) wait(ctx context.Context) {
	defer v.leave()
	var over <-chan time.Time
	before := undecided
	for ctx.Err() == nil {
		now, worth := v.state()
		if now == decided {
			return
		}
		if now == unsure && v.check && before != unsure && v.q.ids.looks.Add(1) > maxLooks {
			return
		}
		if now != before {
			timer := time.NewTimer(worth)
			defer timer.Stop()
			over, before = timer.C, now
		}
		select {
		case <-v.news:
		case <-over:
			return
		case <-ctx.Done():
		}
	}
}

func (v *vote) state() (now stage, worth time.Duration) {
	v.mu.Lock()
	defer v.mu.Unlock()
	now = v.stageLocked()
	return now, v.worthLocked(now)
}

// leave ends the counting.
func (v *vote) leave() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.left = true
	select {
	case <-v.news: // they are not for the next who uses the vote
	default:
	}
}

// free ends one use of the vote.
func (v *vote) free() {
	v.mu.Lock()
	v.uses--
	last := v.uses == 0
	v.mu.Unlock()
	if last {
		clear(v.answers)
		v.ctx, v.req, v.given = nil, request{}, nil
		v.q.votes.Put(v)
	}
}
