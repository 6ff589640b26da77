package redisstore

import (
	"context"
	"iter"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// pageSize is the COUNT of each SCAN.
const pageSize = 1000

// Keys scans each primary, one after the other.
func (s *Store) Keys(ctx context.Context, pattern string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		clients, err := s.client.Primaries(ctx)
		if err != nil {
			yield("", s.outcome(err))
			return
		}
		for _, c := range clients {
			var limit time.Duration
			replaced := !s.ownsSlot(ctx, c)
			if replaced { // probably dead, so do not wait for a connection
				limit = sched.Timeout
			}
			for cursor := uint64(0); ; {
				var cmd *redis.ScanCmd
				err := ResendOnce(ctx, func(unanswered int) error {
					m := &transport.Message{Route: transport.CommandRoutes.After(unanswered)}
					cmd = redis.NewScanCmd(ctx, nil,
						"scan", cursor, "match", m.Marker(pattern), "count", pageSize)
					m.Cmder = cmd
					return s.outcome(c.Process(ctx, m, limit))
				})
				if err != nil && replaced {
					break
				}
				if err != nil {
					yield("", err)
					return
				}
				var page []string
				page, cursor = cmd.Val()
				for _, key := range page {
					if !yield(key, nil) {
						return
					}
				}
				if cursor == 0 {
					break
				}
			}
		}
	}
}

// ownsSlot reports whether a primary may own a slot. A cluster can go on listing a
// dead primary after its replica has taken over.
func (s *Store) ownsSlot(ctx context.Context, primary *transport.Client) bool {
	const stride = 6257 // odd, so it visits every slot, and large, so it soon meets each range
	for i := range schema.Slots {
		slot := i * stride % schema.Slots
		if owner := s.client.Node(ctx, schema.InSlot(slot)); owner == nil || owner.Options().Addr == primary.Addr() {
			return true
		}
	}
	return false
}
