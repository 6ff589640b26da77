package lockcron_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os/signal"
	"syscall"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/lockcron"
)

func ExampleLocker() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	locker := lock.New(redis.NewClient(&redis.Options{Addr: "localhost:6379"}))
	bill := func(customer string) { fmt.Println("billed", customer) }
	hourly := gocron.CronJob("0 * * * *", false)
	if err := runBilling(ctx, locker, hourly, []string{"acme", "globex"}, bill); err != nil {
		log.Print(err)
	}
}

// runBilling bills each customer when due, in one process, until ctx ends.
// A fault can skip or repeat a run, and a deployment can interrupt one, so bill
// must charge whatever is still unbilled, and not just the last hour.
func runBilling(
	ctx context.Context, locker *lock.Locker, due gocron.JobDefinition, customers []string, bill func(string),
) error {
	// The adapter needs no options, but these cover more faults. A job with another
	// interval needs a variant with another minimum hold.
	hourly := lockcron.Locker(locker.With(
		lock.WithMinHold(50*time.Minute),  // or a stall of over 10 s can repeat a run
		lock.WithRetryWindow(time.Minute), // the default covers an outage of 30 s
	))
	scheduler, err := gocron.NewScheduler(
		gocron.WithLocation(time.UTC),       // the same in all processes
		gocron.WithStopTimeout(time.Minute), // longer than any job
	)
	if err != nil {
		return err
	}
	for _, customer := range customers {
		_, err := scheduler.NewJob(due, gocron.NewTask(bill, customer),
			gocron.WithDistributedJobLocker(hourly),
			gocron.WithName("bill:"+customer)) // a lock for each customer
		if err != nil {
			return errors.Join(err, scheduler.Shutdown())
		}
	}
	scheduler.Start()
	<-ctx.Done()

	err = scheduler.Shutdown()
	release, cancel := context.WithTimeout(context.Background(), 15*time.Second) // longer than the TTL
	defer cancel()
	return errors.Join(err, locker.Wait(release))
}
