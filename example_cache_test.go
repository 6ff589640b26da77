package lock_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

// A priceCache keeps the result of a query that takes up to a second.
type priceCache struct {
	rdb    *redis.Client
	locker *lock.Locker
	query  func(context.Context) (string, error)
}

func newPriceCache(rdb *redis.Client, query func(context.Context) (string, error)) *priceCache {
	// The wait covers a query whose process crashes, the TTL of its lock, and the
	// query of the caller that takes over.
	locker := lock.New(rdb, lock.WithTTL(2*time.Second), lock.WithMaxWait(5*time.Second))
	return &priceCache{rdb: rdb, locker: locker, query: query}
}

func (c *priceCache) get(ctx context.Context) (string, error) {
	value, err := c.rdb.Get(ctx, "cache:price").Result()
	if !errors.Is(err, redis.Nil) {
		return value, err
	}
	err = c.locker.Once(ctx, "rebuild:price", time.Second, func(ctx context.Context) (err error) {
		if value, err = c.query(ctx); err != nil {
			return err // the next caller tries
		}
		return c.rdb.Set(ctx, "cache:price", value, time.Hour).Err()
	})
	switch {
	case errors.Is(err, lock.ErrNotMarked): // the entry was rebuilt all the same
		return value, nil
	case !errors.Is(err, lock.ErrDone):
		return value, err
	}
	value, err = c.rdb.Get(ctx, "cache:price").Result()
	if errors.Is(err, redis.Nil) {
		// The entry was invalidated while the mark lasts. If the database
		// cannot take every caller for that second, wait and start over.
		return c.query(ctx)
	}
	return value, err
}

// Many callers miss a cache at once, and one of them rebuilds the entry. With Do
// and a second look at the cache, the others would take the lock one by one, and
// the last could run out of time. Once turns them all away with ErrDone.
//
// Nothing is rebuilt while the done mark lasts, so keep it much shorter than the
// cache's TTL. It only has to outlast the callers that have already missed.
//
// Cache the absence of a record too: have the query return an empty value for it,
// and not an error. After an error, every waiting caller runs the query in turn,
// and under load most of them get ErrHeld.
func ExampleLocker_Once_cache() {
	server, err := miniredis.Run() // an in-memory Redis, for the example
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	defer rdb.Close()
	ctx := context.Background()
	cache := newPriceCache(rdb, func(context.Context) (string, error) {
		fmt.Println("querying the database")
		return "42 EUR", nil
	})

	var callers sync.WaitGroup
	for range 3 {
		callers.Go(func() { fmt.Println(cache.get(ctx)) })
	}
	callers.Wait()

	rdb.Del(ctx, "cache:price")
	fmt.Println(cache.get(ctx))
	// Output:
	// querying the database
	// 42 EUR <nil>
	// 42 EUR <nil>
	// 42 EUR <nil>
	// querying the database
	// 42 EUR <nil>
}
