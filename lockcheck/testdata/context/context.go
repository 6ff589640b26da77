// Package context has critical sections that use the right and the wrong
// context.
package context

import (
	"context"
	"log/slog"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/leader"
)

func work(context.Context) error             { return nil }
func count(context.Context, int)             {}
func detached(context.Context, string) error { return nil }

type service struct {
	ctx    context.Context
	locker *lock.Locker
	rdb    *redis.Client
}

func (s *service) wrong(ctx context.Context, lk *lock.Lock) {
	_ = s.locker.Do(ctx, "n", func(context.Context) error {
		// want +1 `this call continues after the lock is lost: pass the context that Locker.Do provides, not ctx`
		return work(ctx)
	})
	_ = lock.TryDo(ctx, "n", func(_ context.Context) error {
		return work(context.Background()) // want `the context that lock.TryDo provides, not context.Background\(\)`
	})
	_ = s.locker.Once(ctx, "n", time.Hour, func(lockCtx context.Context) error {
		return s.rdb.Set(s.ctx, "k", 1, 0).Err() // want `not s.ctx`
	})
	_ = s.locker.DoAll(ctx, []string{"n", "m"}, func(context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second) // want `Locker.DoAll provides, not ctx`
		defer cancel()
		return work(ctx)
	})
	_ = lk.Do(func(context.Context) error {
		return s.locker.TryDo(ctx, "inner", work) // want `Lock.Do provides, not ctx`
	})
	_ = leader.Run(ctx, s.locker, "n", func(context.Context) error {
		go work(ctx) // want `leader.Run provides, not ctx`
		return nil
	})
}

func (s *service) right(ctx context.Context, lk *lock.Lock) {
	_ = s.locker.Do(ctx, "n", func(ctx context.Context) error { return work(ctx) })
	_ = s.locker.Do(ctx, "n", work)
	_ = s.locker.Do(ctx, "n", func(inner context.Context) error {
		_ = work(inner)
		return work(ctx) // deliberate, since the function also uses its own context
	})
	_ = s.locker.Do(ctx, "n", func(context.Context) error {
		count(ctx, 1) // not work: it cannot report cancellation
		slog.InfoContext(ctx, "nothing to do")
		return nil
	})
	_ = lk.Do(func(context.Context) error { return work(lk.Context()) })
	_ = s.locker.Do(ctx, "n", func(context.Context) error {
		defer work(ctx) // cleanup continues after a loss
		return detached(context.WithoutCancel(ctx), "on purpose")
	})
	_ = s.locker.Do(ctx, "n", func(context.Context) error { return lk.Release(ctx) })
	_ = s.locker.Do(ctx, "n", func(context.Context) error {
		// The origin of this context is unknown.
		return each(func(ctx context.Context) error { return work(ctx) })
	})
}

func each(f func(context.Context) error) error { return f(context.Background()) }

type job func(context.Context) error

func (s *service) namedTypes(ctx context.Context, j job) {
	_ = s.locker.Do(ctx, "n", func(context.Context) error {
		return j(ctx) // want `not ctx`
	})
	_ = s.locker.Do(ctx, "n", func(context.Context) error {
		_ = job(work) // a conversion runs nothing
		return nil
	})
}
