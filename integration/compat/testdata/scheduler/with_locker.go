package main

import (
	"github.com/go-co-op/gocron/v2"

	"github.com/lock/lock"
	"github.com/lock/lock/lockcron"
)

// newScheduler is for a release that has no lockcron.NewScheduler.
func newScheduler(l *lock.Locker, opts ...gocron.SchedulerOption) (gocron.Scheduler, error) {
	return gocron.NewScheduler(append(opts, gocron.WithDistributedLocker(lockcron.Locker(l)))...)
}
