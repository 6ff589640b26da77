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

// An interval, such as gocron.DurationJob(time.Hour), would start over in each new
// process, so frequent deployments would keep the job from running.
var onTheHour = gocron.CronJob("0 * * * *", false)

func ExampleCampaign() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	locker := lock.New(redis.NewClient(&redis.Options{Addr: "localhost:6379"}))
	if err := schedule(ctx, locker, onTheHour, func() { fmt.Println("report sent") }); err != nil {
		log.Print(err)
	}
}

// schedule runs job on the leader whenever it is due, until ctx ends.
func schedule(
	ctx context.Context, locker *lock.Locker, due gocron.JobDefinition, job func(), opts ...gocron.JobOption,
) error {
	// The campaign must outlive ctx, to hold the lock until jobs have finished.
	campaign, resign := context.WithCancel(context.WithoutCancel(ctx))
	defer resign()
	scheduler, err := gocron.NewScheduler(
		gocron.WithDistributedElector(lockcron.Campaign(campaign, locker, "cron")),
		gocron.WithLocation(time.UTC),       // the same in all processes
		gocron.WithStopTimeout(time.Minute), // longer than any job
	)
	if err != nil {
		return err
	}
	_, err = scheduler.NewJob(due, gocron.NewTask(job), opts...)
	if err == nil {
		scheduler.Start()
		<-ctx.Done()
	}

	err = errors.Join(err, scheduler.Shutdown()) // 1. Wait for running jobs.
	resign()                                     // 2. Let another process lead.
	release, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	return errors.Join(err, locker.Wait(release)) // 3. Wait for the release, for longer than the TTL.
}
