package redlock

import (
	"cmp"
	"context"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/sched"
)

// Release deletes the token on all nodes and returns once the vote is decided.
// Failed nodes are retried in the background for as long as the key may exist,
// unless the token is reusable.
//
// If nodes fail with retryable errors and none has deleted the key, retrying is
// left to the caller. A missing key then proves a loss, which a background
// delete would make ambiguous.
func (q *quorum) Release(ctx context.Context, a driver.ReleaseRequest) (driver.ReleaseReply, error) {
	if err := q.enter(ctx, sched.Urgent); err != nil {
		return driver.ReleaseReply{}, err
	}
	defer q.leave()
	r := request{
		key: a.Key, token: a.Token, ttl: a.TTL, limit: nodeTimeout(a.TTL), unanswered: a.Unanswered,
		keep: a.Keep, minHold: a.MinHold, from: a.From, quiet: a.Quiet, entry: a.Entry, reusable: a.Reusable,
	}
	v := q.release(ctx, opRelease, r, q.all, q.need)
	v.wait(ctx)
	if v.refusedForNow() && v.pending == 0 {
		q.reopen(v)
		return driver.ReleaseReply{}, v.noQuorum()
	}
	for i, a := range v.responses {
		if v.refused.has(i) {
			v.ensureReleased(i, a.err)
		}
	}
	if v.refusedForNow() { // pending nodes may still delete the key
		return driver.ReleaseReply{}, v.undecided(ctx)
	}
	if !v.won() {
		return driver.ReleaseReply{}, v.leaseError(ctx)
	}
	reply := driver.ReleaseReply{Listeners: v.listeners(), Partial: v.errs()}
	for i, a := range v.responses {
		if v.yes.has(i) {
			reply.Passed = reply.Passed || a.reply.passed
			reply.FairnessWindow = max(reply.FairnessWindow, a.reply.fairnessWindow)
			reply.PublishErr = cmp.Or(reply.PublishErr, a.reply.publishErr)
		}
	}
	return reply, nil
}
