package main

import (
	"context"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/rueidis"

	"github.com/lock/lock"
)

// tryHold makes one attempt to acquire a lock, and renews it until release is
// called. valid ends when the library reports the lock as lost.
type tryHold func(ctx context.Context, name string) (valid context.Context, release func(), err error)

// holder is a library that is set up to renew its locks. open connects it to n.
type holder struct {
	name string
	open func(s *env, n node) tryHold
}

func holders(grace time.Duration) []holder {
	return []holder{
		{us, holdOurs()},
		{usGrace, holdOurs(lock.WithGracePeriod(grace))},
		{usReplicas, holdOurs(lock.WithReplicas(1))},
		{usBoth, holdOurs(lock.WithGracePeriod(grace), lock.WithReplicas(1))},
		{byRedislock, holdRedislock},
		{byRedsync, holdRedsync},
		{byRueidis, holdRueidis},
	}
}

func holdOurs(opts ...lock.Option) func(*env, node) tryHold {
	return func(s *env, n node) tryHold {
		l := lock.New(s.clientAt(n.url(), true), lock.WithTTL(s.faultTTL)).With(opts...)
		return func(ctx context.Context, name string) (context.Context, func(), error) {
			lk, err := l.TryAcquire(ctx, name)
			if err != nil {
				return nil, nil, err
			}
			return lk.Context(), func() { _ = lk.Release(ctx) }, nil
		}
	}
}

func holdRedislock(s *env, n node) tryHold {
	l := redislock.New(s.clientAt(n.url(), true))
	return func(ctx context.Context, name string) (context.Context, func(), error) {
		lk, err := l.Obtain(ctx, name, s.faultTTL, nil)
		if err != nil {
			return nil, nil, err
		}
		valid, release := keepRenewing(ctx, lk, s.faultTTL, func(ctx context.Context) bool {
			return lk.Refresh(ctx, s.faultTTL, nil) == nil
		})
		return valid, release, nil
	}
}

func holdRedsync(s *env, n node) tryHold {
	rs := redsync.New(goredis.NewPool(s.clientAt(n.url(), true)))
	return func(ctx context.Context, name string) (context.Context, func(), error) {
		// redsync recommends WithSetNXOnExtend for servers that restart.
		m := rs.NewMutex(name, redsync.WithExpiry(s.faultTTL), redsync.WithSetNXOnExtend())
		if err := m.TryLockContext(ctx); err != nil {
			return nil, nil, err
		}
		valid, release := keepRenewing(ctx, redsyncMutex{m}, s.faultTTL, func(ctx context.Context) bool {
			ctx, cancel := context.WithDeadline(ctx, m.Until())
			defer cancel()
			ok, _ := m.ExtendContext(ctx)
			return ok
		})
		return valid, release, nil
	}
}

func holdRueidis(s *env, n node) tryHold {
	l := newRueidisLocker(must(rueidis.ParseURL(n.url())), s.faultTTL)
	s.Cleanup(l.Close)
	return func(ctx context.Context, name string) (context.Context, func(), error) {
		return l.TryWithContext(ctx, name)
	}
}

// keepRenewing renews three times per TTL and gives up at the first failure, as
// the README of bsm/redislock recommends. redsync documents no schedule.
func keepRenewing(
	ctx context.Context, lk releaser, ttl time.Duration, renew func(context.Context) bool,
) (valid context.Context, release func()) {
	valid, cancel := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for sleep(valid, ttl/3) == nil {
			if !renew(valid) {
				cancel()
			}
		}
	}()
	return valid, func() {
		cancel()
		<-stopped
		_ = lk.Release(ctx)
	}
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}
