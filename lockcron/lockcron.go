// Package lockcron runs each job of github.com/go-co-op/gocron in one process
// at a time. With [Locker], each run of a job goes to whichever process locks
// the job first. With [Campaign], the processes elect a leader, which runs all
// jobs. The [glossary] defines the terms that this package uses.
//
// gocron does not cancel a job whose lock is lost. If that matters, call
// [lock.Locker.Do] in the job.
//
// # Missed runs
//
// gocron skips a run that it cannot lock, and does not retry that run. A run is
// therefore missed if it is due while Redis is unreachable, before the lease of
// a crashed holder has expired, or while the leader is shutting down. For work
// that must happen, schedule the job more often and use [lock.Locker.Once] in
// the job.
//
// A run is also missed while too few replicas reply (see [lock.WithReplicas]),
// and during a grace period (see [lock.WithGracePeriod]). A grace period starts
// only when a command notices that Redis has lost data. So if you use a grace
// period with [Locker] and nothing else uses locks, the first run after a
// restart of Redis is missed, however long after the restart that run is due.
// [Campaign] notices the restart at its next renewal, so it is the better
// choice for infrequent jobs.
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

	"github.com/go-co-op/gocron/v2"

	"github.com/lock/lock"
)

// Locker adapts l for [gocron.WithDistributedLocker]. The name of a job is also
// the name of its lock.
//
// Each process starts a job by its own clock. A short job could therefore
// finish in one process before it is due in another, and run twice. To prevent
// that, configure l with a [lock.WithMinHold] that is longer than the
// difference between the clocks and shorter than the time between two runs.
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
