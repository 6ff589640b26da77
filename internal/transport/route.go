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
	// Piped uses the pipeline pool. Only [Client.Pipeline] honors it: Process treats it
	// as Pooled.
	Piped
	// Probed first probes the pool for a working connection, which costs at
	// least one more round trip.
	Probed
)

// A RouteCycle lists the routes of a command's successive attempts, for as long as
// all of them are unanswered. It is indexed by the count that driver.Unanswered
// returns, and starts over after its last route.
type RouteCycle []Route

var (
	// CommandRoutes is for single commands. A retry probes the pool first, but every
	// sixth does not, so that a command never depends on probes alone. All callers
	// share a round of probes, and it can hang although this command would succeed: on
	// one slow dial, or because it uses another caller's key, which a proxy forwards to
	// a frozen server.
	CommandRoutes = RouteCycle{Pooled, Probed, Probed, Probed, Probed, Probed}

	// renewalRoutes is for the watchdog's renewals. The third attempt uses the pipeline
	// pool, in case the main pool is exhausted. The fourth probes, in case all
	// connections are half-open. RenewalRoute can also select a probe for the second
	// attempt.
	renewalRoutes = RouteCycle{Pooled, Pooled, Piped, Probed}
)

// earlyProbeTTL is the shortest TTL with which a renewal probes at its second
// attempt. The watchdog resends a renewal after a ninth of the TTL, so from this TTL
// on, the first attempt has met a whole second of silence by then.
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

// needsProbe reports whether m must wait for a probe, because the connections in the
// pool may be dead. It need not if its slot has moved to another primary of a
// cluster, because go-redis will then send it through that primary's pool.
func (b *budget) needsProbe(m *Message) bool {
	return !b.probed && (m.Route == Probed || b.isBlocked()) && !b.client.hasLostSlot(b.key)
}

// isBlocked reports whether the command was queued, and the pool's commands have met
// silence for about a whole time limit. It would probably meet the same silence, so
// it is treated like the retry of an unanswered command, and probes first.
func (b *budget) isBlocked() bool {
	since := b.pool.silentSince.Load()
	return b.queued && since != 0 && b.overdue(time.Unix(0, since))
}

// checkPool makes the command no longer patient if the pool is full. It will then get
// a connection that is already open, so it needs no time to dial or for a handshake.
func (b *budget) checkPool() { b.patient = b.patient && !b.pool.orFallback().isFull() }

// forWorker returns the context and the socket timeout for a worker. A timeout closes
// the connection, so normally the worker may go on after its caller has given up, and
// a slow handshake or reply does not cost the connection.
//
// The exception is a command that will get an idle connection of a full pool. That
// connection may be half-open, and go-redis cannot open another until it is closed.
// So this worker gets only the command's own time limit.
func (b *budget) forWorker() (context.Context, context.CancelFunc, time.Duration) {
	if pool := b.pool.orFallback(); !pool.isFull() || !pool.hasSpareConn() {
		ctx, cancel := b.client.workerContext(b.ctx)
		return ctx, cancel, setupLimit
	}
	limit := b.limit
	if b.queued {
		// A queue suggests that the process is short of CPU. A socket timeout cannot
		// leave out the time spent waiting for a processor, so add an estimate of it.
		limit += cpuDelay(time.Now())
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(b.ctx), limit)
	return ctx, cancel, limit
}

// cpuDelay estimates how long a command waits for processors in all. The current
// goroutine was due to run at the given time, so its delay is one such wait, and a
// command has commandTurns of them.
func cpuDelay(due time.Time) time.Duration {
	// A goroutine that was just woken runs ahead of the others. Yield, so that the
	// result includes the wait that they have.
	runtime.Gosched()
	return commandTurns * time.Since(due)
}

// pool returns the pool for a single command. If the Client waits for replicas, that
// is the pipeline pool, because the command and its WAIT form a pipeline.
func (c *Client) pool() *pool {
	if c.replicas > 0 {
		return &c.primary.pools[pipelinePool]
	}
	return &c.primary.pools[mainPool]
}

// canRunInline reports whether a command can run in its caller's goroutine. Nobody
// can abandon it there, so a context deadline or a socket timeout must keep it within
// b. Either closes the connection if it expires, so the command must also be likely
// to get a prompt reply, which is assumed if another command has just had one.
func (c *Client) canRunInline(b *budget) bool {
	left := b.untilDeadline()
	switch {
	case b.queued, b.partlySpent, left < promptReply,
		b.start.Sub(time.Unix(0, c.answered.Load())).Abs() >= promptReply:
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

// workerContext returns a context with the values of ctx, but without its deadline or
// cancellation. Cancelling the result ends a wait for the pool, but unlike a deadline
// it does not interrupt a handshake or the reading of a reply.
func (c *Client) workerContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.readTimeout <= setupLimit {
		return context.WithCancel(context.WithoutCancel(ctx))
	}
	// The client's ReadTimeout is long or absent, so only a deadline can close a
	// half-open connection in good time. This one leaves room for a setup and a round
	// trip.
	return context.WithTimeout(context.WithoutCancel(ctx), max(c.primary.dialLimit, setupLimit)+sched.Timeout)
}
