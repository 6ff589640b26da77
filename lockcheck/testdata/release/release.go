// Package release has functions that do and do not release their locks on every path.
package release

import (
	"context"
	"errors"
	"log"

	"github.com/lock/lock"
)

func work(context.Context) error { return nil }
func done() bool                 { return false }

func dropped(ctx context.Context, l *lock.Locker) error {
	// want +1 `the lock that Locker.Acquire returns is discarded: release it, use Do`
	l.Acquire(ctx, "n")
	go l.AcquireAll(ctx, []string{"n"}) // want `Locker.AcquireAll returns`
	_, _ = l.Resume(ctx, "ticket")      // want `Locker.Resume returns`
	var _, failed = l.Acquire(ctx, "n") // want `Locker.Acquire returns`
	_, err := l.TryAcquire(ctx, "n")    // want `Locker.TryAcquire returns .*, or call Inspect to see the holder`
	return errors.Join(err, failed)
}

func never(ctx context.Context, l *lock.Locker) error {
	// want +1 `lk is not released before the return on line 31`
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return err
	}
	return work(lk.Context())
}

func notOnOnePath(ctx context.Context, l *lock.Locker) error {
	// want +1 `before the return on line 41: add defer lk.Release\(ctx\) after the error check, or use Do`
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return err
	}
	if done() {
		return nil
	}
	defer lk.Release(ctx)
	return work(lk.Context())
}

func afterAnotherError(ctx context.Context, l *lock.Locker) error {
	lk, err := l.Acquire(ctx, "n") // want `before the return on line 54`
	if err != nil {
		return err
	}
	err = work(lk.Context())
	if err != nil { // no longer the error of Acquire
		return err
	}
	return lk.Release(ctx)
}

func unlessHeld(ctx context.Context, l *lock.Locker) error {
	lk, err := l.TryAcquire(ctx, "n") // want `before the return on line 64`
	if errors.Is(err, lock.ErrHeld) {
		return nil
	}
	return work(lk.Context()) // err may be nil
}

func inALoop(ctx context.Context, l *lock.Locker) {
	for _, name := range []string{"a", "b"} {
		lk, err := l.Acquire(ctx, name) // want `before the return on line 75`
		if err != nil {
			continue
		}
		_ = work(lk.Context())
	}
}

func deferred(ctx context.Context, l *lock.Locker) error {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return err
	}
	defer lk.Release(ctx)
	return work(lk.Context())
}

func deferredBefore(ctx context.Context, l *lock.Locker) (err error) {
	var lk *lock.Lock
	defer func() {
		if lk != nil {
			_ = lk.Release(ctx)
		}
	}()
	if lk, err = l.Acquire(ctx, "n"); err != nil {
		return err
	}
	return work(lk.Context())
}

func withSwitch(ctx context.Context, l *lock.Locker) error {
	lk, err := l.TryAcquire(ctx, "n")
	switch {
	case errors.Is(err, lock.ErrHeld):
		return nil
	case err != nil && ctx.Err() == nil:
		return err
	case !(err == nil):
		log.Print(err)
		return nil
	}
	return lk.Do(work)
}

func withCopyOfTheError(ctx context.Context, l *lock.Locker) error {
	lk, err := l.TryAcquire(ctx, "n")
	ok := err == nil
	if !ok {
		return err
	}
	return lk.Release(ctx)
}

func onlyIfAcquired(ctx context.Context, l *lock.Locker) {
	if lk, err := l.TryAcquire(ctx, "n"); err == nil {
		defer lk.Release(ctx)
	}
	if lk, _ := l.TryAcquire(ctx, "n"); lk != nil {
		_ = lk.Release(ctx)
	}
}

func untilItSucceeds(ctx context.Context, l *lock.Locker) error {
	for {
		lk, err := l.TryAcquire(ctx, "n")
		if err != nil {
			continue
		}
		return lk.Release(ctx)
	}
}

func fatal(ctx context.Context, l *lock.Locker) {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		log.Fatal(err)
	}
	if done() {
		panic("done")
	}
	_ = lk.Release(ctx)
}

func untilItIsLost(ctx context.Context, l *lock.Locker) error {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return err
	}
	select {
	case <-lk.Context().Done():
		return context.Cause(lk.Context())
	case <-ctx.Done():
		return lk.Release(ctx)
	}
}

type session struct{ lk *lock.Lock }

// These functions pass the lock to other code, which must release it.

func returned(ctx context.Context, l *lock.Locker) (*lock.Lock, error) {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return nil, err
	}
	return lk, nil
}

func returnedByName(ctx context.Context, l *lock.Locker) (lk *lock.Lock, err error) {
	lk, err = l.Acquire(ctx, "n")
	return
}

func returnedAtOnce(ctx context.Context, l *lock.Locker) (*lock.Lock, error) {
	return l.Acquire(ctx, "n")
}

func stored(ctx context.Context, l *lock.Locker, s *session) (err error) {
	if s.lk, err = l.Acquire(ctx, "n"); err != nil {
		return err
	}
	lk, err := l.Acquire(ctx, "m")
	if err == nil {
		*s = session{lk}
	}
	return err
}

func captured(ctx context.Context, l *lock.Locker) (release func(), err error) {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return nil, err
	}
	return func() { _ = lk.Release(ctx) }, nil
}

func handedOver(ctx context.Context, l *lock.Locker) (ticket string, err error) {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return "", err
	}
	return lk.Handover(ctx)
}
