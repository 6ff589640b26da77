package rwlock_test

import (
	"context"
	"log"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/rwlock"
)

// Any number of exports may run at once, but none during a migration.
func ExampleNew() {
	rdb := redis.NewClient(&redis.Options{Addr: "localhost:6379"})
	read, write := rwlock.New(rdb, lock.WithClockFencing(), lock.WithMaxWait(time.Minute))
	ctx := context.Background()

	err := read.Do(ctx, "schema", func(context.Context) error {
		log.Print("exporting")
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	err = write.Do(ctx, "schema", func(ctx context.Context) error {
		lk, _ := lock.FromContext(ctx)
		log.Print("migrating with fence ", lk.Fence())
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}
