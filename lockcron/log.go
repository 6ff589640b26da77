package lockcron

// gocron does not report a run that it skips, so this file does.

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/lock/lock"
)

// lateAfter is how long a run may wait for Redis before it counts as late.
// It is the shortest interval of a cron expression.
const lateAfter = time.Second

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
