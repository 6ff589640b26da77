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
// Because they cannot stop a job, Locker and Campaign ignore [lock.WithTimeToStop], and
// keep a lock for as long as they can in an outage.
//
// # Missed runs
//
// A run that is due in [the pause after a restart] starts when the pause ends, and several
// such runs of a job become one. With [Locker], the delay counts towards the minimum hold, but
// half of the hold remains. So that half must cover any delay of the schedulers, and can block
// the next run of a frequent job. With [Campaign], the previous leader runs the job, so the
// run is missed if that process has exited, or Redis was down for over a minute.
//
// Otherwise gocron skips a run that it cannot lock, and does not retry it. With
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
// [the pause after a restart]: https://github.com/lock/lock/blob/main/docs/guarantees.md#after-a-restart
package lockcron

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/lock/lock"
)

// Locker adapts l for [gocron.WithDistributedJobLocker] or
// [gocron.WithDistributedLocker], so that each run of a job goes to one process. It ignores
// [lock.WithMaxWait]. Follow these rules:
//
//   - Give each job its own name with [gocron.WithName], because that names its lock. By
//     default, jobs with the same function share a name, so only one of them runs when
//     they are due together.
//   - Schedule jobs with cron expressions in one time zone, or else use [Campaign]. Every
//     process would run an interval job, such as [gocron.DurationJob] or "@every 1h".
//   - Give l a [lock.WithMinHold] of most of the time between two runs. Otherwise a short
//     job can finish in one process before it starts in another, and run twice.
//   - If jobs have different intervals, pass each its own variant of l with
//     WithDistributedJobLocker, or the minimum hold makes the more frequent job miss
//     runs.
//   - Do not use Job.RunNow or [gocron.WithStartImmediately]. Such a run is skipped
//     during the minimum hold, and otherwise starts a hold that can skip the next one.
//     Instead, have the job's function lock a second name with [lock.Locker.Do], and call
//     that function yourself, as in [runs by hand].
//
// [runs by hand]: https://github.com/lock/lock/blob/main/docs/usage.md#runs-by-hand
func Locker(l *lock.Locker) gocron.Locker {
	// WithMaxWait would end the wait for a pause.
	return locker{l.With(lock.WithMaxWait(0), lock.WithTimeToStop(0)), new(jobNames)}
}

// locker relies on the minimum hold, because each process starts a job by its own clock. The
// hold must cover more than the difference between the clocks, because a scheduler can also
// delay a job, as gocron.WithLimitConcurrentJobs does. A job must be due at the same moment in
// all processes, and an interval job is not, because it counts from the start of its scheduler.
type locker struct {
	*lock.Locker
	names *jobNames
}

// Lock returns an error if another process runs the job or locking fails.
func (l locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	l.names.warnIfShared(ctx, strings.Clone(job))
	lk, err := l.TryAcquire(onPause(ctx, func(left time.Duration) { sleep(ctx, left) }), job)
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
