package lockcron

import (
	"context"
	"errors"
	"sync"

	"github.com/lock/lock"
)

// A keptLock is the lock of a running job. gocron cannot stop a job, so a lock that
// is lost in an outage is acquired again, to keep the job's next run from starting.
type keptLock struct {
	first, latest *lock.Lock
	stop          context.CancelFunc
	watcher       sync.WaitGroup // writes latest
	ended         sync.Once
	onFinish      func()
	onEnd         func(lost error)
}

// keep keeps the name of lk locked until Unlock. It calls onEnd once: after the release, or as
// soon as the lock is lost for good, so that Break and WithMaxHold make way for the next run.
// The argument is nil unless lk was lost. Unlock first calls onFinish, because the release can be slow.
func keep(l *lock.Locker, lk *lock.Lock, onFinish func(), onEnd func(lost error)) *keptLock {
	ctx, stop := context.WithCancel(context.Background())
	k := &keptLock{first: lk, latest: lk, stop: stop, onFinish: onFinish, onEnd: onEnd}
	k.watcher.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-k.latest.Context().Done():
			}
			next := reacquire(ctx, l, k.latest)
			if next == nil {
				k.end()
				return
			}
			k.latest = next
		}
	})
	return k
}

func (k *keptLock) end() {
	k.ended.Do(func() {
		cause := context.Cause(k.first.Context())
		if !errors.Is(cause, lock.ErrLost) {
			cause = nil
		}
		k.onEnd(cause)
	})
}

// Unlock releases the lock. The error says whether it was lost at any time.
func (k *keptLock) Unlock(ctx context.Context) error {
	k.onFinish()
	defer k.end()
	k.stop()
	k.watcher.Wait()
	if k.latest != k.first {
		_ = k.latest.Release(ctx)
	}
	return k.first.Release(ctx)
}

// reacquire waits for a lock that replaces lost. It returns nil if ctx ends, locking fails, or no
// outage caused the loss.
func reacquire(ctx context.Context, l *lock.Locker, lost *lock.Lock) *lock.Lock {
	l = l.With(lock.WithMinHold(0), lock.WithRetryWindow(0), lock.WithLinger(0), lock.WithMaxHandoffs(0))
	if !lostInOutage(ctx, l, lost) {
		return nil
	}
	_ = lost.Release(ctx)
	// The job is running anyway, so it skips the pause or grace period, at whose end it would
	// have to compete with the next run. No job starts under this lock.
	l = l.With(lock.WithGracePeriod(0), lock.WithMajority(0), lock.WithReplicas(0))
	lk, _ := l.Acquire(ctx, lost.Name())
	return lk
}

// lostInOutage tells an outage from Break, BreakNow and WithMaxHold, which are meant to free the name.
func lostInOutage(ctx context.Context, l *lock.Locker, lost *lock.Lock) bool {
	switch cause := context.Cause(lost.Context()); {
	case errors.Is(cause, lock.ErrUnknown):
		return true
	case errors.Is(cause, lock.ErrBroken):
		return false
	}
	// If a short restart has lost the key, Redis is not granting any lock now.
	err := l.With(lock.WithObserver(nil)).TryDo(ctx, lost.Name(), func(context.Context) error { return nil })
	return err != nil && !errors.Is(err, lock.ErrHeld)
}
