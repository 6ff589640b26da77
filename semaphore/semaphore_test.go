package semaphore_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/semaphore"
)

func TestMain(m *testing.M) { testenv.Main(m) }

const prefix = "semaphore:"

// onePermit returns the Backend of a semaphore with one permit, which must
// behave like a lock.
func onePermit(direct redis.UniversalClient, client func(t *testing.T) redis.UniversalClient) locktest.Backend {
	ctx := context.Background()
	b := locktest.OnRedis(direct, client)
	b.FenceStep = 1000
	b.New = func(t *testing.T, opts ...lock.Option) *lock.Locker {
		t.Helper()
		return semaphore.New(client(t), 1, opts...)
	}
	b.Delete = func(t *testing.T, name string) {
		t.Helper()
		require.NoError(t, direct.Del(ctx, schema.LockKey(prefix, name)).Err())
	}
	b.Overwrite = func(t *testing.T, name string) {
		t.Helper()
		ends, key := time.Now().Add(time.Minute).UnixMilli(), schema.LockKey(prefix, name)
		require.NoError(t, direct.Del(ctx, key).Err())
		header, holder := fmt.Sprintf("1 0 %d 1 ", ends), fmt.Sprintf("%d 0 0", ends)
		require.NoError(t, direct.HSet(ctx, key, "places", header, "another", holder).Err())
		require.NoError(t, direct.PExpire(ctx, key, time.Minute).Err())
	}
	b.SetFence = func(t *testing.T, name string, n lock.Fence) {
		t.Helper()
		require.NoError(t, direct.Set(ctx, schema.FenceKey(prefix, name), int64(n), 0).Err())
	}
	b.Waiting = func(t *testing.T, name string) int {
		t.Helper()
		_, queue := schema.LockAndQueueKeys(prefix, name)
		n, err := direct.LLen(ctx, queue).Result()
		require.NoError(t, err)
		return int(n)
	}
	return b
}

func TestConformanceWithOnePermitInVirtualTime(t *testing.T) {
	locktest.RunInBubbles(t, func(t *testing.T) locktest.Backend {
		m := redistest.Mini(t)
		client := func(t *testing.T) redis.UniversalClient { return redistest.MiniClient(t, m) }
		return onePermit(client(t), client)
	})
}

func TestConformanceWithOnePermitOnServers(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			t.Parallel()
			server := redistest.Shared(t, kind)
			client := func(t *testing.T) redis.UniversalClient { return server.Client(t) }
			locktest.Run(t, func(t *testing.T) locktest.Backend { return onePermit(client(t), client) })
		})
	}
	t.Run("Cluster", func(t *testing.T) {
		t.Parallel()
		cluster := redistest.SharedCluster(t)
		client := func(t *testing.T) redis.UniversalClient { return cluster.Client(t) }
		locktest.Run(t, func(t *testing.T) locktest.Backend { return onePermit(client(t), client) })
	})
}
