package lockcron

// gocron does not report a run that it skips, so this file does.

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/lock/lock"
)

// lateAfter is how long a run may wait for Redis before it counts as late.
// It is the shortest interval of a cron expression.
const lateAfter = time.Second

// skip logs why a run of the named job is skipped, and returns that as a *lock.Error.
func skip(ctx context.Context, name string, err error) error {
	if _, ok := errors.AsType[*lock.Error](err); !ok {
		err = &lock.Error{Op: "acquire", Name: name, Err: err}
	}
	logSkip(ctx, err)
	return err
}

// logSkip logs why a run is skipped, unless another run has the lock.
func logSkip(ctx context.Context, err error) {
	if !errors.Is(err, lock.ErrHeld) {
		slog.WarnContext(ctx, "lock: skipping a scheduled run", "error", err)
	}
}

// logIfLate logs a run that has waited for Redis since began, if that has taken long. Unless
// the job is a singleton, gocron schedules its next run only now, and does not say how many have passed.
func logIfLate(ctx context.Context, name string, began time.Time) {
	if delay := time.Since(began); delay > lateAfter {
		slog.WarnContext(ctx, "lock: a scheduled run starts late, and may replace runs of its job that were due meanwhile",
			"name", name, "delay", delay)
	}
}

// These can apply to every run, so each is logged once.
const (
	noScheduledTime = "lock: gocron gives no scheduled time for a run, so another process may repeat it if either is late"
	sharedName      = "lock: several jobs share a name, and therefore a lock; " +
		"unless they should exclude each other, give each its own gocron.WithName"
	skippedShared = "lock: skipping a run, because another process has its name; " +
		"unless every process schedules this job, give it its own gocron.WithName"
)

func warnOnce(ctx context.Context, once *sync.Once, message, name string) {
	once.Do(func() { slog.WarnContext(ctx, message, "name", name) })
}
