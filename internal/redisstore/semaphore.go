package redisstore

import (
	"context"
	"fmt"
	"time"

	"github.com/lock/lock/internal/transport"
)

// WithPermits returns a Store on the same client in which each key has n permits.
// acquirePrelude runs before the scripts that acquire, and prelude before the
// others. Both get n as the last argument.
func (s *Store) WithPermits(n int, prelude, acquirePrelude string) *Store {
	of := s.scripts
	before := func(script *transport.Script) *transport.Script { return script.WithPrelude(prelude) }
	return &Store{client: s.client, hub: s.hub, id: s.id, places: n, scripts: &Scripts{
		Acquire: of.Acquire.WithPrelude(acquirePrelude), Enter: of.Enter.WithPrelude(acquirePrelude), Renew: before(of.Renew), Prolong: before(of.Prolong),
		Release: before(of.Release), Hold: before(of.Hold), Pass: before(of.Pass), Inspect: before(of.Inspect), Break: before(of.Break),
		Raise: of.Raise,
	}}
}

// Run runs a script that is none of a lock's.
func (s *Store) Run(ctx context.Context, script *transport.Script, keysAndArguments ...any) (reply any, err error) {
	reply, _, err = s.run(ctx, script, 0, 0, func(_ *transport.Message, args []any) []any { return append(args, keysAndArguments...) })
	return reply, s.outcome(err)
}

type exclusiveKey struct{}

// WithExclusive returns a context in which Acquire, on a Store from InPlaces, adds
// " exclusive" to the last argument of its scripts.
func WithExclusive(ctx context.Context) context.Context {
	return context.WithValue(ctx, exclusiveKey{}, true)
}

// run is call.Batcher.Run for a script that InPlaces has changed, or may have.
func (s *Store) run(
	ctx context.Context, script *transport.Script, unanswered int, limit time.Duration, fill func(m *transport.Message, args []any) []any,
) (reply any, sent time.Time, err error) {
	if s.places == nil {
		return s.client.Run(ctx, script, unanswered, limit, fill)
	}
	last := s.places
	acquires := script == s.scripts.Acquire || script == s.scripts.Enter
	if acquires && ctx.Value(exclusiveKey{}) != nil {
		last = fmt.Sprint(last, " exclusive")
	}
	return s.client.Run(ctx, script, unanswered, limit, func(m *transport.Message, args []any) []any {
		return append(fill(m, args), last)
	})
}

func (s *Store) withPlaces(args []any) []any {
	if s.places == nil {
		return args
	}
	return append(args, s.places)
}
