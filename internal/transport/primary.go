package transport

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
)

const (
	// quick is the longest round trip, or pause, of commands that run inline. A
	// handshake at that speed fits into sched.Timeout.
	quick = sched.Timeout / 10

	silenceLasts   = 5 * sched.Timeout // how long a timeout counts if nothing follows it
	reloadInterval = sched.Timeout / 2 // between reloads of a cluster's slot map
)

// primary is what recent commands have revealed about one server. It affects
// only timeouts and retries: safety does not depend on it.
type primary struct {
	rdb redis.UniversalClient // the client whose pools connect to the server
	settings
	reloaded atomic.Bool // the slot map, within reloadInterval

	mu       sync.Mutex // guards the fields below
	answered time.Time  // when the last command that got a reply began
	replied  time.Time  // when the last reply arrived
	timedOut time.Time  // when a time limit last passed without any reply
	readOnly time.Time  // when a Resender last found only a replica
	rounds   [2]round   // the last round of probes, by poolKind
}

// isQuick reports whether a command began and got a reply just before now.
func (p *primary) isQuick(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return now.Sub(p.answered) < quick
}

// isFull reports whether the main pool has no room for a new connection.
func (p *primary) isFull() bool { return p.poolSize > 0 && int(p.stats().TotalConns) >= p.poolSize }

// isBusy reports whether an open connection is in use, as it is in a handshake.
func (p *primary) isBusy() bool {
	all := p.stats()
	piped := cmp.Or((*redis.PoolStats)(all.PipelineStats), &all)
	return all.TotalConns > all.IdleConns || piped.TotalConns > piped.IdleConns
}

// left returns how much longer to wait for m, once b's limit has passed.
func (p *primary) left(b budget, m *Message) time.Duration {
	p.mu.Lock()
	silent := p.timedOut.After(p.replied) && time.Since(p.timedOut) < silenceLasts
	moving := b.queued && time.Since(p.replied) < b.limit
	p.mu.Unlock()
	waited := time.Since(b.start)
	switch {
	case waited >= searchLimit, !moving && !b.patient:
		return 0
	case m.maybeSent(): // the limit counts from the write
		return min(quick, time.Until(cmp.Or(m.Sent(), b.start).Add(b.limit)))
	case moving:
		return quick
	case silent:
		return 0
	case waited < p.dialLimit, waited < setupLimit && p.isBusy(): // a dial or a handshake may succeed
		return quick
	}
	return 0
}

// record notes the outcome of a command. Without a reply it reloads a cluster's slot
// map, which go-redis itself does only on a redirect or once a minute.
func (c *Client) record(b budget, err error) {
	f, p, now := failureOf(err), c.primary, time.Now()
	p.mu.Lock()
	switch {
	case f == nil || f.reply != "":
		p.answered, p.replied = b.start, now
	case !b.overdue(p.replied): // others get replies, so an unsent command met no silence
		f.unanswered = f.unanswered && f.Class == Unknown
	case b.overdue(b.start) && !sched.Expired(b.ctx):
		p.timedOut = now
	}
	p.mu.Unlock()
	noReply := f != nil && f.reply == ""
	moved := c.replicas > 0 && HasCode(err, "MOVED") // the cluster client does not see a pipeline with WAIT
	if (noReply || moved) && !errors.Is(b.ctx.Err(), context.Canceled) {
		c.reloadSlots()
	}
}

// reloadSlots makes a cluster client reload its slot map in the background.
func (c *Client) reloadSlots() {
	cluster, ok := c.inner.(interface{ ReloadState(context.Context) })
	if ok && c.primary.reloaded.CompareAndSwap(false, true) {
		time.AfterFunc(reloadInterval, func() { c.primary.reloaded.Store(false) })
		cluster.ReloadState(context.Background())
	}
}

// A Resender gets one command past the connections that still lead to a former
// primary. go-redis closes a connection that replies READONLY, so one resend per
// idle connection reaches a new one. The zero value is ready to use.
type Resender struct {
	left  int
	began time.Time
}

// Again reports whether to resend at once after c returned err, for up to limit if
// that is set. If even a new connection leads to a replica, nobody resends for 1 s.
func (r *Resender) Again(c *Client, err error, limit time.Duration) bool {
	if !HasCode(err, "READONLY") || c.IsCluster() { // a cluster client resends by itself
		return false
	}
	if r.began.IsZero() {
		*r = Resender{c.idleConns(mainPool) + c.idleConns(pipelinePool) + 1, time.Now()}
	}
	c.primary.mu.Lock()
	defer c.primary.mu.Unlock()
	r.left--
	if r.left < 0 {
		c.primary.readOnly = time.Now()
	}
	return time.Since(c.primary.readOnly) >= sched.Timeout && time.Since(r.began) < cmp.Or(limit, noLimit)
}
