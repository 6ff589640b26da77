package transport

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

// evictAfter is the timeout of one probe in a round. If half-open connections fill
// the pool, it makes room and tries a new one. The others wait as long as a command
// would, because a timeout closes the connection.
const evictAfter = Timeout / 4

// poolKind selects one of the two connection pools of a go-redis client.
type poolKind int

const (
	mainPool poolKind = iota
	pipelinePool
)

// idleConns returns the number of idle connections in a pool.
func (c *Client) idleConns(pool poolKind) int {
	defer func() { _ = recover() }() // a cluster client may run hooks to load its slot map
	stats := c.primary.rdb.PoolStats()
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
	next time.Time       // when another may begin
	over <-chan struct{} // closed on the first reply, or if all probes fail fast
}

// Wait blocks until background probes have finished or ctx ends.
func (c *Client) Wait(ctx context.Context) error { return c.probes.Wait(ctx) }

// probe starts a round for m's key, unless one is under way or began within the
// last second. It reports whether that round was over within b.
func (c *Client) probe(b budget, m *Message, pool poolKind) bool {
	p, r := c.primary, &c.primary.rounds[pool]
	p.mu.Lock()
	if !b.start.Before(r.next) && b.ctx.Err() == nil {
		over := make(chan struct{})
		*r = round{b.start.Add(setupLimit), over}
		c.probes.Add(1)
		go c.WithReplicas(0).runRound(context.WithoutCancel(b.ctx), m.Key(), pool, over)
	}
	over := r.over
	p.mu.Unlock()
	select {
	case <-over:
		return true
	case <-b.ctx.Done():
	case <-time.After(min(b.limit, Timeout)):
	}
	return false
}

// runRound sends one round of probes and waits for them.
func (c *Client) runRound(ctx context.Context, key string, pool poolKind, over chan struct{}) {
	defer c.probes.Add(-1)
	b, n := c.newBudget(ctx, Timeout), c.idleConns(pool)+1
	replied := make(chan bool, n)
	for i := range n {
		limit := Timeout
		if n == 1 {
			limit = setupLimit
		} else if i == 0 && n > 2 {
			limit = evictAfter
		}
		go func() {
			ok := false
			defer func() { replied <- ok }() // also if a hook calls runtime.Goexit
			ok = c.sendProbe(ctx, key, pool, limit) || limit == evictAfter && c.sendProbe(ctx, key, pool, Timeout-limit)
		}()
	}
	giveUp := time.After(setupLimit) // a client without timeouts may never return
	for ended := false; n > 0; n-- {
		select {
		case ok := <-replied:
			if ended || !ok && n > 1 {
				continue
			}
			if ended = true; ok || !b.overdue() { // after silence, no command may follow
				close(over)
			}
			c.primary.mu.Lock()
			c.primary.rounds[pool].next = b.start.Add(Timeout)
			c.primary.mu.Unlock()
		case <-giveUp:
			return
		}
	}
}

// sendProbe reports whether the server replies to a PTTL, even with an error.
func (c *Client) sendProbe(
	ctx context.Context, key string, pool poolKind, limit time.Duration,
) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	m := &Message{Cmder: redis.NewCmd(ctx, "pttl", key)}
	var res result
	if pool == pipelinePool {
		res = c.sendPipeline(ctx, []*Message{m}, limit)
	} else {
		res = c.send(ctx, m, limit)
	}
	return res.err == nil || replyText(res.err) != ""
}
