// Package balance has correct code, which no analyzer may report.
package balance

import (
	"context"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

// deposit is the example of "A value in Redis" in docs/fencing.md.
func deposit(ctx context.Context, locker *lock.Locker, rdb *redis.Client) error {
	fenced := locker.With(lock.WithClockFencing())
	return fenced.Do(ctx, "account:alice", func(ctx context.Context) error {
		held, _ := lock.FromContext(ctx)
		balance, err := held.Fence().Get(ctx, rdb, "balance:alice").Int()
		if err != nil && err != redis.Nil { // a missing key counts as 0
			return err
		}
		return held.Fence().Set(ctx, rdb, "balance:alice", balance+10)
	})
}
