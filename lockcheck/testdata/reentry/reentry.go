// Package reentry takes locks under others, and under themselves.
package reentry

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock"
)

const name = "n"

type service struct{ locker, other *lock.Locker }

func work(context.Context) error { return nil }

func (s *service) wrong(ctx context.Context) {
	_ = s.locker.Do(ctx, "n", func(ctx context.Context) error {
		return s.locker.Do(ctx, name, work) // want `this call returns ErrReentrant because line 19 holds "n" already: acquire the lock once and pass its context down`
	})
	_ = lock.Do(ctx, name, func(held context.Context) error {
		ctx, cancel := context.WithTimeout(held, time.Second)
		defer cancel()
		return lock.Do(ctx, "m", func(ctx context.Context) error {
			return lock.TryDo(ctx, "n", work) // want `because line 22 holds name already`
		})
	})
	_ = s.locker.TryDo(ctx, "n", func(ctx context.Context) error {
		lk, err := s.locker.Acquire(ctx, "n") // want `ErrReentrant`
		if err != nil {
			return err
		}
		return lk.Release(ctx)
	})
}

func (s *service) right(ctx context.Context, n string) {
	_ = s.locker.Do(ctx, "n", func(inner context.Context) error {
		_ = s.locker.Do(inner, "m", work)
		_ = s.other.Do(inner, "n", work)
		_ = s.locker.Do(inner, n, work)
		inner = context.Background()
		return s.locker.TryDo(inner, "n", work) // fails with ErrHeld: it does not know that the caller is the holder
	})
	_ = s.locker.Do(ctx, "n", work)
}

func shown(ctx context.Context, l *lock.Locker) bool {
	err := l.Do(ctx, "n", func(ctx context.Context) error { return l.Do(ctx, "n", work) })
	return errors.Is(err, lock.ErrReentrant)
}
