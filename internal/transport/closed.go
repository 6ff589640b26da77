package transport

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
)

var errConnClosed = errors.New("go-redis closed the connection, as it does after a failover")

// finish processes res, the result of sending ms. If the server replied to a command
// with a write marker, which a probe lacks, it ends the pool's silence. It also marks
// the commands that were executed (see Failure.Executed).
//
// It returns res, but replaces a misleading redis.ErrClosed. That error is classified
// as permanent, yet an open client also returns it if a Sentinel failover interrupts
// a handshake. One more command distinguishes the two cases, because a closed client
// refuses every command.
func (c *Client) finish(ctx context.Context, res result, ms ...*Message) result {
	if since := ms[0].marker.silentSince; since != nil && ms[0].marker.used && res.isReply() {
		since.Store(0)
	}
	if c.reloader != nil {
		c.reloader.observe(ms[0], &res)
	}
	if res.err == nil || res.err == redis.Nil {
		for _, m := range ms {
			m.executed.Store(m.maybeSent() && (m.Err() == nil || m.Err() == redis.Nil))
		}
	}
	if !errors.Is(res.err, redis.ErrClosed) {
		return res
	}
	ctx, cancel := context.WithTimeout(ctx, sched.Timeout)
	defer cancel()
	probe := &Message{Cmder: redis.NewCmd(ctx, c.ReadArgs("pttl", ms[0].Key())...)}
	if errors.Is(c.withTimeout(sched.Timeout).Process(ctx, probe), redis.ErrClosed) {
		return res
	}
	for _, m := range ms {
		if errors.Is(m.Err(), redis.ErrClosed) {
			m.SetErr(errConnClosed)
		}
	}
	return result{err: errConnClosed}
}
