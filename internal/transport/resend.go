package transport

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/lock/lock/internal/sched"
)

// A Resender decides whether to resend a failed command at once. It does so if the
// command went to a former primary, or if its batch failed because another caller
// withdrew a command (see [Message.Args]). Only a command that had no effect is
// resent. Use one Resender for each command. The zero value is ready to use.
type Resender struct {
	left  int       // how many more resends may follow a READONLY reply
	busy  int       // how many of those were allowed for connections in use
	began time.Time // when it first tried to reach a new primary, or zero

	rebatched bool // it has resent the command after a failed batch, which it does only once
}

// Again reports whether to resend the command at once, after c returned err for it.
// In a cluster it may first wait for a new slot map. If limit is not zero, it bounds
// that wait, or outside a cluster the time for which resends go on.
func (r *Resender) Again(ctx context.Context, c *Client, err error, limit time.Duration) bool {
	f := failureOf(err)
	switch {
	case f == nil:
		return false
	case !f.sent && !r.rebatched && errors.Is(f.err, errWithdrawn):
		r.rebatched = true
		return true
	case !c.IsCluster():
		return HasCode(err, "READONLY") && r.afterReadOnly(ctx, c, limit)
	case !r.began.IsZero() || ctx.Err() != nil:
		return false
	}
	r.began = time.Now()
	if IsWrongNode(err) {
		// The node refused the command instead of redirecting it, so go-redis would
		// send it there again until the slot map is reloaded.
		return c.awaitSlots(ctx, limit)
	}
	return f.unsent != nil && f.unsent.findsNewPrimary(ctx)
}

// findsNewPrimary reports whether the slot of an unsent command has moved to another
// primary. If the current slot map does not show that, and the command is not
// overdue, it waits for a new map. For a second after such a wait, the primary's
// other commands check only the current map, so that an outage does not make each
// wait for a reload.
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

// afterReadOnly reports whether to resend a command that got READONLY, because its
// connection still leads to a former primary. All open connections may do so, and
// those that are busy with reads return to the pool. go-redis closes each after that
// reply, so one resend for each of them, and one more, is enough to reach a new
// connection. If even that leads to a replica, no command is resent for a second.
//
// Busy connections count only for a second, and for half of the caller's time. A resend
// may open a new connection instead of reaching one of them. So on a replica, a call would
// otherwise be slow to fail, or report a timeout in place of the refusal.
func (r *Resender) afterReadOnly(ctx context.Context, c *Client, limit time.Duration) bool {
	if r.began.IsZero() {
		idle := c.primary.pools[mainPool].idleConns() + c.primary.pools[pipelinePool].idleConns()
		r.busy = max(c.primary.openConns()-idle, 0)
		r.left = idle + r.busy + 1
		r.began = time.Now()
	}
	busyLimit := sched.Timeout
	if deadline, ok := ctx.Deadline(); ok {
		busyLimit = min(busyLimit, deadline.Sub(r.began)/2)
	}
	c.primary.mu.Lock()
	defer c.primary.mu.Unlock()
	r.left--
	if r.left < 0 || (r.left < r.busy && time.Since(r.began) >= busyLimit) {
		c.primary.searched = time.Now()
	}
	return time.Since(c.primary.searched) >= sched.Timeout && time.Since(r.began) < cmp.Or(limit, noLimit)
}
