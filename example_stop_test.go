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

// A holder that cannot reach Redis is told to stop while its key still keeps others out.
func ExampleWithTimeToStop() {
	server, err := miniredis.Run() // an in-memory Redis, for the example
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	defer rdb.Close()

	// The times are short, so that the example ends soon.
	locker := lock.New(rdb, lock.WithTTL(time.Second), lock.WithTimeToStop(250*time.Millisecond))
	err = locker.Do(context.Background(), "scheduler", func(ctx context.Context) error {
		server.Close() // Redis becomes unreachable
		<-ctx.Done()
		fmt.Println("stepping down") // nobody else gets the lock for another 250 ms
		return nil
	})
	fmt.Println(errors.Is(err, lock.ErrLost))
	// Output:
	// stepping down
	// true
}
