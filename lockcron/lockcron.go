// Package lockcron runs each job of github.com/go-co-op/gocron in one process
// at a time. With [Locker], any process may run the next job. With [Campaign],
// an elected leader runs them all.
//
// gocron skips a run that it cannot lock, and does not retry it. A run is
// therefore missed if it is due while Redis is unreachable, while a crashed
// holder's lease runs out, or while the leader is shutting down. For work that
// must happen, schedule it more often and use [lock.Locker.Once] in the job.
//
// A run is also missed while too few replicas reply (see lock.WithReplicas),
// and during a grace period (see lock.WithGracePeriod). A grace period starts
// only when a command notices that Redis has lost data. So if you use [Locker]
// and nothing else uses locks, the first run after a restart of Redis is
// missed, however long after the restart it is due. [Campaign] notices the
// restart at its next renewal, so it is the better choice for infrequent jobs.
//
// gocron skips a run after any error, as if the lock were held. This package
// therefore logs every error other than a held lock to slog.Default(), once for
// each skipped run. An Elector that is waiting for leadership logs nothing.
//
// gocron does not cancel a job whose lock is lost. If that matters, call
// [lock.Locker.Do] in the job.
package lockcron

import (
	"context"
	"errors"
	"log/slog"

	"github.com/go-co-op/gocron/v2"

	"github.com/lock/lock"
)

// Locker adapts l for [gocron.WithDistributedLocker]. Each job is locked under
// its name. Processes start a job by their own clocks, so a short job could run
// twice: configure l with a [lock.WithMinHold] that is longer than the clock
// skew and shorter than the job's period.
func Locker(l *lock.Locker) gocron.Locker { return locker{l} }

type locker struct{ *lock.Locker }

// Lock returns an error if another process runs the job or locking fails.
func (l locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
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
