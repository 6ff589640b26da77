package redlock

import (
	"context"
	"time"
)

// claimRoundTrips is how many round trips a node may need for a vote, with a new
// connection and a script to load.
const claimRoundTrips = 8

// AwaitVote waits until each responsive node has replied to the vote for token,
// or is overdue. It leaves the caller most of the lease's ttl, and half of the
// time that ctx allows.
//
// The renewal that gives a claim its full TTL must follow the vote on each node.
// Nothing renews a claim later, and the process may exit at once, so that renewal
// has to go out to all nodes together. Waiting after it instead would let a crash
// during the wait block the name for the claim's whole TTL.
func (q *quorum) AwaitVote(ctx context.Context, token string, ttl time.Duration) {
	finished := make(chan int, len(q.nodes))
	for i := range q.nodes {
		q.busy.Go(func() {
			q.awaitAcquires(token, i)
			finished <- i
		})
	}
	began, limit := time.Now(), min(ttl/4, maxNodeTimeout)
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(end)/2)
	}
	for pending := q.all &^ q.unresponsive(); pending != 0; {
		if latency, known := q.slowest(pending); known {
			limit = min(limit, max(minSlowWait, claimRoundTrips*latency))
		}
		select {
		case i := <-finished:
			pending.remove(i)
		case <-time.After(limit - time.Since(began)):
			return
		case <-ctx.Done():
			return
		}
	}
}
