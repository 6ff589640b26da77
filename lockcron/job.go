package lockcron

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/lock/lock"
)

// A job is the locker of one gocron.Job.
type job struct {
	locker  *lock.Locker
	shared  *shared
	created time.Time

	attached chan struct{} // closed once the next three are set, because gocron can call Lock before that
	plain    gocron.Job
	times    *timetable
	queue    *queue

	busy                         atomic.Bool // one of its runs is waiting or running
	warnedUntimed, warnedSkipped sync.Once
}

// Lock returns an error if another process has the run, the job is still running, or locking fails.
// It has the steps within this process, and leaves those in Redis to acquire.
func (j *job) Lock(ctx context.Context, name string) (gocron.Lock, error) {
	// Find out which run this is. gocron forgets the times that are past when Lock returns, so read them again then.
	<-j.attached
	if j.times.read(ctx, j.plain); ctx.Err() != nil {
		return nil, skip(ctx, name, ctx.Err())
	}
	defer j.times.read(ctx, j.plain)
	if !j.busy.CompareAndSwap(false, true) {
		j.times.dropOldest()
		return nil, skip(ctx, name, lock.ErrHeld)
	}
	finish := sync.OnceFunc(func() { j.busy.Store(false) })
	r := j.times.take()
	if r.kind == untimed {
		warnOnce(ctx, &j.warnedUntimed, noScheduledTime, name)
	}

	// Wait for the other jobs with this name.
	if err := j.queue.enter(ctx); err != nil {
		finish()
		return nil, skip(ctx, name, err)
	}
	leave := func(failure error) { j.queue.leave(failure); finish() }
	isShared := j.queue.isShared(ctx)
	if isShared {
		warnOnce(ctx, &j.shared.warnedSharedName, sharedName, name)
	}

	// Compete with the other processes.
	began := time.Now()
	lk, err := j.acquire(ctx, name, r, j.marksFor(r, isShared))
	if err != nil {
		if isShared && errors.Is(err, lock.ErrHeld) {
			warnOnce(ctx, &j.warnedSkipped, skippedShared, name)
		}
		leave(err)
		return nil, skip(ctx, name, err)
	}
	logIfLate(ctx, name, began)
	return keep(j.locker, lk, finish, leave), nil
}

// acquire locks name and sets the marks of r, unless another process has the run.
//
// The lock comes first. So a process that finds it held leaves the run to the
// others, and processes do not split a Redlock's votes on a mark.
func (j *job) acquire(ctx context.Context, name string, r run, marks []string) (*lock.Lock, error) {
	// 1. If this process has set the marks already, for another run in the same second, no other will run this one.
	missing := slices.DeleteFunc(slices.Clone(marks), j.queue.owns)
	if len(marks) > 0 && len(missing) == 0 {
		return j.acquireMarked(ctx, name)
	}

	// 2. If another process may have had the run, and its mark may have expired, do not risk repeating it.
	if r.markMayHaveExpired() && j.queue.failedAt.After(r.due) {
		return nil, j.queue.failure
	}

	// 3. If the next run is near, look for the mark first. Other processes would skip that run on finding the lock held.
	isMarked := func(ctx context.Context) bool { return len(missing) > 0 && j.isMarked(ctx, name, missing[0]) }
	if r.isNearerToNext() && isMarked(ctx) {
		return nil, lock.ErrHeld
	}

	// 4. Lock the name.
	lk, err := acquireForRun(ctx, j.locker, name, isMarked)
	if err != nil || len(missing) == 0 {
		return lk, err
	}

	// 5. Set the marks. If one exists, another process has had the run.
	lifetime := j.markLifetime(r)
	if !j.mark(ctx, lk, missing, lifetime) {
		discard(ctx, lk)
		return nil, lock.ErrHeld
	}
	j.queue.own(missing, lifetime)

	// 6. If an outage has ended the lock meanwhile, acquire it again.
	if !lk.Valid() {
		discard(ctx, lk)
		return j.acquireMarked(ctx, name)
	}
	return lk, nil
}

// acquireMarked locks name for a run that this process has marked. It waits for the holder, which
// may only be looking for the mark. It does not wait with a minimum hold, which is meant to skip runs.
func (j *job) acquireMarked(ctx context.Context, name string) (*lock.Lock, error) {
	if j.locker.MinHold() > 0 {
		return acquireForRun(ctx, j.locker, name, func(context.Context) bool { return false })
	}
	lk, err := j.locker.Acquire(ctx, name)
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err() // ErrHeld would say that the run is left to another process
	}
	return lk, err
}

// discard releases a lock under which no job has run, so it leaves no minimum hold.
func discard(ctx context.Context, lk *lock.Lock) {
	lk.SetMinHold(0)
	_ = lk.Release(context.WithoutCancel(ctx))
}
