package lockcron

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/access"
)

const (
	// markLifetime covers the difference between the machines' clocks, and a run's wait for
	// Redis. It also limits the keys of a job that is due every second.
	markLifetime = 2 * time.Minute

	// maxDelay limits each of two waits that an outage adds to a run: for jobs
	// ahead of it that fail, and for its mark.
	maxDelay = markLifetime / 4

	// earlyTimer is how long before the due time a scheduler's timer may fire. A timer
	// follows the monotonic clock, and so misses corrections of the wall clock.
	earlyTimer = 100 * time.Millisecond
)

// markLocker gives all runs of one name and second to one process. gocron does not say when a
// run was due. But each process starts it when its own clock shows that time, so they agree
// on the second even if their clocks differ.
//
// A process marks the second only while it holds the job's lock. So one that finds the lock
// held leaves the run to the others, and the nodes of a Redlock cannot disagree on a mark.
type markLocker struct{ locker *lock.Locker }

// Lock returns an error if another process has the run, the job is still running, or locking fails.
func (m markLocker) Lock(ctx context.Context, name string) (gocron.Lock, error) {
	began, name := time.Now(), strings.Clone(name)
	q, remove, err := awaitFront(ctx, m.locker, name)
	if err != nil {
		return nil, &lock.Error{Op: "acquire", Name: name, Err: err}
	}
	lk, err := m.acquire(ctx, q, name, began)
	if err == nil {
		return queuedLock{keep(m.locker, lk, func(lost error) { q.advance(lost); remove() }), remove}, nil
	}
	defer remove()
	if errors.Is(err, lock.ErrHeld) || ctx.Err() != nil {
		q.advance(nil)
	} else {
		q.advance(err)
	}
	logSkip(ctx, err)
	return nil, err
}

// A queuedLock lets its job queue again as soon as it has finished, because a release can be slow.
type queuedLock struct {
	*keptLock
	remove func()
}

// Unlock releases the lock.
func (l queuedLock) Unlock(ctx context.Context) error {
	l.remove()
	return l.keptLock.Unlock(ctx)
}

// acquire locks name for the job at the front of q, unless another process has the run.
func (m markLocker) acquire(ctx context.Context, q *queue, name string, began time.Time) (*lock.Lock, error) {
	due := began.Add(earlyTimer).Unix()
	switch {
	case q.marked == due: // no other process will run this job, so it must not give up
		return m.locker.Acquire(ctx, name)
	case !q.failedAt.Before(began) && time.Since(began) > maxDelay:
		return nil, q.failure // another process may have run the job, and its mark can expire
	}
	lk, err := tryAcquire(ctx, m.locker, name)
	if err != nil {
		return nil, err
	}
	detached := context.WithoutCancel(ctx) // a shutdown must not drop a run that is marked
	if !m.mark(detached, lk, due) {
		_ = lk.Release(detached)
		return nil, &lock.Error{Op: "acquire", Name: name, Err: lock.ErrHeld}
	}
	if q.marked = due; lk.Valid() {
		return lk, nil
	}
	_ = lk.Release(detached)
	return m.locker.Acquire(ctx, name)
}

// mark marks a second for the holder of lk, and reports false if another process has done so. It
// retries for half of the lease. Then the job runs unmarked, because every process could fail alike.
func (m markLocker) mark(ctx context.Context, lk *lock.Lock, due int64) bool {
	limit := min(max(time.Until(lk.Deadline())/2, 0), maxDelay)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// The mark is in the lock's cluster slot, so that a job depends on only one node.
	key := m.locker.Key(lk.Name())
	suffix := fmt.Sprintf("@due:%d{%s}", due, key)
	marks := m.locker.With(
		lock.WithMinHold(markLifetime), lock.WithRetryWindow(limit), lock.WithObserver(nil), lock.WithKey(nil),
		access.WithoutFencing.(lock.Option), // a fence counter would never expire
	)
	if marks.Key(lk.Name()) != key { // the user's WithKey function may not preserve the suffix
		marks = marks.With(lock.WithKey(func(string) string { return key + suffix }))
	}
	mark, err := marks.TryAcquire(ctx, lk.Name()+suffix)
	switch {
	case err == nil:
		_ = mark.Release(ctx) // after a failure, it is retried in the background
	case errors.Is(err, lock.ErrHeld):
		return false
	default:
		slog.WarnContext(ctx, "lock: cannot mark a scheduled run, so another process may repeat it", "error", err)
	}
	return true
}
