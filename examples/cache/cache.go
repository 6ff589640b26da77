package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"runtime/debug"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/singleflight"

	"github.com/lock/lock"
)

const (
	priceKey = "cache:price"

	// On a cluster, this hash tag puts the lock and the other keys in the entry's slot.
	// If your priceKey already has a hash tag, set lockName to priceKey.
	lockName   = "{" + priceKey + "}"
	versionKey = lockName + ":version" // counts the invalidations

	// priceTimeout limits the query. Set it well above the query's duration on a busy database,
	// or the cache is never filled. But a query that hangs delays every caller for this long,
	// or for twice as long if it ignores its context.
	priceTimeout = 10 * time.Second

	// redisTimeout limits a read of the entry, including its wait for a connection. If a rebuild's
	// read times out, Redis counts as down. So while Redis hangs, a caller waits for up to two of these.
	redisTimeout = 3 * time.Second
)

// A priceCache keeps the result of a slow query. Create one for each process.
//
// If many callers miss the entry at once, singleflight merges them into one rebuild in each process.
// The process that acquires the lock first runs the query, and the others find its result in Redis.
//
// If Redis cannot serve or store the entry, as when it is full or down, each process queries the
// database by itself, one query at a time, and logs the cause. So the database must be able to
// handle one concurrent query from every process, until Redis recovers.
//
// Errors are not cached. If the query fails, all callers in that process get the error,
// and the next process runs the query. So for a record that does not exist, have the
// query return an empty value instead of an error.
type priceCache struct {
	rdb      redis.UniversalClient
	locker   *lock.Locker
	query    func(context.Context) (string, error)
	rebuilds singleflight.Group
}

// newPriceCache returns a cache of query's result. Set ContextTimeoutEnabled on rdb,
// or redisTimeout does not limit the wait for a reply.
func newPriceCache(rdb redis.UniversalClient, query func(context.Context) (string, error)) *priceCache {
	locker := lock.New(rdb, lock.WithTTL(2*time.Second)) // how long a crashed or stalled process delays the others
	return &priceCache{rdb: rdb, locker: locker, query: query}
}

// get returns the price. If ctx ends during a rebuild, get returns at once, and the rebuild goes on.
func (c *priceCache) get(ctx context.Context) (string, error) {
	read, cancel := context.WithTimeout(ctx, redisTimeout)
	defer cancel()
	if value, err := c.rdb.Get(read, priceKey).Result(); err == nil {
		return value, nil
	} else if ctx.Err() != nil {
		return "", ctx.Err()
	}
	select {
	case shared := <-c.rebuilds.DoChan(priceKey, func() (any, error) { return c.rebuild() }):
		return shared.Val.(string), shared.Err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// A result is a price, or the reason why there is none.
type result struct {
	value string
	err   error
}

// rebuild returns the price once this process or another has queried it. It serves many
// callers, so it does not use the context of any of them.
func (c *priceCache) rebuild() (string, error) {
	price, err := c.fillOrWait()
	if err != nil {
		log.Print("cannot use Redis for the price: ", err)
	}
	if price == nil {
		price = c.load()
	}
	return price.value, price.err
}

// fillOrWait fills the entry under the lock, unless another process fills it first. It returns
// an error only if Redis fails. The result is then nil, unless the query has already run.
func (c *priceCache) fillOrWait() (price *result, err error) {
	wait, stop := context.WithTimeout(context.Background(), 3*priceTimeout)
	defer stop()
	polled := make(chan result, 1)
	go func() {
		value, err := c.poll(wait)
		polled <- result{value, err}
		stop()
	}()

	held, err := c.locker.Acquire(wait, lockName)
	switch {
	case errors.Is(err, context.Canceled): // poll has ended the wait
		found := <-polled
		if found.err != nil {
			return nil, found.err
		}
		return &found, nil
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, lock.ErrHeld): // Redis works, but the query is slow
		return &result{err: fmt.Errorf("rebuilding the price: %w", err)}, nil
	case err != nil:
		return nil, err
	}
	stop()
	err = held.Do(func(ctx context.Context) (err error) {
		price, err = c.fill(ctx)
		return err
	})
	return price, err
}

// poll checks the entry until it exists, Redis fails or wait ends. Without it, the last of many
// processes would wait for all the others to acquire the lock, and Acquire would wait out an outage.
func (c *priceCache) poll(wait context.Context) (string, error) {
	for {
		select {
		case <-time.After(100 * time.Millisecond):
		case <-wait.Done():
			return "", wait.Err()
		}
		ctx, cancel := context.WithTimeout(context.Background(), redisTimeout)
		value, err := c.rdb.Get(ctx, priceKey).Result()
		if errors.Is(err, redis.Nil) { // this write changes nothing, but a full server refuses it
			err = cmp.Or(c.rdb.SetXX(ctx, lockName+":probe", "", 0).Err(), err)
		}
		cancel()
		if !errors.Is(err, redis.Nil) {
			return value, err
		}
	}
}

// fill runs under the lock. It runs the query, unless an earlier holder has filled the entry.
func (c *priceCache) fill(ctx context.Context) (*result, error) {
	if value, err := c.rdb.Get(ctx, priceKey).Result(); err == nil {
		return &result{value: value}, nil
	}
	version, err := c.rdb.GetEx(ctx, versionKey, time.Hour).Result() // it must not expire during the query
	if err != nil && !errors.Is(err, redis.Nil) {
		return nil, err
	}
	price := c.load()
	if price.err != nil {
		return price, nil
	}
	return price, c.rdb.Eval(ctx, storePrice, []string{priceKey, versionKey}, price.value, version).Err()
}

// load runs the query. Losing the lock does not cancel it, because the query only reads,
// and its callers still need the result.
func (c *priceCache) load() *result {
	ctx, cancel := context.WithTimeout(context.Background(), priceTimeout)
	defer cancel()
	done := make(chan *result, 1)
	go func() {
		defer func() {
			if p := recover(); p != nil { // no caller could recover it, so it would end the process
				done <- &result{err: fmt.Errorf("panic: %v\n%s", p, debug.Stack())}
			}
		}()
		value, err := c.query(ctx)
		done <- &result{value, err}
	}()
	select {
	case price := <-done:
		return price
	case <-time.After(2 * priceTimeout):
		return &result{err: fmt.Errorf("rebuilding the price: the query ignores its timeout: %w", ctx.Err())}
	}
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
// If it fails, repeat it until it succeeds, or the old price can be served for up to an hour.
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
