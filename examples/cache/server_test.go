package main

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// onRealServers runs test on one server, and on a cluster of three. It passes the server that has the entry.
func onRealServers(t *testing.T, test func(*testing.T, *redistest.Server, func() redis.UniversalClient)) {
	t.Run("server", func(t *testing.T) {
		server := redistest.Start(t, redistest.Redis7)
		test(t, server, func() redis.UniversalClient {
			return server.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = true })
		})
	})
	t.Run("cluster", func(t *testing.T) {
		cluster := redistest.StartCluster(t, redistest.Redis7, 3)
		addr := testenv.Must(cluster.Client(t).MasterForKey(t.Context(), priceKey)).Options().Addr
		test(t, cluster.Servers[slices.Index(cluster.Addrs(), addr)], func() redis.UniversalClient {
			return cluster.Client(t, func(o *redis.ClusterOptions) { o.ContextTimeoutEnabled = true })
		})
	})
}

// serveAtOnce makes four concurrent calls in each process, and returns the number of queries that they cause.
func (f *fleet) serveAtOnce(t *testing.T) int {
	var requests sync.WaitGroup
	for _, cache := range f.caches {
		for range 4 {
			requests.Go(func() {
				price, err := cache.get(testenv.Within(t))
				assert.NoError(t, err)
				assert.Equal(t, "42 EUR", price)
			})
		}
	}
	requests.Wait()
	return int(f.queries.Swap(0))
}

func TestRealServerRunsOneQueryForFiftyProcesses(t *testing.T) {
	onRealServers(t, func(t *testing.T, _ *redistest.Server, connect func() redis.UniversalClient) {
		f := fleetOn(t, connect, 50, time.Second)
		require.Equal(t, 1, f.serveAtOnce(t))
		require.Zero(t, f.serveAtOnce(t))
		require.NoError(t, f.caches[0].invalidate(t.Context()))
		require.Equal(t, 1, f.serveAtOnce(t))
	})
}

// On the cluster, only the entry's shard fails.
func TestRealServerIsFullAndThenDown(t *testing.T) {
	onRealServers(t, func(t *testing.T, server *redistest.Server, connect func() redis.UniversalClient) {
		f := fleetOn(t, connect, 4, 100*time.Millisecond)
		require.Equal(t, 1, f.serveAtOnce(t))

		require.NoError(t, server.Client(t).ConfigSet(t.Context(), "maxmemory", "1").Err())
		require.Zero(t, f.serveAtOnce(t), "a full server still has the entry")
		require.NoError(t, f.caches[0].invalidate(t.Context()))
		require.GreaterOrEqual(t, f.serveAtOnce(t), 4)

		server.Kill()
		require.GreaterOrEqual(t, f.serveAtOnce(t), 4)
	})
}

// If the lock were in another slot, poll would not notice a failure of its shard, which would block every rebuild.
func TestRebuildKeepsLockInSlotOfEntry(t *testing.T) {
	rdb := redistest.StartCluster(t, redistest.Redis7, 1).Servers[0].Client(t)
	var keys []string
	cache := newPriceCache(rdb, func(ctx context.Context) (_ string, err error) {
		keys, err = rdb.Keys(ctx, "*").Result()
		return "42 EUR", err
	})
	defer testenv.Settle(t, cache.locker)
	testenv.Must(cache.get(t.Context()))
	slot := func(key string) int64 { return testenv.Must(rdb.ClusterKeySlot(t.Context(), key).Result()) }
	require.Len(t, keys, 1)
	require.Equal(t, slot(priceKey), slot(keys[0]))
}
