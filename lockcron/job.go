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
	// Find out which run this is, unless the previous one has not finished.
	<-j.attached
	if err := j.times.read(ctx, j.plain); err != nil {
		return nil, skip(ctx, name, err)
	}
	if !j.busy.CompareAndSwap(false, true) {
		j.times.dropOldest()
		return nil, skip(ctx, name, lock.ErrHeld)
	}
	finish := sync.OnceFunc(func() { j.busy.Store(false) })
	r := j.times.take()
	if r.kind == untimed {
		warnOnce(ctx, &j.warnedUntimed, noScheduledTime, name)
	}
	defer func() {
		if r.nextMayBeDue() { // gocron forgets the times that are past when Lock returns
			_ = j.times.read(ctx, j.plain)
		}
	}()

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
	lk, err := j.acquire(ctx, name, r, isShared)
	if errors.Is(err, errMarked) && r.nextMayBeDue() && j.times.read(ctx, j.plain) == nil {
		// The others may have skipped a newer run, because that attempt held the lock. So try that run instead.
		j.times.add(r)
		if newest := j.times.take(); newest != r {
			lk, err = j.acquire(ctx, name, newest, isShared)
		}
	}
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
//
// If a shutdown ends ctx while the lock is being granted, the run is lost. Finishing the attempt would start the
// job with a cancelled context, keep a late process from taking the run, and could start a removed job 5 s late.
func (j *job) acquire(ctx context.Context, name string, r run, sharedName bool) (*lock.Lock, error) {
	// 1. If this process has set the marks for another run in the same second, no other will run this one.
	// So it waits for the lock, unless it has a minimum hold, which is meant to skip such a run.
	marks := slices.DeleteFunc(j.marksFor(r, sharedName), j.queue.owns)
	if len(marks) == 0 && j.locker.MinHold() == 0 {
		return j.acquireMarked(ctx, name, r)
	}

	// 2. If another process may have had the run, and its mark may expire before the retries end, skip the run.
	if !r.next.IsZero() && time.Since(r.next) > markMargin/2 && j.queue.failedAt.After(r.due) {
		return nil, j.queue.failure
	}

	// 3. Lock the name.
	isMarked := func(ctx context.Context) bool { return len(marks) > 0 && j.isMarked(ctx, name, marks[0]) }
	lk, err := acquireForRun(ctx, j.locker, name, isMarked)
	if err != nil {
		return nil, err
	}

	// 4. Set the marks. If one exists, another process has had the run.
	lifetime := j.markLifetime(r)
	if !j.mark(ctx, lk, marks, lifetime) {
		discard(context.WithoutCancel(ctx), lk)
		return nil, errMarked
	}
	j.queue.own(marks, lifetime)

	// 5. If an outage has ended the lock meanwhile, acquire it again.
	if !lk.Valid() {
		discard(context.WithoutCancel(ctx), lk)
		return j.acquireMarked(ctx, name, r)
	}
	return lk, nil
}

// acquireMarked waits for the lock of a run that this process has marked, because the holder may only be
// about to find that mark. With a minimum hold, the wait is limited, as another run may hold the name for long.
func (j *job) acquireMarked(ctx context.Context, name string, r run) (*lock.Lock, error) {
	hold := j.locker.MinHold()
	lk, err := j.locker.With(lock.WithMaxWait(min(hold/2, defaultWindow))).Acquire(ctx, name)
	if err == nil {
		lk.SetMinHold(min(hold, hold-time.Since(r.due))) // a whole hold from now would skip the next run
	} else if ctx.Err() != nil {
		return nil, ctx.Err() // ErrHeld would say that the run is left to another process
	}
	return lk, err
}

// discard releases a lock under which no job has run, so it leaves no minimum hold.
func discard(ctx context.Context, lk *lock.Lock) {
	lk.SetMinHold(0)
	_ = lk.Release(ctx)
}
