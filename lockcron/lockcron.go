// Package lockcron runs each job of github.com/go-co-op/gocron in one process
// at a time. With [Locker], each run of a job goes to whichever process locks
// the job first. With [Campaign], the processes elect a leader, which runs all
// jobs. The [glossary] defines the terms that this package uses.
//
// gocron does not cancel a job whose lock is lost. If that matters, call
// [lock.Locker.TryDo] in the job, with [lock.WithMinHold], instead of using [Locker].
// If you keep Locker too, the job finds its own name held: TryDo skips every run,
// and Do waits for itself.
//
// For the same reason, [lock.WithTimeToStop] stops no job under Locker or Campaign.
// It only makes them give up a lock sooner in an outage, so set it only for locks
// that the job takes itself.
//
// # Missed runs
//
// gocron skips a run that it cannot lock, and does not retry that run. With
// [Locker], set [lock.WithRetryWindow] to retry during an outage or a grace period,
// and note that option's limits. A run is still missed if it is due before the
// lease of a crashed holder has expired or, with [Campaign], while no process
// leads. For work that must happen, schedule the job more often and call
// [lock.Locker.Once] in the job instead of using [Locker]. If you name its runs
// by date, use the date in the schedule's time zone.
//
// Under [gocron.WithLimitConcurrentJobs], a run that is retrying counts towards
// the limit, although its job has not started.
//
// gocron skips a run after any error, as if the lock were held. This package
// therefore logs the error to slog.Default(), once for each skipped run, unless
// the lock was held or the context was cancelled. An [Elector] that is waiting
// for leadership logs nothing.
//
// [glossary]: https://github.com/lock/lock/blob/main/docs/glossary.md
package lockcron

import (
	"context"
	"errors"
	"log/slog"
	"strings"

	"github.com/go-co-op/gocron/v2"

	"github.com/lock/lock"
)

// Locker adapts l for [gocron.WithDistributedJobLocker] or [gocron.WithDistributedLocker].
//
// The name of a job is also the name of its lock, so give each job its own with
// [gocron.WithName]. By default, gocron names a job after its function. Jobs
// that differ only in their arguments then share a lock, and only one of them
// runs when they are due together. The adapter logs a warning to slog.Default()
// the first time that it sees two jobs with one name. Ignore the warning if the
// jobs are meant to exclude each other. The adapter does not warn about further
// names.
//
// Each process starts a job by its own clock. A short job could therefore
// finish in one process before it is due in another, and run twice. To prevent
// that, configure l with a [lock.WithMinHold] of most of the time between two
// runs. The difference between the clocks is too little, because a scheduler can
// also delay a job, as [gocron.WithLimitConcurrentJobs] does.
//
// The minimum hold applies to every job that uses l, so a more frequent job would
// miss runs. If your jobs have different intervals, give each its own variant of l
// with WithDistributedJobLocker, as the example does. For a daily job in local
// time, keep the hold well below 23 hours, which is the length of the day on which
// the clocks go forward.
//
// Do not start such a job with Job.RunNow or [gocron.WithStartImmediately]. That run
// is skipped during the minimum hold, and otherwise starts a hold that can skip the
// next one. Instead, have the job's function take a second name with [lock.Locker.Do],
// and call the function yourself, as in [runs by hand].
//
// A job must be due at the same moment in all processes, as a cron expression
// in one time zone is. An interval job, such as [gocron.DurationJob] or "@every
// 1h", counts from the start of its scheduler, so each process would run it once
// per interval. Use a cron expression instead, or use [Campaign].
//
// [runs by hand]: https://github.com/lock/lock/blob/main/docs/usage.md#runs-by-hand
func Locker(l *lock.Locker) gocron.Locker { return locker{l, new(jobNames)} }

type locker struct {
	*lock.Locker
	names *jobNames
}

// Lock returns an error if another process runs the job or locking fails.
func (l locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	l.names.warnIfShared(ctx, strings.Clone(job))
	lk, err := l.TryAcquire(ctx, job)
	if err != nil {
		logSkip(ctx, err)
		return nil, err
	}
	return held{lk}, nil
}

// logSkip logs why a run is skipped, unless that is contention or a shutdown.
func logSkip(ctx context.Context, err error) {
	if !errors.Is(err, lock.ErrHeld) && !errors.Is(err, context.Canceled) {
		slog.WarnContext(ctx, "lock: skipping a scheduled run", "error", err)
	}
}

type held struct{ *lock.Lock }

// Unlock releases the lock.
func (h held) Unlock(ctx context.Context) error { return h.Release(ctx) }
