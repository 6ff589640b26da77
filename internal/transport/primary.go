package transport

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
)

const (
	reloadInterval = sched.Timeout / 2 // between reloads of a cluster's slot map

	// commandTurns is how often a command may have to wait for a processor: to
	// start, to dial, and for each reply of its handshake and its own.
	commandTurns = 8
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

func (p *primary) lastReply() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.replied
}

// serverState is what a review of waiting commands knows of their primary.
type serverState struct {
	now, replied time.Time
	setup        time.Duration // see wait
}

// state returns the state for a review that was due at the given time. If this
// goroutine has had to wait for a processor, so have those that read replies.
// That is not the server's silence, so the review's clock is set back.
func (p *primary) state(due time.Time) serverState {
	runtime.Gosched() // a timer's goroutine runs ahead of the others
	s := serverState{now: time.Now().Add(-commandTurns * time.Since(due)), setup: p.dialLimit}
	if s.setup < setupLimit && p.isBusy() {
		s.setup = setupLimit
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.replied = p.replied
	if p.timedOut.After(p.replied) && time.Since(p.timedOut) < setupLimit {
		s.setup = 0 // a new connection to a silent server is not worth waiting for
	}
	return s
}

// record notes the outcome of a command. Without a reply, or after one from a former
// primary, it reloads a cluster's slot map. go-redis itself does that only on a
// redirect or once a minute, and a client with ReadOnly gets no redirect for a script.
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
	if (noReply || moved || IsWrongNode(err)) && !errors.Is(b.ctx.Err(), context.Canceled) {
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

// awaitSlots reloads a cluster's slot map, and reports whether that was done within
// a command's time limit.
func (c *Client) awaitSlots(ctx context.Context, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(limit, sched.Timeout))
	defer cancel()
	_, err := c.Primaries(ctx)
	return err == nil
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
	if !HasCode(err, "READONLY") || c.IsCluster() { // for a cluster, see Batcher.Run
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
