// Package loss has functions that do and do not notice the loss of their lock.
package loss

import (
	"context"
	"time"

	"github.com/lock/lock"
)

func work(context.Context) error              { return nil }
func write(context.Context, lock.Fence) error { return nil }

func ignoresLoss(ctx context.Context, l *lock.Locker) error {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return err
	}
	defer lk.Release(ctx)
	return work(ctx) // want `this call continues after the lock is lost: pass lk.Context\(\), not ctx, or use Do`
}

func ignoresLossWithTimeout(ctx context.Context, l *lock.Locker) error {
	all, err := l.AcquireAll(ctx, []string{"n", "m"})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	err = work(ctx) // want `pass all.Context\(\), not ctx`
	_ = all.Release(ctx)
	return err
}

func usesContext(ctx context.Context, l *lock.Locker) error {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return err
	}
	defer lk.Release(ctx)
	return work(lk.Context())
}

func pollsValid(ctx context.Context, l *lock.Locker) error {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return err
	}
	defer lk.Release(ctx)
	for lk.Valid() {
		_ = work(ctx)
	}
	return nil
}

func fenced(ctx context.Context, l *lock.Locker) error {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return err
	}
	defer lk.Release(ctx)
	return write(ctx, lk.Fence())
}

func worksOnlyWithoutTheLock(ctx context.Context, l *lock.Locker) error {
	if err := work(ctx); err != nil {
		return err
	}
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return work(ctx)
	}
	other, err := l.Acquire(ctx, "m") // not work
	if err == nil {
		_ = other.Release(ctx)
	}
	if err := lk.Release(ctx); err != nil {
		return err
	}
	return work(ctx)
}
