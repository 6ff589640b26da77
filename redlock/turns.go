package redlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/sched"
)

// Those who wait in several processes stand in line at one node, the first that answers. A release there gives that node's key to the
// next in line, who then votes as anybody does, but has one vote already. So the line only decides who votes first. Who holds the
// lock is decided by votes alone.
//
// It may be the turn of a process, and another holds the lock that was not in this line, as not all reach the same nodes. That one's
// release would give nothing to those in line. So the process goes on as where there are no lines: it listens to releases at all nodes.

const (
	// longestPause is between the last votes of one whose turn it is, unless nodes are slower than that.
	longestPause = 4 * time.Millisecond

	noQueueFor = 5 * time.Second // how long a key avoids a node's queue after a refusal
	doubtEvery = time.Second
)

// line is where those of this process stand who wait for a key.
type line struct {
	node   int
	waits  int    // how many attend there
	holder string // who had that node's key when it was asked last

	doubted time.Time // when somebody last voted out of turn, as that was the same for long
}

// Attend attends at the first node that answers. The errors of all nodes are joined if there is none.
func (q *quorum) Attend(ctx context.Context, key driver.Key, ready bool, told func(driver.Grant)) (stop func(), err error) {
	var errs []error
	silent := q.lineless(key)
	for i := range q.nodes {
		if silent.has(i) {
			continue
		}
		if stop, err = q.attendAt(ctx, i, key, ready, told); err == nil {
			return stop, nil
		}
		if errs = append(errs, &NodeError{i, err}); ready || ctx.Err() != nil {
			break
		}
	}
	return nil, fmt.Errorf("no node has a usable wait queue: %w", errors.Join(errs...))
}

