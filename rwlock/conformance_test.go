package rwlock_test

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
	"github.com/lock/lock/rwlock"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// keys returns the hash and the queue of a name.
func keys(name string) (hash, queue string) {
	return schema.LockAndQueueKeys(schema.ReadWriteNamespace, name)
}

// writeSide returns the Backend of a read-write lock without readers, which must
// behave like a lock.
func writeSide(direct redis.UniversalClient, client func(t *testing.T) redis.UniversalClient) locktest.Backend {
	ctx := context.Background()
	b := locktest.OnRedis(direct, client)
	b.New = func(t *testing.T, opts ...lock.Option) *lock.Locker {
		t.Helper()
		_, write := rwlock.New(client(t), opts...)
		return write
	}
	b.Delete = func(t *testing.T, name string) {
		t.Helper()
		hash, _ := keys(name)
		require.NoError(t, direct.Del(ctx, hash).Err())
	}
	b.Overwrite = func(t *testing.T, name string) {
		t.Helper()
		b.Delete(t, name)
		hash, _ := keys(name)
		field := fmt.Sprintf("%d write", time.Now().Add(time.Minute).UnixMilli())
		require.NoError(t, direct.HSet(ctx, hash, "another", field).Err())
		require.NoError(t, direct.PExpire(ctx, hash, time.Minute).Err())
	}
	b.SetFence = func(t *testing.T, name string, n lock.Fence) {
		t.Helper()
		require.NoError(t, direct.Set(ctx, schema.FenceKey(schema.ReadWriteNamespace, name), int64(n), 0).Err())
	}
	b.Waiting = func(t *testing.T, name string) int {
		t.Helper()
		_, queue := keys(name)
		return int(testenv.Must(direct.LLen(ctx, queue).Result()))
	}
	return b
}

func TestWriteSideConformsInVirtualTime(t *testing.T) {
	locktest.RunInBubbles(t, func(t *testing.T) locktest.Backend {
		m := redistest.Mini(t)
		client := func(t *testing.T) redis.UniversalClient { return redistest.MiniClient(t, m) }
		return writeSide(client(t), client)
	})
}

func TestWriteSideConformsOnServers(t *testing.T) {
	onServers(t, func(t *testing.T, client func(*testing.T) redis.UniversalClient) {
		locktest.Run(t, func(t *testing.T) locktest.Backend { return writeSide(client(t), client) })
	})
}

// onServers runs f on each kind of server, and on a cluster.
func onServers(t *testing.T, f func(t *testing.T, client func(*testing.T) redis.UniversalClient)) {
	for _, kind := range redistest.Kinds() {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			t.Parallel()
			server := redistest.Shared(t, kind)
			f(t, func(t *testing.T) redis.UniversalClient { return server.Client(t) })
		})
	}
	t.Run("Cluster", func(t *testing.T) {
		t.Parallel()
		cluster := redistest.SharedCluster(t)
		f(t, func(t *testing.T) redis.UniversalClient { return cluster.Client(t) })
	})
}
