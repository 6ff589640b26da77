package transport

import (
	"context"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
)

// evictAfter is the timeout of one probe in a round. If half-open connections fill
// the pool, it makes room and tries a new one. The others wait as long as a command
// would, because a timeout closes the connection.
const evictAfter = sched.Timeout / 4

// poolKind selects one of the two connection pools of a go-redis client.
type poolKind int

const (
	mainPool poolKind = iota
	pipelinePool
)

// stats returns the state of the pools, or zeros if that is unknown.
func (p *primary) stats() (stats redis.PoolStats) {
	defer func() { _ = recover() }() // a cluster client may run hooks to load its slot map
	return *p.rdb.PoolStats()
}

// idleConns returns the number of idle connections in a pool.
func (c *Client) idleConns(pool poolKind) int {
	stats := c.primary.stats()
	if pool == pipelinePool && stats.PipelineStats != nil {
		return int(stats.PipelineStats.IdleConns)
	}
	return int(stats.IdleConns)
}

// A round of probes finds a working connection for the retries of all callers.
//
// A NAT or load balancer that drops one idle connection has often dropped them
// all, and trying them in turn costs a timeout each. A round sends PTTL on every
// idle connection and one new one at once. Half-open connections stay checked
// out until they time out, so the next command gets a working one. In an outage
// the pool is empty, and a round is a single attempt to connect.
type round struct {
	began time.Time
	open  bool          // no other round may begin
	over  chan struct{} // closed on the first reply, or if all probes fail fast
}

// Wait blocks until background probes have finished or are overdue, or ctx ends.
func (c *Client) Wait(ctx context.Context) error { return c.probes.Wait(ctx) }

// probe starts a round for m's key, unless one is under way or began within the
// last second. It reports whether that round was over within b.
func (c *Client) probe(b budget, m *Message, pool poolKind) bool {
	p, r := c.primary, &c.primary.rounds[pool]
	p.mu.Lock()
	if !r.open && time.Since(r.began) >= sched.Timeout && b.ctx.Err() == nil {
		*r = round{b.start, true, make(chan struct{})}
		c.probes.Add(1)
		go c.WithReplicas(0).runRound(b.ctx, m.Key(), pool, r.over)
	}
	over := r.over
	p.mu.Unlock()
	select {
	case <-over:
		return true
	case <-b.ctx.Done():
	case <-time.After(min(b.limit, sched.Timeout)):
	}
	return false
}

// runRound sends one round of probes and waits for them. While go-redis retries a
// dial, another round would only add to the connections that a recovering server
// gets. But one that is open and silent may be dead, so it holds up no round.
func (c *Client) runRound(ctx context.Context, key string, pool poolKind, over chan struct{}) {
	ctx, cancel := c.workerContext(ctx)
	defer cancel()
	b, n, p := c.newBudget(ctx, sched.Timeout), c.idleConns(pool)+1, c.primary
	forget := sync.OnceFunc(func() { c.probes.Add(-1) })
	allowNext := sync.OnceFunc(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.rounds[pool].open = false
	})
	defer forget()
	defer allowNext()
	replied := make(chan bool, n)
	for i := range n {
		limit := sched.Timeout
		if n == 1 {
			limit = searchLimit
		} else if i == 0 && n > 2 {
			limit = evictAfter
		}
		go func() {
			ok := false
			defer func() { replied <- ok }() // also if a hook calls runtime.Goexit
			ok = c.sendProbe(ctx, key, pool, limit)
			if !ok && limit == evictAfter {
				ok = c.sendProbe(ctx, key, pool, sched.Timeout-limit)
			}
		}()
	}
	end := sync.OnceFunc(func() { close(over) })
	for n > 0 && time.Since(b.start) < searchLimit {
		select {
		case ok := <-replied:
			n--
			failedFast := n == 0 && !b.overdue(b.start) // after silence, no command may follow
			if ok || failedFast {
				allowNext()
				end()
			}
		case <-time.After(2 * sched.Timeout):
			forget()
			if p.isBusy() {
				allowNext()
			}
		}
	}
}

// sendProbe reports whether the server replies to a PTTL, even with an error.
func (c *Client) sendProbe(ctx context.Context, key string, pool poolKind, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	m := &Message{Cmder: redis.NewCmd(ctx, c.ReadArgs("pttl", key)...)}
	limit = min(limit, setupLimit) // of each read
	var res result
	if pool == pipelinePool {
		res = c.sendPipeline(ctx, []*Message{m}, limit)
	} else {
		res = c.send(ctx, m, limit)
	}
	return res.err == nil || replyText(res.err) != ""
}
