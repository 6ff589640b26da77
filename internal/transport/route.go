package transport

// This file decides how a command gets its connection, and how long it may keep
// it. Single commands and pipelines, queued or not, all follow these rules.

import (
	"context"
	"runtime"
	"time"

	"github.com/lock/lock/internal/sched"
)

// Route selects the connection that a message is sent on.
type Route int

const (
	// Pooled uses the main pool, which the application's commands may exhaust.
	Pooled Route = iota
	// Piped uses the pipeline pool. Process treats it as Pooled.
	Piped
	// Probed first probes the pool for a working connection, which costs at
	// least one more round trip.
	Probed
)

// A RouteCycle lists the routes that a command and its retries take in turn while
// none gets a reply. The count of driver.Unanswered is the position in the cycle.
type RouteCycle []Route

var (
	// CommandRoutes is for single commands. Every sixth skips the shared probe,
	// which may hang on a dial, or behind a proxy on another server's key.
	CommandRoutes = RouteCycle{Pooled, Probed, Probed, Probed, Probed, Probed}

	// renewalRoutes has the pipeline pool in case the main pool is exhausted, and
	// then a probe in case all connections are half-open. See also RenewalRoute.
	renewalRoutes = RouteCycle{Pooled, Pooled, Piped, Probed}
)

// earlyProbeTTL is the shortest TTL whose renewals are resent only after a second of
// silence. The watchdog resends after a ninth of the TTL.
const earlyProbeTTL = 9 * sched.Timeout

// RenewalRoute returns the route of the watchdog's renewal after that many unanswered
// attempts.
//
// The second attempt already probes. Otherwise each idle connection to a lost machine
// would use up one attempt before the client looked for a new primary. But probes take
// the application's idle connections, and close them if the server stalls. So two kinds
// of renewal wait for the fourth attempt:
//
//   - Below earlyProbeTTL, the first reply may only be late. On a slow link, every
//     renewal would probe, and the extra round trip could outlast the lease.
//   - A cluster client finds the new primary in its slot map, whatever is in the pool.
func (c *Client) RenewalRoute(ttl time.Duration, unanswered int) Route {
	if unanswered == 1 && ttl >= earlyProbeTTL && !c.IsCluster() {
		return Probed
	}
	return renewalRoutes.After(unanswered)
}

// After returns the route that follows that many unanswered attempts.
func (c RouteCycle) After(unanswered int) Route { return c[uint(unanswered)%uint(len(c))] }

// needsProbe reports whether m must wait for a probe, because the connections in
// the pool may be dead. After a failover, go-redis sends it through another pool.
func (b *budget) needsProbe(m *Message) bool {
	return !b.probed && (m.Route == Probed || b.isBlocked()) && !b.client.hasLostSlot(b.key)
}

// isBlocked reports whether the command has queued behind others that got no
// reply for a whole time limit. It is then treated as one of them.
func (b *budget) isBlocked() bool {
	since := b.pool.silentSince.Load()
	return b.queued && since != 0 && b.overdue(time.Unix(0, since))
}

// checkPool takes away the extra time for a setup if the pool is full, because no
// setup is then due.
func (b *budget) checkPool() { b.patient = b.patient && !b.pool.orFallback().isFull() }

// forWorker returns the context and the socket timeout for a worker. Normally it
// may outlast its caller, so that a slow handshake or reply does not cost the
// connection. But an idle connection may be dead, and in a full pool it then has
// to make room.
func (b *budget) forWorker() (context.Context, context.CancelFunc, time.Duration) {
	if pool := b.pool.orFallback(); !pool.isFull() || !pool.hasSpareConn() {
		ctx, cancel := b.client.workerContext(b.ctx)
		return ctx, cancel, setupLimit
	}
	limit := b.limit
	if b.queued { // the process may be short of CPU, which a socket cannot allow for
		limit += cpuDelay(time.Now())
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(b.ctx), limit)
	return ctx, cancel, limit
}

// cpuDelay estimates how long a command waits for processors, from how late a
// goroutine runs that was due at the given time.
func cpuDelay(due time.Time) time.Duration {
	runtime.Gosched() // a goroutine that was just woken runs ahead of the others
	return commandTurns * time.Since(due)
}

// pool returns the pool for a single command. With a WAIT, it is a pipeline.
func (c *Client) pool() *pool {
	if c.replicas > 0 {
		return &c.primary.pools[pipelinePool]
	}
	return &c.primary.pools[mainPool]
}

// canRunInline reports whether a command stays within b without a worker, and is
// unlikely to be cut off, which would close its connection.
func (c *Client) canRunInline(b *budget) bool {
	left := b.untilDeadline()
	switch {
	case b.queued, b.partlySpent, left < quick, b.start.Sub(time.Unix(0, c.answered.Load())).Abs() >= quick:
		return false
	case c.obeysDeadlines:
		return true
	case c.cloneable == nil, c.blockingCredentials && b.ctx.Done() != nil:
		return false
	}
	// A clone's timeout restarts for each write and read. The caller's deadline
	// must leave room for one of each, and there must be an idle connection, so
	// that no pool wait or handshake comes first. A shorter timeout cannot enforce
	// a shorter deadline: it does not cover hooks, and go-redis overrides it while
	// the server announces maintenance.
	return left >= 2*b.limit && b.pool.idleConns() > 0
}

// untilDeadline returns the time from b's start to the caller's deadline, or noLimit.
func (b *budget) untilDeadline() time.Duration {
	if deadline, ok := b.ctx.Deadline(); ok {
		return deadline.Sub(b.start)
	}
	return noLimit
}

// workerContext returns a context with only the values of ctx. Cancelling it ends
// a wait for the pool, but unlike a deadline it does not interrupt a handshake or
// the reading of a reply.
func (c *Client) workerContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.readTimeout <= setupLimit {
		return context.WithCancel(context.WithoutCancel(ctx))
	}
	// Only a deadline can close a half-open connection in good time.
	return context.WithTimeout(context.WithoutCancel(ctx), max(c.primary.dialLimit, setupLimit)+sched.Timeout)
}
