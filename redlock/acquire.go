package redlock

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/sched"
)

const (
	// A split vote is repeated after a random pause, whose upper bound doubles from minSpread to maxSpread.
	minSpread = time.Millisecond
	maxSpread = 32 * time.Millisecond
	maxSplit  = time.Second // how long, at most

	// A token seen for longer than this is a holder's, not a rival vote's, even if fewer than a quorum show it.
	steady = 2 * grace
)

// Acquire holds a vote. If it is split, as several hold one at the same time, all give back what they have and vote
// again after a random while, so that one of them gets the lock even if each makes one attempt. Each vote has a token of
// its own, which is used for no other: so those who have votes again and again under one token hold the lock.
func (q *quorum) Acquire(ctx context.Context, a driver.AcquireRequest) (driver.AcquireReply, error) {
	if err := q.ids.refusal(); err != nil {
		return driver.AcquireReply{}, err
	}
	r := request{
		key: a.Key, token: a.Token, owner: a.Owner, ttl: a.TTL, limit: patience(a.TTL), unanswered: a.Unanswered,
		fence: a.Fence, fences: a.Reserve, wantHolder: a.WantHolder, resent: a.Resent, place: a.Place,
	}
	if a.Wait {
		reply, further, err := q.acquireInTurn(ctx, r, a.Granted)
		if !further {
			return reply, err
		}
		r.token, r.resent, r.place = coordinator.NewToken(), false, ""
	}
	end := time.Now().Add(min(r.ttl/4, maxSplit))
	var since time.Time // when the holder was first seen
	holder := ""
	for spread := minSpread; ; spread = min(2*spread, maxSpread) {
		got, again, err := q.take(ctx, r)
		if err == nil {
			reply := driver.AcquireReply{Fence: got.fence, AlreadyOurs: got.alreadyOurs, Partial: got.partial}
			if r.token != a.Token {
				reply.Token = r.token
			}
			return reply, nil
		}
		refused := driver.AcquireReply{TokenSpent: true, Remaining: got.remaining, Holder: got.holder, Owner: got.owner, Since: got.since}
		if now := time.Now(); got.holder != holder {
			holder, since = got.holder, now
		} else if holder != "" && again && now.Sub(since) > steady {
			return refused, fmt.Errorf("%w: %w", driver.ErrHeld, nodeErrors(NodeErrors(err)))
		}
		if !again || r.wantHolder && !time.Now().Before(end) || !sched.Sleep(ctx, rand.N(spread)) {
			return refused, err
		}
		r.token, r.wantHolder, r.resent = coordinator.NewToken(), true, false
	}
}

// take is one vote. If it fails, it tells whether another is of use: who has the lock is known only after a vote that
// asks for it.
func (q *quorum) take(ctx context.Context, r request) (reply report, again bool, err error) {
	check, given := !r.resent && !q.ids.known.Load(), q.givenBack(r.key)
	r.wantHolder = r.wantHolder || check || given != nil // only a vote that asks for it tells who has the key
	q.expect(r.token, q.all)
	v := q.open(ctx, taking, r, q.all)
	defer v.free()
	v.check, v.given = check, given
	v.start(q.all)
	v.wait(ctx)
	if check {
		err = q.tellApart(ctx, v)
	}
	if err != nil {
		again = !driver.IsPermanent(err)
	} else if v.won() {
		if reply, err = q.grant(ctx, v); err == nil {
			return reply, false, nil
		}
	} else {
		err, again = v.refusal(ctx), v.split() || !r.wantHolder && v.taken()
		reply = v.heldBy()
	}
	if r.line != 0 && othersHave(err) {
		return reply, again, err // it is the next, and keeps what it has
	}
	maybe := v.yes | v.unknown | v.open
	if r.resent {
		maybe = q.all
	}
	q.giveBack(ctx, r, v, maybe, again)
	return reply, again, err
}

// grant makes the counters of a quorum agree on the fence, on nodes that hold the token: without that condition a slow
// command of an older grant could come after a newer one, and one number be given twice. Often they agree already.
func (q *quorum) grant(ctx context.Context, v *vote) (report, error) {
	reply := report{alreadyOurs: v.own() != 0, partial: v.errs()}
	if v.req.fence == driver.FenceOff {
		return reply, nil
	}
	f, failed := q.agree(ctx, v)
	switch {
	case failed == nil:
		reply.fence = f
		return reply, nil
	case !failed.done() && ctx.Err() != nil:
		return reply, failed.undecided(ctx)
	default:
		return reply, fmt.Errorf("the fence was not written back: %w", failed.noQuorum())
	}
}

// agree returns the highest fence of a vote that is won, when a quorum that holds the token has it; else the count of those
// that were to.
func (q *quorum) agree(ctx context.Context, v *vote) (f int64, failed *count) {
	f, same := v.highest()
	if same >= q.need {
		return f, nil
	}
	r := v.req
	r.fences, r.floor = 0, f
	back := q.ask(ctx, renewing, r, v.yes|v.open)
	defer back.free()
	back.wait(ctx)
	if !back.won() {
		c := back.count
		c.answers = slices.Clone(c.answers)
		return 0, &c
	}
	return f, nil
}

// giveBack releases, in the background, what a failed vote has taken or may have taken. Who is to vote again waits for
// that, so as not to be in its own way.
func (q *quorum) giveBack(ctx context.Context, r request, v *vote, maybe set, await bool) {
	if maybe == 0 {
		return
	}
	q.give(r.key, r.token, maybe)
	back := q.release(ctx, giving, request{key: r.key, token: r.token, ttl: r.ttl, limit: r.limit, quiet: ctx.Err() == nil}, maybe, v.yes.len())
	defer back.free()
	if await && v.yes != 0 {
		back.wait(ctx)
	} else {
		back.leave()
	}
}
