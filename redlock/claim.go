package redlock

import (
	"context"
	"time"

	"github.com/lock/lock/driver"
)

// claimRoundTrips is how many round trips a node may need for a claim: those of
// the vote and the renewal, with a new connection and scripts to load.
const claimRoundTrips = 8

// RenewNewClaim is Renew for the one renewal that gives a claim its full TTL.
// After calling done with a success, it also waits for the nodes outside the
// majority. Nothing renews a claim later, and the process may exit at once, so
// those nodes would keep only the Locker's TTL.
func (q *quorum) RenewNewClaim(
	ctx context.Context, as []driver.RenewRequest, done func(int, driver.RenewReply, error),
) {
	r, won := renewalRequest(&as[0]), false
	b := q.newBatch([]request{r}, func(_ int, partial, err error) {
		won = err == nil
		done(0, driver.RenewReply{Partial: partial}, err)
	})
	finished := make(chan int, 2*len(q.nodes))
	b.run(ctx, func(ctx context.Context, i int) {
		q.awaitAcquires(r.token, i)
		if q.unresponsive().has(i) {
			finished <- i
		}
		b.send(ctx, i)
		finished <- i
	})
	if won {
		q.awaitNodes(ctx, r.ttl, finished)
	}
}

// awaitNodes waits until each responsive node has finished or is overdue. It
// leaves the caller nearly all of ttl, and half of the time that ctx allows.
func (q *quorum) awaitNodes(ctx context.Context, ttl time.Duration, finished <-chan int) {
	began, limit := time.Now(), min(ttl/20, maxNodeTimeout)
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
