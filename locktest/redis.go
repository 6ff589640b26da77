package locktest

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/schema"
)

// OnRedis returns a Backend whose Lockers come from [lock.New]. The Backend
// calls client once for each Locker. It uses direct, which must reach the same
// Redis, to read and modify keys without going through the library.
func OnRedis(direct redis.UniversalClient, client func(t *testing.T) redis.UniversalClient) Backend {
	ctx := context.Background()
	return Backend{
		New: func(t *testing.T, opts ...lock.Option) *lock.Locker {
			t.Helper()
			return lock.New(client(t), opts...)
		},
		Delete: func(t *testing.T, name string) {
			t.Helper()
			require.NoError(t, direct.Del(ctx, schema.LockKey("", name)).Err())
		},
		Overwrite: func(t *testing.T, name string) {
			t.Helper()
			require.NoError(t, direct.Set(ctx, schema.LockKey("", name), "another", time.Minute).Err())
		},
		SetFence: func(t *testing.T, name string, n lock.Fence) {
			t.Helper()
			require.NoError(t, direct.Set(ctx, schema.FenceKey("", name), int64(n), 0).Err())
		},
		Waiting: func(t *testing.T, name string) int {
			t.Helper()
			_, queue := schema.LockAndQueueKeys("", name)
			n, err := direct.LLen(ctx, queue).Result()
			require.NoError(t, err)
			return int(n)
		},
	}
}
