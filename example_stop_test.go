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

// withTimeToStop wraps fn so that its context ends when only d of the lease is left.
// The result then matches ErrLost even if fn returns nil, so that Once stores no done
// mark, and leader.Run rejoins the election.
func withTimeToStop(d time.Duration, fn func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		held, _ := lock.FromContext(ctx)
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		go func() {
			for ctx.Err() == nil && time.Until(held.Deadline()) > d { // each renewal moves the deadline
				select {
				case <-time.After(time.Until(held.Deadline()) - d):
				case <-ctx.Done():
				}
			}
			cancel(fmt.Errorf("%w: the lease ends within %v", lock.ErrLost, d))
		}()
		err := fn(ctx)
		if cause := context.Cause(ctx); errors.Is(cause, lock.ErrLost) {
			return errors.Join(cause, err)
		}
		return err
	}
}

// If renewals fail, a function's context ends only 1% of the TTL before the next holder
// can start, which is 0.1 s by default. If your function needs longer to stop, wrap it in
// withTimeToStop, and pass the result to Do, Once or leader.Run. It then also gets that
// time before WithMaxHold ends the lock, but not if the process is paused or Redis loses the key.
//
// Choose at most a quarter of the TTL. A strict Locker's TTL is reduced to its grace period,
// so count from the shorter of the two. A time of about two thirds of the TTL or more stops
// the function although Redis is healthy.
//
// The longest outage that the function survives becomes shorter by that time. With a quarter
// of the TTL to stop, it is only just the third of the TTL that the manual allows for. To keep
// your margin, add twice the time to the TTL, and to any grace period: with 3 s to stop, a TTL
// of 30 s becomes 36 s.
//
// The wrapper does not work with DoAll, where it would watch only one of the locks.
func Example_timeToStop() {
	server, err := miniredis.Run() // an in-memory Redis, for the example
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	defer rdb.Close()
	locker := lock.New(rdb, lock.WithTTL(time.Second)) // short, so that the example ends soon

	lead := func(ctx context.Context) error {
		server.Close() // Redis becomes unreachable
		<-ctx.Done()
		fmt.Println("stepping down")
		return nil
	}
	err = locker.Do(context.Background(), "scheduler", withTimeToStop(250*time.Millisecond, lead))
	fmt.Println(errors.Is(err, lock.ErrLost))
	// Output:
	// stepping down
	// true
}
