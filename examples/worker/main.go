// Command worker delivers the pending messages of several outboxes. Start any
// number of workers: one at a time serves an outbox, which keeps its messages
// in order. On SIGTERM or Ctrl-C, a worker finishes its current batch and exits.
//
//	REDIS_URL=redis://localhost:6379 go run ./examples/worker
//
// On a cluster, use redis.ParseClusterURL and redis.NewClusterClient.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

const (
	pollInterval = time.Second
	batchTimeout = 20 * time.Second // also limits the time that a shutdown takes
)

var outboxes = []string{"orders", "refunds", "receipts"}

func main() {
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil { // not logged, because it may quote the password
		log.Fatal("set REDIS_URL to a URL such as redis://localhost:6379")
	}
	options.ContextTimeoutEnabled = true
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	run(ctx, lock.New(redis.NewClient(options)), deliver)
}

type deliverFunc func(ctx context.Context, outbox string) error

// run serves the outboxes in turn until ctx ends. The messages of a failed batch
// stay pending, so the next round retries them.
func run(ctx context.Context, locker *lock.Locker, deliver deliverFunc) {
	defer drain(locker)
	for ctx.Err() == nil {
		for _, outbox := range outboxes {
			if err := serve(ctx, locker, outbox, deliver); err != nil {
				log.Printf("%s: %v", outbox, err)
			}
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
		}
	}
}

// serve delivers one batch, unless another worker has the outbox or ctx has ended.
func serve(ctx context.Context, locker *lock.Locker, outbox string, deliver deliverFunc) error {
	lk, err := locker.TryAcquire(ctx, "outbox:"+outbox)
	if err != nil {
		if errors.Is(err, lock.ErrHeld) || ctx.Err() != nil {
			return nil
		}
		return err
	}
	// The lock's context ends if the lock is lost, but not at shutdown.
	return lk.Do(func(ctx context.Context) error { // Do also releases the lock
		ctx, cancel := context.WithTimeout(ctx, batchTimeout)
		defer cancel()
		return deliver(ctx, outbox)
	})
}

// drain lets background releases finish before the process exits.
func drain(locker *lock.Locker) {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second) // longer than the TTL
	defer cancel()
	if err := locker.Wait(ctx); err != nil {
		log.Print("a lock may stay held until its TTL expires: ", err)
	}
}

// deliver stands in for real work: it would read a batch of pending messages,
// send them and mark them as sent. The read belongs here, under the lock, or two
// workers could send the same batch one after the other. A batch that fails
// before it is marked is sent again, so recipients must tolerate duplicates.
// A write that batchTimeout or a lost lock interrupts can still be applied, so see:
// https://github.com/lock/lock/blob/main/docs/usage.md#writing-the-function
func deliver(ctx context.Context, outbox string) error {
	log.Print("delivering ", outbox)
	select {
	case <-time.After(time.Second):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
