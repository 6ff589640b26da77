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
	if err := billHourly(ctx, locker, []string{"acme", "globex"}, bill); err != nil {
		log.Print(err)
	}
}

// billHourly bills each customer on the hour, in one process, until ctx ends.
func billHourly(ctx context.Context, locker *lock.Locker, customers []string, bill func(string)) error {
	locker = locker.With(lock.WithMinHold(5 * time.Minute)) // longer than the clocks differ
	scheduler, err := gocron.NewScheduler(
		gocron.WithDistributedLocker(lockcron.Locker(locker)),
		gocron.WithLocation(time.UTC),       // the same in all processes
		gocron.WithStopTimeout(time.Minute), // longer than any job
	)
	if err != nil {
		return err
	}
	for _, customer := range customers {
		_, err := scheduler.NewJob(gocron.CronJob("0 * * * *", false), gocron.NewTask(bill, customer),
			gocron.WithName("bill:"+customer)) // a lock for each customer
		if err != nil {
			return errors.Join(err, scheduler.Shutdown())
		}
	}
	scheduler.Start()
	<-ctx.Done()

	err = scheduler.Shutdown()
	release, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return errors.Join(err, locker.Wait(release))
}
