package transport

import (
	"context"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
)

const (
	// maxClusterProbes caps a round of probes in a cluster, where the count of
	// idle connections covers all nodes.
	maxClusterProbes = 64

	// evictAfter is the timeout of one probe in each round. If half-open
	// connections fill the pool, it makes room for a new one. The other probes
	// wait as long as a command would, because a timeout closes the connection.
	evictAfter = Timeout / 4

	// connectLimit is the timeout of a probe's second attempt. That one usually
	// opens a connection, which takes several round trips.
	connectLimit = 5 * Timeout
)

// poolKind selects one of the two connection pools of a go-redis client.
type poolKind int

const (
	mainPool poolKind = iota
	pipelinePool
)

// idleConns returns the number of idle connections in a pool.
func (c *Client) idleConns(pool poolKind) int {
	defer func() { _ = recover() }() // a cluster client may run hooks to load its slot map
	stats := c.rdb.PoolStats()
	if pool == pipelinePool && stats.PipelineStats != nil {
		return int(stats.PipelineStats.IdleConns)
	}
	return int(stats.IdleConns)
}

// prober clears half-open connections out of a pool.
//
// A NAT or load balancer that drops one idle connection has often dropped them
// all, and trying them in turn costs a timeout each. A round of probes sends
// PTTL on every idle connection and one new one at once. Half-open connections
// stay checked out until they time out, so the next command gets a working one.
type prober struct {
	running sched.Counter // rounds with probes in flight

	mu     sync.Mutex                    // guards rounds
	rounds map[probeTarget]chan struct{} // closed on the first reply, or when all probes fail
}

type probeTarget struct {
	node string // empty outside a cluster
	pool poolKind
}

// Wait blocks until background probes have finished or ctx ends.
func (c *Client) Wait(ctx context.Context) error { return c.prober.running.Wait(ctx) }

// probe blocks until a connection to the node of m's key replies, all probes
// fail, or ctx ends. Concurrent callers share one round.
func (c *Client) probe(ctx context.Context, m *Message, pool poolKind) {
	key, ok := firstKey(m.Cmder.Args()).(string)
	if !ok {
		return
	}
	p, target := c.prober, probeTarget{c.Node(ctx, key), pool}
	p.mu.Lock()
	ready, started := p.rounds[target]
	if !started {
		ready = make(chan struct{})
		if p.rounds == nil {
			p.rounds = map[probeTarget]chan struct{}{}
		}
		p.rounds[target] = ready
		p.running.Add(1)
		go c.WithReplicas(0).runRound(context.WithoutCancel(ctx), key, target, ready)
	}
	p.mu.Unlock()
	select {
	case <-ready:
	case <-ctx.Done():
	}
}

// runRound sends one round of probes, closes ready, and waits for the rest.
func (c *Client) runRound(ctx context.Context, key string, target probeTarget, ready chan struct{}) {
	defer c.prober.running.Add(-1)
	markReady := sync.OnceFunc(func() {
		c.prober.mu.Lock()
		defer c.prober.mu.Unlock()
		delete(c.prober.rounds, target)
		close(ready)
	})
	defer markReady()

	n := c.idleConns(target.pool) + 1
	if c.IsCluster() {
		n = min(n, maxClusterProbes)
	}
	workers := make([]<-chan result, n)
	for i := range workers {
		timeout := Timeout
		if i == 0 {
			timeout = evictAfter
		}
		workers[i] = startWorker(func() result {
			if c.sendProbe(ctx, key, target.pool, timeout) ||
				!isClosed(ready) && c.sendProbe(ctx, key, target.pool, connectLimit) {
				markReady()
			}
			return result{}
		})
	}
	giveUp := time.After(Timeout + connectLimit) // a client without timeouts may never return
	for _, done := range workers {
		select {
		case <-done:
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

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// firstKey returns the first key of a SET or a script call, or nil.
func firstKey(args []any) any {
	switch {
	case len(args) > 1 && args[0] == "set":
		return args[1]
	case len(args) > 3 && args[2] != 0:
		return args[3]
	}
	return nil
}
