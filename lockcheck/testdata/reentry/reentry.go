// Package reentry nests locks of the same and of different names.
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
		// want +1 `this call returns ErrReentrant because line 19 holds "n" already`
		return s.locker.Do(ctx, name, work)
	})
	_ = lock.Do(ctx, name, func(held context.Context) error {
		ctx, cancel := context.WithTimeout(held, time.Second)
		defer cancel()
		return lock.Do(ctx, "m", func(ctx context.Context) error {
			// want +1 `because line 23 holds name already: acquire the lock once and pass its context down`
			return lock.TryDo(ctx, "n", work)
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
		return s.locker.TryDo(inner, "n", work) // ErrHeld: this context does not identify the holder
	})
	_ = s.locker.Do(ctx, "n", work)
}

func shown(ctx context.Context, l *lock.Locker) bool {
	err := l.Do(ctx, "n", func(ctx context.Context) error { return l.Do(ctx, "n", work) })
	return errors.Is(err, lock.ErrReentrant)
}
