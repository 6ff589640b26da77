package lockcron

// This file has the steps with which a run outlasts an outage.

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock"
)

const (
	// defaultWindow is the retry window of a Locker that has none, and no short minimum hold.
	defaultWindow = 30 * time.Second

	// holdBack is how long a running job may need to queue for its lock once Redis is back.
	// go-redis can take a second to dial again, and the library a quarter of one to retry.
	holdBack = 1500 * time.Millisecond

	// A run that has waited for longOutage holds back twice as long, because the running job first has to
	// subscribe, and its Locker's subscriber has backed off to 2 s by then.
	longOutage = 4 * time.Second
)

var errGaveWay = errors.New("another caller waits for the lock after an outage, and may be the job's previous run")

// withRetryWindow returns l with the default retry window, unless it has a window of its own.
// The window stays under half of any minimum hold, as lock.WithRetryWindow requires.
func withRetryWindow(l *lock.Locker) *lock.Locker {
	if _, isSet := l.RetryWindow(); isSet {
		return l
	}
	window := defaultWindow
	if hold := l.MinHold(); hold > 0 {
		window = min(window, (hold-1)/2)
	}
	return l.With(lock.WithRetryWindow(window))
}

// tryAcquire retries during the window of l and waits for the pause after a restart, but does not
// wait for a holder. It reports whether it has needed the window, and has met no pause.
func tryAcquire(ctx context.Context, l *lock.Locker, name string) (lk *lock.Lock, retried bool, err error) {
	paused := false
	l = l.With(lock.WithRetryHook(func(ctx context.Context, pause time.Duration) {
		retried, paused = true, paused || pause > 0
		sleep(ctx, pause)
	}))
	lk, err = l.TryAcquire(ctx, name)
	return lk, retried && !paused, err
}

// acquireForRun is tryAcquire for the lock of a run.
//
// An outage that makes a run retry may also have cost the previous run its lock. If that job is still
// running, it is about to acquire the lock again (see keptLock). So such a run keeps the lock
// unused for a moment, and gives way if anybody has queued for it by then. Releasing it first
// could lose the run, because the processes that found it held have given up. After a pause,
// the previous run has had its time.
//
// Such a run is skipped at once if isMarked reports that another process has had it.
func acquireForRun(
	ctx context.Context, l *lock.Locker, name string, isMarked func(context.Context) bool,
) (*lock.Lock, error) {
	began := time.Now()
	lk, retried, err := tryAcquire(ctx, l, name)
	if err != nil || !retried {
		return lk, err
	}
	if err := giveWay(ctx, l, lk, time.Since(began), isMarked); err != nil {
		discard(ctx, lk)
		return nil, err
	}
	return lk, nil
}

// giveWay holds back a run that has waited for lk, and returns why it must be skipped, or nil.
func giveWay(
	ctx context.Context, l *lock.Locker, lk *lock.Lock, waited time.Duration, isMarked func(context.Context) bool,
) error {
	holding, cancel := context.WithTimeout(ctx, holdBack)
	defer cancel()
	if isMarked(holding) {
		return lock.ErrHeld
	}
	<-holding.Done()
	if ctx.Err() == nil && waited >= longOutage && !sleep(ctx, holdBack) {
		// If the job is shut down or updated in the extra time, it starts at once, with a cancelled context.
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
	}
	switch info, _ := l.Inspect(ctx, lk.Name()); { // a failure shows no waiter
	case ctx.Err() != nil:
		return ctx.Err()
	case info.Waiting > 0:
		return errGaveWay
	case !lk.Valid():
		return context.Cause(lk.Context())
	}
	return nil
}

// sleep reports whether it has slept for all of d.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
