package redlock

import (
	"cmp"
	"context"

	"github.com/lock/lock/driver"
)

// Release gives the token up everywhere. It answers when the quorum is decided; nodes that fail are tried again in the
// background, for as long as the key may last there.
//
// If nodes refuse for now, and no node has deleted anything, this is left to the caller, who comes again. Then a key that is gone
// was lost: if the background had deleted it meanwhile, nobody could tell the one from the other.
func (q *quorum) Release(ctx context.Context, a driver.ReleaseRequest) (driver.ReleaseReply, error) {
	r := request{
		key: a.Key, token: a.Token, ttl: a.TTL, limit: patience(a.TTL), unanswered: a.Unanswered,
		keep: a.Keep, minHold: a.MinHold, from: a.From, quiet: a.Quiet, place: a.Place,
	}
	v := q.release(ctx, releasing, r, q.all, q.need)
	defer v.free()
	v.wait(ctx)
	if v.refusedForNow() && v.open == 0 {
		q.reopen(v)
		return driver.ReleaseReply{}, v.noQuorum()
	}
	for i, a := range v.answers {
		if v.refused.has(i) {
			v.gave(i, a.err)
		}
	}
	if v.refusedForNow() { // the nodes that have not answered may do it
		return driver.ReleaseReply{}, v.undecided(ctx)
	}
	if !v.won() {
		return driver.ReleaseReply{}, v.loss(ctx)
	}
	reply := driver.ReleaseReply{Listeners: v.listeners(), Partial: v.errs()}
	for i, a := range v.answers {
		if v.yes.has(i) {
			reply.Passed, reply.Ajar = reply.Passed || a.reply.passed, max(reply.Ajar, a.reply.ajar)
			reply.Mute = cmp.Or(reply.Mute, a.reply.mute)
		}
	}
	return reply, nil
}
