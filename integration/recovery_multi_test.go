package integration_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// The call holds one name and waits for another. Redis freezes just before the call releases the
// first, which runs inline because the last command got a quick reply. An inline command can take
// a second. The package clienttest checks the exact times.
func TestDoAllKeepsItsLimitWhileRedisIsFrozen(t *testing.T) {
	const limit = 300 * time.Millisecond
	for _, by := range []string{"deadline", "WithMaxWait"} {
		t.Run(by, func(t *testing.T) {
			onBothClients(t, func(t *testing.T, inline bool) {
				server := redistest.Start(t, redistest.Redis7)
				testenv.Acquire(t, lock.New(server.Client(t), lock.WithTTL(period)), "b")
				rdb := server.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = inline })
				var frozen atomic.Bool
				rdb.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
					if testenv.IsScript("pass", cmd.Args()) && cmd.Args()[3] == "lock:a" && !frozen.Swap(true) {
						server.Pause()
					}
					return send()
				}))
				defer server.Resume()
				l, ctx := lock.New(rdb, lock.WithMaxWait(limit)), t.Context()
				require.NoError(t, l.Do(ctx, "first", noWork))
				if by == "deadline" {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, limit)
					defer cancel()
					l = l.With(lock.WithMaxWait(0))
				}
				start := time.Now()
				err := l.DoAll(ctx, []string{"a", "b"}, noWork)
				t.Logf("returned %v after %v", err, time.Since(start))
				require.True(t, frozen.Load(), "the call released nothing")
				require.ErrorIs(t, err, lock.ErrHeld)
				require.Less(t, time.Since(start), time.Second)
			})
		})
	}
}
