package transport

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// quick is the longest round trip, or pause, of commands that run inline. A
	// handshake at that speed fits into Timeout.
	quick = Timeout / 10

	silenceLasts   = 5 * Timeout // how long a timeout counts if nothing follows it
	reloadInterval = Timeout / 2 // between reloads of a cluster's slot map
)

// primary is what recent commands have revealed about one server. It affects
// only timing: safety does not depend on it.
type primary struct {
	rdb       redis.UniversalClient // the client whose pools connect to the server
	dialLimit time.Duration
	reloaded  atomic.Bool // the slot map, within reloadInterval

	mu       sync.Mutex // guards the fields below
	answered time.Time  // when the last command that got a reply began
	timedOut time.Time  // when a time limit last passed without any reply
	readOnly time.Time  // when a Resender last found only a replica
	rounds   [2]round   // the last round of probes, by poolKind
}

func newPrimary(rdb redis.UniversalClient) *primary {
	return &primary{rdb: rdb, dialLimit: settingsOf(rdb).dialLimit}
}

// isQuick reports whether a command began and got a reply just before now.
func (p *primary) isQuick(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return now.Sub(p.answered) < quick
}

// worthWaiting reports whether a command that is unsent after waited may still get
// a connection: a dial is not overdue, others get replies, or an open connection is
// busy, as in a handshake. It may not if the server has just been silent.
func (p *primary) worthWaiting(waited time.Duration) bool {
	p.mu.Lock()
	silent := p.timedOut.After(p.answered) && time.Since(p.timedOut) < silenceLasts
	moving := time.Since(p.answered) < Timeout
	p.mu.Unlock()
	switch {
	case silent, waited >= max(p.dialLimit, setupLimit):
		return false
	case moving, waited < p.dialLimit:
		return true
	}
	all := p.rdb.PoolStats()
	piped := cmp.Or((*redis.PoolStats)(all.PipelineStats), all)
	return all.TotalConns > all.IdleConns || piped.TotalConns > piped.IdleConns
}

// record notes the outcome of a command. If there was no reply, it makes a
// cluster client reload its slot map. By itself go-redis reloads only on a
// redirect or once a minute, and would keep using a dead primary until then.
func (c *Client) record(b budget, err error) {
	f, p := failureOf(err), c.primary
	p.mu.Lock()
	switch {
	case f == nil || f.reply != "":
		if b.start.After(p.answered) {
			p.answered = b.start
		}
	case p.answered.After(b.start): // an unsent command was merely kept waiting
		f.unanswered = f.unanswered && f.Class == Unknown
	case b.overdue() && !Expired(b.ctx):
		p.timedOut = time.Now()
	}
	p.mu.Unlock()
	// The cluster client does not see the redirect of a pipeline with WAIT.
	stale := f != nil && f.reply == "" || c.replicas > 0 && HasCode(err, "MOVED")
	if stale && !errors.Is(b.ctx.Err(), context.Canceled) {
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
	until time.Time
}

// Again reports whether to send the command again at once, after c returned err.
// If even a new connection leads to a replica, nobody resends for a second.
func (r *Resender) Again(c *Client, err error) bool {
	if !HasCode(err, "READONLY") || c.IsCluster() { // a cluster client resends by itself
		return false
	}
	if r.until.IsZero() {
		r.left, r.until = c.idleConns(mainPool)+c.idleConns(pipelinePool)+1, time.Now().Add(Timeout)
	}
	p := c.primary
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.left--; r.left < 0 {
		p.readOnly = time.Now()
	}
	return time.Since(p.readOnly) >= Timeout && time.Now().Before(r.until)
}
