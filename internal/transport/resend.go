package transport

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/lock/lock/internal/sched"
)

// A Resender gets one command from a former primary to the current one, or past a
// batch that another caller's withdrawal has failed (see [Message.Args]). It resends
// only a command that had no effect. The zero value is ready to use.
type Resender struct {
	left  int       // resends after READONLY
	began time.Time // of the resends

	rebatched bool // it has resent after a withdrawal, which it does once
}

// Again reports whether to resend at once after c returned err, for up to limit if
// that is set.
func (r *Resender) Again(ctx context.Context, c *Client, err error, limit time.Duration) bool {
	f := failureOf(err)
	switch {
	case f == nil:
		return false
	case !f.sent && !r.rebatched && errors.Is(f.err, errWithdrawn):
		r.rebatched = true
		return true
	case !c.IsCluster():
		return HasCode(err, "READONLY") && r.afterReadOnly(c, limit)
	case !r.began.IsZero() || ctx.Err() != nil:
		return false
	}
	r.began = time.Now()
	if IsWrongNode(err) { // in place of a redirect
		return c.awaitSlots(ctx, limit)
	}
	return f.unsent != nil && f.unsent.findsNewPrimary(ctx)
}

// findsNewPrimary reports whether the slot of an unsent command has moved. If the
// command has time left, it waits for a new slot map. If that shows no change,
// nobody waits for another for 1 s.
func (b *budget) findsNewPrimary(ctx context.Context) bool {
	c, p := b.client, b.client.primary
	if moved := c.hasLostSlot(b.key); moved || b.key == "" || !c.isShard() {
		return moved
	}
	p.mu.Lock()
	recent := time.Since(p.searched) < sched.Timeout
	p.mu.Unlock()
	if recent || b.overdue(b.start) {
		return false
	}
	c.awaitSlots(ctx, b.limit)
	p.mu.Lock()
	p.searched = time.Now()
	p.mu.Unlock()
	return c.hasLostSlot(b.key)
}

// afterReadOnly handles a connection that still leads to a former primary. go-redis
// closes each of them, so one resend per idle connection reaches a new one. If even
// that leads to a replica, nobody resends for 1 s.
func (r *Resender) afterReadOnly(c *Client, limit time.Duration) bool {
	if r.began.IsZero() {
		r.left = c.primary.pools[mainPool].idleConns() + c.primary.pools[pipelinePool].idleConns() + 1
		r.began = time.Now()
	}
	c.primary.mu.Lock()
	defer c.primary.mu.Unlock()
	r.left--
	if r.left < 0 {
		c.primary.searched = time.Now()
	}
	return time.Since(c.primary.searched) >= sched.Timeout && time.Since(r.began) < cmp.Or(limit, noLimit)
}
