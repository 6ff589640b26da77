// Package loss has functions that acquire a lock and then hear of its loss, or do not.
package loss

import (
	"context"
	"time"

	"github.com/lock/lock"
)

func work(context.Context) error              { return nil }
func write(context.Context, lock.Fence) error { return nil }

func deaf(ctx context.Context, l *lock.Locker) error {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return err
	}
	defer lk.Release(ctx)
	return work(ctx) // want `this call continues after the lock is lost: pass lk.Context\(\), not ctx, or use Do`
}

func deafWithTimeout(ctx context.Context, l *lock.Locker) error {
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

func hears(ctx context.Context, l *lock.Locker) error {
	lk, err := l.Acquire(ctx, "n")
	if err != nil {
		return err
	}
	defer lk.Release(ctx)
	return work(lk.Context())
}

func asksNowAndThen(ctx context.Context, l *lock.Locker) error {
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
	other, err := l.Acquire(ctx, "m") // is no work
	if err == nil {
		_ = other.Release(ctx)
	}
	if err := lk.Release(ctx); err != nil {
		return err
	}
	return work(ctx)
}
