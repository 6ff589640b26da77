package clienttest_test

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// These tests confirm the row on reads from replicas in docs/clients.md#settings-to-avoid.

func TestClusterReadsFromReplicaLoseUpdates(t *testing.T) {
	t.Parallel()
	onShards(t, func(t *testing.T, s shard) {
		dial := stallReplica(t, s.primary, s.replica)
		for name, o := range map[string]redis.UniversalOptions{
			"ReadOnly":       {ReadOnly: true},
			"RouteByLatency": {RouteByLatency: true},
			"RouteRandomly":  {RouteRandomly: true},
		} {
			o.Addrs, o.Dialer = s.cluster.Addrs(), dial
			t.Run(name, func(t *testing.T) { checkReplicaReads(t, redis.NewClusterClient(o.Cluster()), s.primary) })
		}
	})
}

func TestSentinelReadsFromReplicaLoseUpdates(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinel(t)
	primary := s.Primary(t)
	sentinel := redis.NewSentinelClient(&redis.Options{Addr: s.Sentinel.Addr()})
	t.Cleanup(func() { _ = sentinel.Close() })
	require.NoError(t, sentinel.Set(t.Context(), redistest.SentinelName, "down-after-milliseconds", "600000").Err())
	require.Eventually(t, func() bool { // clients ignore a replica that is still flagged as disconnected
		replicas := sentinel.Replicas(t.Context(), redistest.SentinelName).Val()
		return len(replicas) == 1 && replicas[0]["flags"] == "slave"
	}, time.Minute, 10*time.Millisecond)
	dial := stallReplica(t, primary, s.Replica(t))
	for name, o := range map[string]redis.FailoverOptions{
		"ReplicaOnly":    {ReplicaOnly: true},
		"RouteByLatency": {RouteByLatency: true},
		"RouteRandomly":  {RouteRandomly: true},
	} {
		o.MasterName, o.SentinelAddrs, o.Dialer = redistest.SentinelName, s.Addrs(), dial
		t.Run(name, func(t *testing.T) { checkReplicaReads(t, redis.NewFailoverClusterClient(&o), primary) })
	}
}

// stallReplica stops the replica from applying writes. It returns a dialer for which
// the primary is farther away than the replica.
func stallReplica(
	t *testing.T, primary, replica *redistest.Server,
) func(ctx context.Context, network, addr string) (net.Conn, error) {
	require.NoError(t, replica.Client(t).Do(t.Context(), "CLIENT", "PAUSE", 600000, "WRITE").Err())
	far := redistest.ProxyTo(t, primary.Addr())
	far.On(redistest.Cmd("PING"), redistest.DelayReply(100*time.Millisecond))
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == primary.Addr() {
			return far.Dial(ctx, network, addr)
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
}

// checkReplicaReads increments a counter under a lock, with each way of reading it.
func checkReplicaReads(t *testing.T, rdb *redis.ClusterClient, primary *redistest.Server) {
	t.Cleanup(func() { _ = rdb.Close() })
	l, direct := onShard(rdb, "", lock.WithClockFencing()), primary.Client(t)
	const updates = 20
	count := func(key string, read func(ctx context.Context, key string) *redis.StringCmd) int {
		key = shardTag + t.Name() + key
		require.NoError(t, direct.Del(t.Context(), key).Err())
		for range updates {
			require.NoError(t, l.Do(t.Context(), "n", func(ctx context.Context) error {
				n, err := read(ctx, key).Int()
				if err != nil && err != redis.Nil {
					return err
				}
				return rdb.Set(ctx, key, n+1, 0).Err()
			}))
		}
		n, _ := direct.Get(t.Context(), key).Int()
		return n
	}
	for end := time.Now().Add(time.Minute); count("plain", rdb.Get) == updates; { // until latencies are measured
		require.True(t, time.Now().Before(end), "no update is lost")
	}

	require.Equal(t, updates, count("fenced", func(ctx context.Context, key string) *redis.StringCmd {
		held, _ := lock.FromContext(ctx)
		return held.Fence().Get(ctx, rdb, key)
	}))
	require.Equal(t, updates, count("watched", func(ctx context.Context, key string) (cmd *redis.StringCmd) {
		require.NoError(t, rdb.Watch(ctx, func(tx *redis.Tx) error {
			cmd = tx.Get(ctx, key)
			return nil
		}, key))
		return cmd
	}))
}