// attendAt attends at node i. What is told of there is no grant of the lock yet: it lasts for no time at all, so that a command has to
// follow.
func (q *quorum) attendAt(ctx context.Context, i int, key driver.Key, ready bool, told func(driver.Grant)) (func(), error) {
	n := q.nodes[i]
	queuer, ok := n.Store.(driver.Queuer)
	switch {
	case !ok:
		return nil, errors.ErrUnsupported
	case !n.enter():
		return nil, errBusy
	}
	stop, err := queuer.Attend(ctx, key, ready, func(g driver.Grant) {
		if g.Token != "" {
			g.Lasts = 0
		}
		told(g)
	})
	n.leave(err)
	if err != nil {
		return nil, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[key.Lock]
	if l == nil || l.node != i {
		l = &line{node: i}
		q.lines[key.Lock] = l
	}
	l.waits++
	return func() {
		stop()
		q.mu.Lock()
		defer q.mu.Unlock()
		if l.waits--; l.waits == 0 && q.lines[key.Lock] == l {
			delete(q.lines, key.Lock)
		}
	}, nil
}

// lineOf returns the node where this process stands in line for a key, if that node answers.
func (q *quorum) lineOf(key driver.Key) (node int, ok bool) {
	silent := q.lineless(key)
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[key.Lock]
	if l == nil || silent.has(l.node) {
		return 0, false
	}
	return l.node, true
}

// acquireInTurn gets in line or, if its turn has come, votes. further tells that the line is of no use now: the token is given back, and
// a vote as anybody's is to follow.
func (q *quorum) acquireInTurn(ctx context.Context, r request, granted bool) (reply driver.AcquireReply, further bool, err error) {
	i, ok := q.lineOf(r.key)
	switch {
	case !ok && r.resent:
		q.leaveLine(ctx, r)
		return reply, true, nil
	case !ok:
		return reply, true, nil
	case granted:
		return q.voteInTurn(ctx, r, i)
	}
	reply, err = q.enter(ctx, r, i)
	switch {
	case err == nil:
		wasFree := !reply.AlreadyOurs
		reply, further, err = q.voteInTurn(ctx, r, i)
		reply.WasFree = wasFree
		return reply, further, err
	case !errors.Is(err, driver.ErrHeld):
		r.place = cmp.Or(r.place, reply.Place)
		q.leaveLine(ctx, r)
		if ctx.Err() != nil {
			return driver.AcquireReply{TokenSpent: true}, false, err
		}
		if !errors.Is(err, driver.ErrUnknown) { // else it is silent, or was reached no more just then
			q.nodes[i].noQueue.Add(r.key.Lock, err, noQueueFor)
		}
		return reply, true, err
	case errors.Is(err, driver.ErrDone):
		// One node's mark proves nothing, so vote. While it lasts this queue gets no
		// grant, and the waiter has to subscribe to releases on the other nodes.
		r.place, reply.Deaf = reply.Place, true
		return q.doubtLine(ctx, r, reply, driver.ErrHeld)
	case r.place != "" && q.standsStill(r.key, reply.Holder):
		return q.doubtLine(ctx, r, reply, err)
	default:
		return reply, false, err
	}
}

// enter asks node i for its key, or for a place in line.
func (q *quorum) enter(ctx context.Context, r request, i int) (driver.AcquireReply, error) {
	q.expect(r.token, 1<<i)
	v := q.open(ctx, entering, r, 1<<i)
	v.need = 1
	defer v.free()
	v.start(1 << i)
	v.wait(ctx)
	if v.open != 0 {
		return driver.AcquireReply{}, v.undecided(ctx)
	}
	return v.answers[i].reply.entered, v.answers[i].err
}

// voteInTurn votes for a token that has the key of node i. The holder before may have votes yet, as its release is under way. If another
// holds the lock, the token is given back.
func (q *quorum) voteInTurn(ctx context.Context, r request, i int) (reply driver.AcquireReply, further bool, err error) {
	r.line.add(i)
	longest, _ := q.slowest(q.all)
	longest = max(longest, longestPause)
	r.resent, r.wantHolder = false, false // the other nodes have not seen the token
	for pause := minSpread; ; pause *= 2 {
		got, again, err := q.take(ctx, r)
		switch {
		case err == nil:
			return driver.AcquireReply{Fence: got.fence, AlreadyOurs: true, Partial: got.partial}, false, nil
		case !othersHave(err): // take has given the token back
			return driver.AcquireReply{TokenSpent: true}, again, err
		case pause > longest || !sched.Sleep(ctx, pause/2+rand.N(pause/2)):
			q.leaveLine(ctx, r)
			held := errors.Is(err, driver.ErrHeld)
			return driver.AcquireReply{TokenSpent: true, Deaf: held, Remaining: got.remaining, Holder: got.holder}, !held, err
		}
		r.resent, r.wantHolder = true, true
	}
}

// othersHave tells of a failed vote that it may be won as soon as a release is through that is under way.
func othersHave(err error) bool { return errors.Is(err, driver.ErrHeld) || errors.Is(err, ErrSplit) }

// standsStill remembers who has the key of the line's node, and tells whether that is the same as the last time. It says so at most once
// in a while.
func (q *quorum) standsStill(key driver.Key, holder string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[key.Lock]
	if l == nil {
		return false
	}
	same := l.holder == holder && holder != ""
	l.holder = holder
	if !same || time.Since(l.doubted) < doubtEvery {
		return false
	}
	l.doubted = time.Now()
	return true
}

// doubtLine votes with another token, as one that has a node's key for long may have no other: then the line would stand still although
// the lock is free. Who does not win stays in line, as reply and held say.
// The error is ErrDone instead if a quorum has a done mark.
func (q *quorum) doubtLine(ctx context.Context, r request, reply driver.AcquireReply, held error) (driver.AcquireReply, bool, error) {
	fresh := r
	fresh.token, fresh.place, fresh.resent, fresh.wantHolder = coordinator.NewToken(), "", false, true
	got, _, err := q.take(ctx, fresh)
	if errors.Is(err, driver.ErrDone) {
		reply.Deaf, held = false, err
	}
	if err != nil {
		return reply, false, held
	}
	q.leaveLine(ctx, r)
	return driver.AcquireReply{Fence: got.fence, AlreadyOurs: got.alreadyOurs, Token: fresh.token, Partial: got.partial}, false, nil
}

// leaveLine gives the token back, in the background, wherever it may be.
func (q *quorum) leaveLine(ctx context.Context, r request) {
	v := q.release(ctx, giving, request{key: r.key, token: r.token, ttl: r.ttl, limit: r.limit, place: r.place}, q.all, 0)
	v.leave()
	v.free()
}

// entered sees to it that nobody stands in line for one who has left before the answer.
func (v *vote) entered(i int, reply report, err error) {
	v.q.took(&v.req, i, err)
	v.mu.Lock()
	late := v.open.has(i) // it was not counted
	v.mu.Unlock()
	if late && v.req.place == "" && reply.entered.Place != "" {
		r := request{key: v.req.key, token: v.req.token, ttl: v.req.ttl, limit: v.req.limit, place: reply.entered.Place}
		v.q.clear(i, r, time.Now().Add(r.ttl), errors.Is(err, driver.ErrUnknown))
	}
}
