// Command leader elects one of two processes. The leader updates a setting with fenced
// writes, so a former leader that resumes after a pause cannot change it. The first
// leader resigns after a while, and the other takes over immediately.
//
//	go run ./examples/leader
package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/examples/internal/demo"
	"github.com/lock/lock/leader"
)

func main() {
	rdb := demo.Redis()
	defer rdb.Close()
	var both sync.WaitGroup
	for _, name := range []string{"one", "another"} {
		locker := lock.New(rdb, lock.WithClockFencing()) // each process has its own
		both.Go(func() {
			err := leader.Run(context.Background(), locker, "replicas", func(ctx context.Context) error {
				return lead(ctx, rdb, name)
			})
			if err != nil {
				fmt.Println(name, "stopped:", err)
			}
		})
	}
	both.Wait()
	fmt.Println("replicas:", rdb.Get(context.Background(), "replicas").Val())
}

// lead does the leader's work. It resigns by returning nil.
func lead(ctx context.Context, rdb *redis.Client, name string) error {
	fmt.Println(name, "leads")
	held, _ := lock.FromContext(ctx)
	for wanted := range 3 {
		if err := held.Fence().Set(ctx, rdb, "replicas", wanted); err != nil {
			return err // lock.ErrStale: a later leader has written
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	fmt.Println(name, "resigns")
	return nil
}
