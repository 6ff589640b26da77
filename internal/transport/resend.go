package transport

import (
	"cmp"
	"errors"
	"io"
	"net"
	"time"

	"github.com/lock/lock/internal/sched"
)

// A Resender gets one command past pooled connections that reject it without
// executing it. go-redis closes each of them, so one resend per idle connection
// reaches a new one. The zero value is ready to use.
type Resender struct {
	left  int       // resends after READONLY
	began time.Time // of those resends

	idle       int // connections that remained after the last broken one
	firstBreak time.Time
}

// Again reports whether to resend at once after c returned err, for up to limit if
// that is set.
func (r *Resender) Again(c *Client, err error, limit time.Duration) bool {
	switch f := failureOf(err); {
	case f == nil:
		return false
	case f.brokeUnused:
		return r.afterBreak(f.idle, limit)
	}
	return HasCode(err, "READONLY") && !c.IsCluster() && r.afterReadOnly(c, limit) // for a cluster, see Batcher.Run
}

// afterReadOnly handles a connection that still leads to a former primary. If even
// a new connection leads to a replica, nobody resends for 1 s.
func (r *Resender) afterReadOnly(c *Client, limit time.Duration) bool {
	if r.began.IsZero() {
		r.left = c.primary.pools[mainPool].idleConns() + c.primary.pools[pipelinePool].idleConns() + 1
		r.began = time.Now()
	}
	c.primary.mu.Lock()
	defer c.primary.mu.Unlock()
	r.left--
	if r.left < 0 {
		c.primary.readOnly = time.Now()
	}
	return time.Since(c.primary.readOnly) >= sched.Timeout && time.Since(r.began) < cmp.Or(limit, noLimit)
}

// afterBreak handles a connection that broke before its first use. An outage can
// fill a pool with those, and each would otherwise cost a backoff. Resending stops
// unless it empties the pool quickly. It does not begin if the pool is empty, because
// the connection was then probably new, and the server is down.
func (r *Resender) afterBreak(idle int, limit time.Duration) bool {
	if r.firstBreak.IsZero() && idle > 0 {
		r.firstBreak = time.Now()
	} else if idle >= r.idle {
		return false
	}
	r.idle = idle
	return time.Since(r.firstBreak) < min(quick, cmp.Or(limit, noLimit))
}

// brokeUnused reports whether an unsent command failed at once on a broken connection.
// It excludes a client that would open another idle connection for each resend, or
// whose idle connections cannot be counted.
func (b *budget) brokeUnused(err error) bool {
	p := b.pool.primary
	return isBrokenConnection(err) && time.Since(b.start) < quick && !p.dialsAhead && !p.statsMayBlock()
}

// isBrokenConnection reports whether err comes from a connection that was open.
func isBrokenConnection(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op != "dial"
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrClosedPipe)
}
