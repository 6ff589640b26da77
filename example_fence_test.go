package lock_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

// increment adds 1 to the number at key.
func increment(ctx context.Context, locker *lock.Locker, rdb redis.UniversalClient, key string) error {
	stored := false
	err := locker.With(lock.WithClockFencing()).Do(ctx, key, func(ctx context.Context) error {
		held, _ := lock.FromContext(ctx)
		n, err := held.Fence().Get(ctx, rdb, key).Int()
		if err != nil && !errors.Is(err, redis.Nil) { // a missing key counts as 0
			return err
		}
		err = held.Fence().Set(ctx, rdb, key, n+1)
		if errors.Is(err, lock.ErrUnknown) && repeatSet(ctx, held.Fence(), rdb, key, n+1) {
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
// The lock may be lost by then, so the repeats need a context that does not end with it.
func repeatSet(ctx context.Context, fence lock.Fence, rdb redis.UniversalClient, key string, value int) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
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

// Get and Set each record the holder's fence, and return ErrStale if a higher one is
// already recorded. So if every writer uses them, an older holder cannot write between
// the read and the write of increment.
//
// After ErrUnknown, the write may have happened, or may still happen, so write no other
// value to the key under that fence. Only a repeat that returns nil settles the outcome.
// If none does, increment returns the ErrUnknown: check the data before you start over.
//
// If the primary can fail over, use the strict Locker:
// https://github.com/lock/lock/blob/main/docs/fencing.md#a-value-in-redis
func ExampleFence_Set() {
	server, err := miniredis.Run() // an in-memory Redis, for the example
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	defer rdb.Close()
	ctx := context.Background()
	locker := lock.New(rdb, lock.WithMaxWait(5*time.Second))

	for range 2 {
		err := increment(ctx, locker, rdb, "visits")
		fmt.Println(err, rdb.Get(ctx, "visits").Val())
	}
	// Output:
	// <nil> 1
	// <nil> 2
}
