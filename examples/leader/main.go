// Command leader runs a control loop in one process at a time. The leader
// updates a setting with fenced writes, so a former leader that resumes after a
// stall cannot overwrite its successor's value. Start several processes, and
// stop the leader with Ctrl-C: another one takes over immediately.
//
// If the primary can fail over, use the variant jobs of the strict Locker in
// docs/replication.md, because two primaries can issue the same fence. Then also have
// lead retry a write that fails without ErrStale, or a failover ends its term, and
// nobody leads for a whole grace period.
//
//	REDIS_URL=redis://localhost:6379 go run ./examples/leader
//
// On a cluster, use redis.ParseClusterURL and redis.NewClusterClient.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/leader"
)

func main() {
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil { // not logged, because it may quote the password
		log.Fatal("set REDIS_URL to a URL such as redis://localhost:6379")
	}
	options.ContextTimeoutEnabled = true
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, redis.NewClient(options), plan); err != nil {
		log.Fatal(err)
	}
}

type planFunc func(ctx context.Context) (replicas int, err error)

// run takes part in the election until ctx ends. It fails only if waiting cannot
// help, as with a wrong password.
func run(ctx context.Context, rdb redis.UniversalClient, plan planFunc) error {
	locker := lock.New(rdb, lock.WithClockFencing(), lock.WithOwner(lock.ProcessOwner()))
	defer drain(locker)
	err := leader.Run(ctx, locker, "scaler", func(ctx context.Context) error {
		return lead(ctx, rdb, plan)
	})
	if ctx.Err() != nil {
		return nil // a shutdown
	}
	return err
}

// lead updates the setting once a second. After an error, leader.Run logs it and
// rejoins the election. Returning nil would leave the election for good.
func lead(ctx context.Context, rdb redis.UniversalClient, plan planFunc) error {
	log.Print("leading")
	held, _ := lock.FromContext(ctx)
	for {
		// Without a time limit, a leader that hangs would keep the lock forever.
		step, cancel := context.WithTimeout(ctx, 30*time.Second)
		replicas, err := plan(step)
		cancel()
		if err != nil {
			return err
		}
		if err := held.Fence().Set(ctx, rdb, "scaler:replicas", replicas); err != nil {
			return err // lock.ErrStale means that a later leader has written
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// drain lets background releases finish before the process exits.
func drain(locker *lock.Locker) {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second) // longer than the TTL
	defer cancel()
	if err := locker.Wait(ctx); err != nil {
		log.Print("a lock may stay held until its TTL expires: ", err)
	}
}

// plan stands in for real work, such as measuring the load. If yours writes to SQL without
// a fence, use inTx, or the next leader can overwrite a commit that a shutdown has interrupted:
// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
func plan(context.Context) (replicas int, err error) { return 3, nil }
