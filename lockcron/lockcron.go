// Package lockcron runs each job of github.com/go-co-op/gocron in one process
// at a time. With [Locker], each run of a job goes to whichever process locks
// the job first. With [Campaign], the processes elect a leader, which runs all
// jobs. The [glossary] defines the terms that this package uses.
//
// gocron does not cancel a job whose lock is lost. After an outage, [Locker] acquires the lock
// again, which keeps out the next run if Redis is back by then. It does not do so after a flush,
// which looks like [lock.Locker.BreakNow]. If the job must stop, call [lock.Locker.TryDo] in
// the job, with [lock.WithMinHold], instead of using [Locker].
// If you keep Locker too, the job finds its own name held: TryDo skips every run,
// and Do waits for itself.
//
// Because they cannot stop a job, Locker and Campaign ignore [lock.WithTimeToStop], and
// keep a lock for as long as they can in an outage.
//
// # Missed runs
//
// A run that is due in [the pause after a restart] starts when the pause ends, and several
// such runs of a job become one. With [Locker], the delay counts towards any minimum hold, but
// at least half of the hold follows the late start. That half must cover any delay of the schedulers,
// and can block the next run of a frequent job. With [Campaign], the previous leader runs the job, so the
// run is missed if that process has exited, or Redis was down for over a minute.
//
// Otherwise gocron skips a run that it cannot lock, and does not retry it. With
// [Locker], set [lock.WithRetryWindow] to retry during an outage or a grace period. Make it at
// most a minute or, with a minimum hold, less than half of that hold. A run is still missed if it is due before the
// lease of a crashed holder has expired or, with [Campaign], while no process
// leads. For work that must happen, schedule the job more often and call
// [lock.Locker.Once] in the job instead of using [Locker]. If you name its runs
// by date, use the date in the schedule's time zone.
//
// Under [gocron.WithLimitConcurrentJobs], a run that is retrying or waiting counts
// towards the limit, although its job has not started.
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
	"github.com/lock/lock/internal/access"
)

// Locker adapts l for [gocron.WithDistributedLocker] or [gocron.WithDistributedJobLocker], so
// that each run of a job goes to one process, however short the job is. It ignores [lock.WithMaxWait].
//
//	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(lockcron.Locker(lock.New(rdb))))
//
// Schedule jobs with cron expressions in one time zone, or else use [Campaign]. Every process
// would run an interval job, such as [gocron.DurationJob] or "@every 1h".
//
// A job locks its name, which by default is that of its function. Jobs that share a name wait for
// each other, provided that they use l or its variants. If they are due together, one process runs
// them all, and drops those that are still waiting when it shuts down. A run is skipped if the same
// job is still running or waiting, or if another process holds the name. So is one that has waited
// for over 30 s behind a job that then failed to get or keep its lock.
//
// The first process to run a job marks the current second, and the others then skip that job for
// that second, even after Job.RunNow. A mark has the key of the job's lock, followed by "@due:",
// the second and a hash tag. It lasts for two minutes, so the machines' clocks may differ by almost
// that much. But a process that starts a run over 0.9 s late by its own clock can repeat it.
//
// If runs can be that late, as under [gocron.WithLimitConcurrentJobs], give l a [lock.WithMinHold]
// of most of the time between two runs. That hold replaces the marks, and has its own rules:
//
//   - Give each job its own name with [gocron.WithName], or only one of them runs.
//   - If jobs have different intervals, pass each its own variant of l with
//     WithDistributedJobLocker, or the hold makes the more frequent job miss runs.
//   - Do not use Job.RunNow or [gocron.WithStartImmediately]. Such a run is skipped
//     during the hold, and otherwise starts a hold that can skip the next one.
//     Instead, have the job's function lock a second name with [lock.Locker.Do], and call
//     that function yourself, as in [runs by hand].
//
// [runs by hand]: https://github.com/lock/lock/blob/main/docs/usage.md#runs-by-hand
func Locker(l *lock.Locker) gocron.Locker {
	l = l.With(lock.WithMaxWait(0), lock.WithTimeToStop(0)) // WithMaxWait would end the wait for a pause
	if access.HasMinHold(l) {
		return &holdLocker{locker: l}
	}
	return markLocker{l}
}

// holdLocker leaves it to the minimum hold to keep a run from being repeated. Marks could
// only make it skip runs, such as those of a job that is due twice a second.
type holdLocker struct {
	locker *lock.Locker
	names  jobNames
}

// Lock returns an error if another process runs the job or locking fails.
func (h *holdLocker) Lock(ctx context.Context, name string) (gocron.Lock, error) {
	h.names.warnIfShared(ctx, strings.Clone(name))
	lk, err := tryAcquire(ctx, h.locker, name)
	if err != nil {
		logSkip(ctx, err)
		return nil, err
	}
	return keep(h.locker, lk, func(error) {}), nil
}

// tryAcquire waits for the pause after a restart, but not for a holder.
func tryAcquire(ctx context.Context, l *lock.Locker, name string) (*lock.Lock, error) {
	return l.TryAcquire(onPause(ctx, func(left time.Duration) { sleep(ctx, left) }), name)
}

// logSkip logs why a run is skipped, unless that is contention or a shutdown.
func logSkip(ctx context.Context, err error) {
	if !errors.Is(err, lock.ErrHeld) && !errors.Is(err, context.Canceled) {
		slog.WarnContext(ctx, "lock: skipping a scheduled run", "error", err)
	}
}
