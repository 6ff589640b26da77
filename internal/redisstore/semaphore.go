package redisstore

import (
	"context"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/transport"
)

// WithPermits returns a Store on the same client in which each key has n
// permits. acquirePrelude runs before the scripts that acquire, and prelude
// before the others. Both get n as the last argument.
func (s *Store) WithPermits(n int, prelude, acquirePrelude string) *Store {
	return &Store{client: s.client, hub: s.hub, id: s.id, permits: n, scripts: &Scripts{
		Acquire: s.scripts.Acquire.WithPrelude(acquirePrelude),
		Enter:   s.scripts.Enter.WithPrelude(acquirePrelude),
		Renew:   s.scripts.Renew.WithPrelude(prelude),
		Prolong: s.scripts.Prolong.WithPrelude(prelude),
		Release: s.scripts.Release.WithPrelude(prelude),
		Hold:    s.scripts.Hold.WithPrelude(prelude),
		Pass:    s.scripts.Pass.WithPrelude(prelude),
		Inspect: s.scripts.Inspect.WithPrelude(prelude),
		Break:   s.scripts.Break.WithPrelude(prelude),
		Raise:   s.scripts.Raise,

		Replicated: s.scripts.Replicated,
	}}
}

// Run runs a script that is not one of [Scripts], with one key and at least one
// argument. A semaphore's Store appends its number of permits.
func (s *Store) Run(ctx context.Context, script *transport.Script, key, arg string, rest ...any) (any, error) {
	reply, _, err := s.client.Run(ctx, script, 0, 0, func(m *transport.Message, args []any) []any {
		return s.appendPermits(append(append(args, 1, key, m.Marker(arg)), rest...))
	})
	return reply, s.outcome(err)
}

// Time returns the server's time. Only ctx and the client's own timeouts bound
// the wait, because a command without arguments has no write marker.
func (s *Store) Time(ctx context.Context) (time.Time, error) {
	var cmd *redis.TimeCmd
	err := resendOnce(ctx, func(int) error {
		cmd = redis.NewTimeCmd(ctx, "time")
		return s.outcome(s.client.Process(ctx, &transport.Message{Cmder: cmd}, time.Minute))
	})
	if err != nil {
		return time.Time{}, err // a worker may still be writing to cmd
	}
	return cmd.Val(), nil
}

// appendAcquirePermits is appendPermits for the scripts that acquire, whose
// last argument also carries r.Exclusive.
func (s *Store) appendAcquirePermits(args []any, r *driver.AcquireRequest) []any {
	if s.permits != nil && r.Exclusive {
		return append(args, fmt.Sprint(s.permits, " exclusive"))
	}
	return s.appendPermits(args)
}

// appendPermits appends the number of permits, which a semaphore's prelude
// expects as the last argument. For a plain lock it appends nothing.
func (s *Store) appendPermits(args []any) []any {
	if s.permits == nil {
		return args
	}
	return append(args, s.permits)
}
