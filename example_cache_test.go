package lock_test

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/singleflight"

	"github.com/lock/lock"
)

const (
	priceKey   = "cache:price"
	versionKey = "cache:price:version" // counts the invalidations

	// priceTimeout limits the query. Set it well above the query's duration on a busy database,
	// or the cache is never filled. But a query that hangs delays every caller for this long.
	priceTimeout = 10 * time.Second
)

// A priceCache keeps the result of a slow query. Create one for each process.
type priceCache struct {
	rdb      *redis.Client
	locker   *lock.Locker
	query    func(context.Context) (string, error)
	rebuilds singleflight.Group
}

func newPriceCache(rdb *redis.Client, query func(context.Context) (string, error)) *priceCache {
	locker := lock.New(rdb,
		lock.WithTTL(2*time.Second),      // how long a crashed or stalled process delays the others
		lock.WithMaxHold(2*priceTimeout), // frees the lock even if the query ignores its context
	)
	return &priceCache{rdb: rdb, locker: locker, query: query}
}

// get returns the price. If ctx ends during a rebuild, get returns at once, and the rebuild goes on.
func (c *priceCache) get(ctx context.Context) (string, error) {
	value, err := c.rdb.Get(ctx, priceKey).Result()
	if !errors.Is(err, redis.Nil) {
		return value, err
	}
	select {
	case result := <-c.rebuilds.DoChan(priceKey, func() (any, error) { return c.rebuild() }):
		return result.Val.(string), result.Err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// rebuild returns the price once this process or another has queried it. It serves many
// callers, so it does not use the context of any of them.
func (c *priceCache) rebuild() (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*priceTimeout) // includes the wait for the lock
	defer cancel()
	var value string
	done := make(chan error, 1)
	go func() {
		err := lock.ErrLost
		for try := 0; try < 2 && errors.Is(err, lock.ErrLost); try++ { // a stall of Redis can interrupt the query
			err = c.locker.Do(ctx, priceKey, func(ctx context.Context) (err error) {
				value, err = c.fill(ctx)
				return err
			})
		}
		done <- err
	}()
	for tick := time.Tick(100 * time.Millisecond); ; {
		select {
		case err := <-done:
			return value, err
		case <-ctx.Done():
			return "", fmt.Errorf("rebuilding the price: %w", ctx.Err())
		case <-tick: // otherwise the last of many processes would wait for all the others to acquire the lock
			if cached, err := c.rdb.Get(ctx, priceKey).Result(); err == nil {
				return cached, nil
			}
		}
	}
}

// fill runs under the lock. It runs the query, unless an earlier holder has filled the entry.
func (c *priceCache) fill(ctx context.Context) (value string, err error) {
	defer func() {
		if p := recover(); p != nil { // no caller could recover it, so it would end the process
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	if value, err = c.rdb.Get(ctx, priceKey).Result(); !errors.Is(err, redis.Nil) {
		return value, err
	}
	version, err := c.rdb.GetEx(ctx, versionKey, time.Hour).Result() // it must not expire during the query
	if err != nil && !errors.Is(err, redis.Nil) {
		return "", err
	}
	limited, cancel := context.WithTimeout(ctx, priceTimeout)
	defer cancel()
	if value, err = c.query(limited); err != nil {
		return "", err
	}
	return value, c.rdb.Eval(ctx, storePrice, []string{priceKey, versionKey}, value, version).Err()
}

// storePrice caches a price for an hour. If the entry was invalidated during the query, the price
// may be out of date, so it is cached only long enough for the waiting processes to find it.
// NX keeps such a price from replacing a newer one.
const storePrice = `
if (redis.call('GET', KEYS[2]) or '') == ARGV[2] then
	redis.call('SET', KEYS[1], ARGV[1], 'EX', 3600)
else
	redis.call('SET', KEYS[1], ARGV[1], 'PX', 500, 'NX')
end
return 1`

// invalidate discards the price. Call it after you change the database. Callers can still get the
// old price during any rebuild that is under way, and for half a second more, or longer if Redis is slow.
func (c *priceCache) invalidate(ctx context.Context) error {
	return c.rdb.Eval(ctx, discardPrice, []string{priceKey, versionKey}).Err()
}

// discardPrice leaves an entry that is about to expire, or constant invalidations would keep the
// waiting processes from finding it. It deletes any other entry at once, so a process that has not
// seen that one yet waits for the next query.
const discardPrice = `
local ttl = redis.call('PTTL', KEYS[1])
if ttl < 0 or ttl > 500 then redis.call('DEL', KEYS[1]) end
redis.call('INCR', KEYS[2])
return redis.call('EXPIRE', KEYS[2], 3600)`

// Many callers miss a cache at once, and one query rebuilds the entry. In each process,
// singleflight merges the callers into one rebuild. The process that acquires the lock
// first runs the query, and the others find its result in the cache.
//
// Errors are not cached. If the query fails, all callers in that process get the error,
// and the next process runs the query. So for a record that does not exist, have the
// query return an empty value instead of an error.
func ExampleLocker_Do_cache() {
	server, err := miniredis.Run() // an in-memory Redis, for the example
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	defer rdb.Close()
	ctx := context.Background()
	price := "42 EUR"
	cache := newPriceCache(rdb, func(context.Context) (string, error) {
		fmt.Println("querying the database")
		return price, nil
	})

	var callers sync.WaitGroup
	for range 3 {
		callers.Go(func() { fmt.Println(cache.get(ctx)) })
	}
	callers.Wait()

	price = "45 EUR"
	if err := cache.invalidate(ctx); err != nil {
		panic(err)
	}
	fmt.Println(cache.get(ctx))
	// Output:
	// querying the database
	// 42 EUR <nil>
	// 42 EUR <nil>
	// 42 EUR <nil>
	// querying the database
	// 45 EUR <nil>
}
