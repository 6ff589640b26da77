package leader_test

import (
	"context"
	"fmt"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/leader"
)

// A control loop runs in one process at a time. Its writes are fenced, so a
// leader that resumes after a long pause changes nothing. If the primary can fail
// over, Fence.Set also needs the manual's strict Locker.
func ExampleRun() {
	server := miniredis.NewMiniRedis() // in memory, for the example
	if err := server.Start(); err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()
	locker := lock.New(rdb, lock.WithClockFencing(), lock.WithOwner(lock.ProcessOwner()))

	err := leader.Run(context.Background(), locker, "scaler", func(ctx context.Context) error {
		held, _ := lock.FromContext(ctx)
		for wanted := 1; wanted <= 3 && ctx.Err() == nil; wanted++ {
			if err := held.Fence().Set(ctx, rdb, "replicas", fmt.Sprint(wanted)); err != nil {
				return err // ErrStale: another process leads
			}
		}
		return ctx.Err() // nil resigns
	})
	fmt.Println(err, rdb.Get(context.Background(), "replicas").Val())
	// Output: <nil> 3
}

// Any process can watch who leads.
func ExampleWatch() {
	server := miniredis.NewMiniRedis() // in memory, for the example
	if err := server.Start(); err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()
	locker := lock.New(rdb, lock.WithOwner("worker-7"))

	_ = leader.Run(context.Background(), locker, "scaler", func(ctx context.Context) error {
		for info, err := range leader.Watch(ctx, locker, "scaler") {
			fmt.Println(info.Owner, err)
			break // otherwise the loop continues with the next leader
		}
		return nil
	})
	// Output: worker-7 <nil>
}
