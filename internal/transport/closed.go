package transport

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"
)

var errConnClosed = errors.New("go-redis closed the connection, as it does after a failover")

// checkClosed returns res, the result of sending ms, without a misleading
// redis.ErrClosed. That error is permanent, but an open client also returns it
// if a Sentinel failover interrupts a handshake. A probe tells the two apart,
// because a closed client refuses every command.
func (c *Client) checkClosed(ctx context.Context, res result, ms ...*Message) result {
	if !errors.Is(res.err, redis.ErrClosed) {
		return res
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	probe := &Message{Cmder: redis.NewCmd(ctx, "pttl", ms[0].Key())}
	if errors.Is(c.withTimeout(Timeout).Process(ctx, probe), redis.ErrClosed) {
		return res
	}
	for _, m := range ms {
		if errors.Is(m.Err(), redis.ErrClosed) {
			m.SetErr(errConnClosed)
		}
	}
	return result{err: errConnClosed}
}
