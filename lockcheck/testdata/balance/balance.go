// Package balance has correct code from the manual, which no analyzer may report.
package balance

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

var (
	locker *lock.Locker
	rdb    *redis.Client
)

// The example of "Data in Redis" in examples/transfer/README.md.
func move(ctx context.Context, id, from, to string, amount int64) (outcome string, err error) {
	keys := []string{"{bank}:outcome:" + id, "{bank}:balance:" + from, "{bank}:balance:" + to}
	err = locker.DoAll(ctx, []string{"account:" + from, "account:" + to}, func(ctx context.Context) error {
		return rdb.Watch(ctx, func(tx *redis.Tx) error {
			values, err := tx.MGet(ctx, keys...).Result() // read only watched keys, and only through tx
			if err != nil {
				return err
			}
			if outcome, _ = values[0].(string); outcome != "" {
				return nil // a repeat
			}
			a, errA := strconv.ParseInt(fmt.Sprint(values[1]), 10, 64)
			b, errB := strconv.ParseInt(fmt.Sprint(values[2]), 10, 64)
			_, err = tx.TxPipelined(ctx, func(p redis.Pipeliner) error {
				outcome = "refused" // stored too, or a repeat could succeed later
				if errA == nil && errB == nil && from != to && amount > 0 && a >= amount && b <= math.MaxInt64-amount {
					outcome = "applied"
					p.Set(ctx, keys[1], a-amount, redis.KeepTTL)
					p.Set(ctx, keys[2], b+amount, redis.KeepTTL)
				}
				return p.Set(ctx, keys[0], outcome, 7*24*time.Hour).Err()
			})
			return err
		}, keys...)
	})
	if err != nil {
		return "", err
	}
	return outcome, nil
}

// The example of Fence.Set.
func increment(ctx context.Context, key string) error {
	stored := false
	err := locker.With(lock.WithClockFencing()).Do(ctx, key, func(ctx context.Context) error {
		held, _ := lock.FromContext(ctx)
		n, err := held.Fence().Get(ctx, rdb, key).Int()
		if err != nil && err != redis.Nil { // a missing key counts as 0
			return err
		}
		err = held.Fence().Set(ctx, rdb, key, n+1)
		if errors.Is(err, lock.ErrUnknown) && repeatSet(ctx, held.Fence(), key, n+1) {
			err = nil
		}
		stored = err == nil
		return err
	})
	if stored {
		return nil // even if the lock was lost
	}
	return err
}

// repeatSet repeats a write whose outcome is unknown, and reports whether a repeat succeeded.
func repeatSet(ctx context.Context, fence lock.Fence, key string, value int) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute) // outlasts the lock
	defer cancel()
	for ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
		switch err := fence.Set(ctx, rdb, key, value); {
		case err == nil:
			return true
		case errors.Is(err, lock.ErrStale): // a later holder has used the key
			return false
		}
	}
	return false
}
