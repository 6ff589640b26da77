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

func ExampleNewScheduler() {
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
	scheduler, err := lockcron.NewScheduler(locker,
		gocron.WithLocation(time.UTC),       // the same in all processes
		gocron.WithStopTimeout(time.Minute), // longer than any job
	)
	if err != nil {
		return err
	}
	// Lock options are optional. With this one, a run is retried during an outage of a minute, instead of 30 s.
	patient := scheduler.With(lock.WithRetryWindow(time.Minute))
	for _, customer := range customers {
		// Each customer's job has its own name, and therefore its own lock.
		_, err := patient.NewJob(due, gocron.NewTask(bill, customer), gocron.WithName("bill:"+customer))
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
