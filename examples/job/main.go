// Command job is a daily job that several machines start at midnight UTC. One
// of them runs it, and all keep trying for an hour until it has succeeded. The
// exit status is 0 if the job is done, whichever machine did it.
//
// A deployment can stop all of them, so have your scheduler start the command again
// after any other status. End those restarts by 23:00 UTC, or a run can overlap with
// the next day's. From 23:30, the command itself runs the next day's job.
//
//	REDIS_URL=redis://localhost:6379 go run ./examples/job
//
// On a cluster, use redis.ParseClusterURL and redis.NewClusterClient.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

const (
	ttl        = 2 * time.Minute // covers an outage a third as long, and delays a takeover after a crash
	retryDelay = 30 * time.Second
	timeLimit  = time.Hour      // for all waiting and all runs together
	keepMark   = 48 * time.Hour // longer than any machine can be delayed
)

func main() {
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil { // not logged, because it may quote the password
		log.Fatal("set REDIS_URL to a URL such as redis://localhost:6379")
	}
	options.ContextTimeoutEnabled = true
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, lock.New(redis.NewClient(options)), sendInvoices); err != nil {
		log.Fatal(err)
	}
}

// run returns nil once the day's job has succeeded on any machine.
func run(ctx context.Context, locker *lock.Locker, job func(ctx context.Context, day string) error) error {
	defer drain(locker)
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	defer cancel()

	// Rounding gives the same day on a machine whose clock is slightly behind.
	day := time.Now().UTC().Round(time.Hour).Format(time.DateOnly)
	for { // Once does not retry
		err := locker.With(lock.WithTTL(ttl)).Once(ctx, "invoices:"+day, keepMark, func(ctx context.Context) error {
			if err := job(ctx, day); err != nil {
				return err
			}
			return ctx.Err() // an interrupted job is not done, even if it returns nil
		})
		switch {
		case err == nil, errors.Is(err, lock.ErrDone):
			log.Print("done for ", day)
			return nil
		case errors.Is(err, lock.ErrNotMarked): // a retry could only repeat the job
			log.Print("done, but another machine may repeat it: ", err)
			_ = locker.Wait(ctx) // keeps trying to store the mark, for longer than drain would
			return nil
		}
		log.Print("attempt failed: ", err)
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
			return fmt.Errorf("gave up on %s: %w", day, err)
		}
	}
}

// drain lets background releases finish before the process exits. A service should wait for
// longer than its TTL. But this TTL is minutes long, and the scheduler can start a failed
// job again only after it has exited. A lock that is left behind expires by itself.
func drain(locker *lock.Locker) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := locker.Wait(ctx); err != nil {
		log.Print("background cleanup did not finish: ", err)
	}
}

// sendInvoices stands in for real work. It must be idempotent, because an
// earlier run may have sent some or all of the invoices. Send your SQL writes through
// inTx, or after a shutdown, the next run can miss a commit that is still under way:
// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
func sendInvoices(ctx context.Context, day string) error {
	log.Print("sending the invoices of ", day)
	select {
	case <-time.After(time.Second):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
