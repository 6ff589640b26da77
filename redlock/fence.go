package redlock

import (
	"context"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/sched"
)

// RaiseFence raises the counter on all nodes. A quorum suffices, because it
// overlaps the quorum of every later grant, which uses the highest fence.
func (q *quorum) RaiseFence(ctx context.Context, a driver.RaiseRequest) error {
	if err := q.enter(ctx, sched.Normal); err != nil {
		return err
	}
	defer q.leave()
	r := request{key: a.Key, ttl: a.TTL, limit: nodeTimeout(a.TTL), floor: a.AtLeast}
	v := q.startVote(ctx, opRaise, r, q.all)
	v.wait(ctx)
	if !v.won() {
		return v.leaseError(ctx)
	}
	return nil
}
