package semaphore_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/semaphore"
)

// At most two callers, across all processes, use the service at a time. Each
// can find out which permit it holds.
func ExampleNew() {
	server := miniredis.NewMiniRedis() // in memory, for the example
	if err := server.Start(); err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()
	two := semaphore.New(rdb, 2, lock.WithClockFencing(), lock.WithMaxWait(5*time.Second))

	ctx := context.Background()
	err := two.Do(ctx, "exchange rates", func(ctx context.Context) error {
		held, _ := lock.FromContext(ctx)
		fmt.Println("one has permit", semaphore.Place(held))

		another, err := two.Acquire(context.Background(), "exchange rates") // as another process would
		if err != nil {
			return err
		}
		defer another.Release(ctx)
		fmt.Println("another has permit", semaphore.Place(another))

		_, err = two.TryAcquire(context.Background(), "exchange rates")
		fmt.Println("a third has to wait:", errors.Is(err, lock.ErrHeld))
		return nil
	})
	fmt.Println(err)
	// Output:
	// one has permit 0
	// another has permit 1
	// a third has to wait: true
	// <nil>
}

// The service can now take more calls. Processes with the old and the new
// number of permits keep running side by side.
func ExampleResize() {
	server := miniredis.NewMiniRedis()
	if err := server.Start(); err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()
	ctx := context.Background()
	before, after := semaphore.New(rdb, 2), semaphore.New(rdb, 3)

	one, err := before.Acquire(ctx, "exchange rates")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer one.Release(ctx)
	_, err = after.TryAcquire(ctx, "exchange rates")
	fmt.Println("before:", errors.Is(err, semaphore.ErrPlaces))

	if err := semaphore.Resize(ctx, rdb, before.Key("exchange rates"), 3); err != nil {
		fmt.Println(err)
		return
	}
	another, err := after.TryAcquire(ctx, "exchange rates")
	fmt.Println("after:", err)
	if err == nil {
		_ = another.Release(ctx)
	}
	// Output:
	// before: true
	// after: <nil>
}
