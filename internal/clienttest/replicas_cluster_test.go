package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// Only the first shard has a replica, so a WAIT on the wrong shard gives the
// wrong result. The subtests share the cluster, which takes seconds to start.
func TestReplicasOnCluster(t *testing.T) {
	t.Parallel()
	const replicated, replicated2, unreplicated = "{b}", "{c}", "{d}"
	cluster := redistest.StartCluster(t, redistest.Redis8, 2)
	primary, lone := cluster.Servers[0], cluster.Servers[1]
	require.Same(t, primary, owner(t, cluster, replicated))
	require.Same(t, primary, owner(t, cluster, replicated2))
	require.Same(t, lone, owner(t, cluster, unreplicated))
	replica := cluster.StartReplica(t, primary)
	l := lock.New(cluster.Client(t), withReplica, lock.WithTTL(time.Minute))

	t.Run("WAIT reaches the primary of the key", func(t *testing.T) {
		wrapped := lock.New(&houseClient{cluster.Client(t)}, withReplica)
		for _, l := range []*lock.Locker{l, wrapped, semaphore.New(cluster.Client(t), 2, withReplica)} {
			admin := lone.Client(t)
			require.NoError(t, admin.ConfigResetStat(t.Context()).Err())
			for range 10 {
				require.NoError(t, l.Do(testenv.Within(t), replicated, succeed))
			}
			stats := testenv.Must(admin.Info(t.Context(), "commandstats").Result())
			require.NotContains(t, stats, "cmdstat_wait")
			require.ErrorIs(t, l.TryDo(t.Context(), unreplicated, succeed), lock.ErrNotReplicated)
		}
		requireNoKeys(t, primary, lone)
	})

	t.Run("DoAll", func(t *testing.T) {
		for _, names := range [][]string{{replicated, replicated + "x"}, {replicated, replicated2}} {
			require.NoError(t, l.DoAll(testenv.Within(t), names, succeed))
		}
		for _, names := range [][]string{{unreplicated, unreplicated + "x"}, {replicated, unreplicated}} {
			err := l.With(lock.WithMaxWait(time.Second)).DoAll(t.Context(), names, succeed)
			require.ErrorIs(t, err, lock.ErrNotReplicated)
		}
		testenv.Settle(t, l)
		requireNoKeys(t, primary, lone)
	})

	// The confirmation uses another pool than the acquire, so it has to probe again.
	t.Run("half-open connections", func(t *testing.T) {
		proxy := redistest.ProxyTo(t, primary.Addr())
		proxy.Latency(5 * time.Millisecond) // so that concurrent calls need several connections
		via := proxy.Listen(t)
		l := lock.New(cluster.Client(t, func(o *redis.ClusterOptions) {
			o.DialTimeout, o.ReadTimeout, o.DialerRetries, o.ContextTimeoutEnabled = time.Second, time.Second, 1, true
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if addr == primary.Addr() {
					addr = via
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			}
		}), withReplica)
		require.NoError(t, l.Do(testenv.Within(t), replicated, succeed))
		var wg sync.WaitGroup
		for i := range 20 {
			wg.Go(func() { assert.NoError(t, l.Do(t.Context(), fmt.Sprint(replicated, i), succeed)) })
		}
		wg.Wait()
		testenv.Settle(t, l)
		proxy.HalfOpen()
		began := time.Now()
		require.NoError(t, l.TryDo(t.Context(), replicated, succeed))
		t.Log("served after", time.Since(began))
		testenv.Settle(t, l)
	})

	t.Run("concurrent acquires share WAITs, on their own shard", func(t *testing.T) {
		proxy := redistest.ProxyTo(t, primary.Addr())
		rdb := cluster.Client(t, func(o *redis.ClusterOptions) {
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if addr == primary.Addr() {
					return proxy.Dial(ctx, network, addr)
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			}
		})
		requireSharedWaits(t, rdb, replicated, proxy)

		l, ctx := lock.New(rdb, withReplica), testenv.Within(t)
		var wg sync.WaitGroup
		for i := range 20 * runtime.GOMAXPROCS(0) {
			wg.Go(func() { assert.NoError(t, l.Do(ctx, fmt.Sprint(replicated, i), succeed)) })
			// On a busy machine, the error may be a timeout instead of ErrNotReplicated.
			wg.Go(func() { assert.Error(t, l.TryDo(ctx, fmt.Sprint(unreplicated, i), succeed)) })
		}
		wg.Wait()
		testenv.Settle(t, l)
		requireNoKeys(t, primary, lone)
	})

	t.Run("key-rewriting hook", func(t *testing.T) {
		rdb := cluster.Client(t)
		rdb.AddHook(testenv.Hook(tenant))
		hooked := lock.New(rdb, withReplica)
		for _, names := range [][]string{{replicated}, {replicated, replicated + "x"}} {
			err := hooked.DoAll(testenv.Within(t), names, succeed)
			require.ErrorIs(t, err, errors.ErrUnsupported)
			require.ErrorContains(t, err, "rewrites keys")
		}
		requireNoKeys(t, primary, lone)
	})

	t.Run("switchover", func(t *testing.T) {
		lk := acquireReplicated(t, l, replicated)
		stale := lock.New(cluster.Client(t), withReplica)
		require.NoError(t, stale.Do(testenv.Within(t), replicated2, succeed)) // loads the slot map
		cluster.Switchover(t, replica)
		awaitExtend(t, lk)
		testenv.Release(t, lk)
		requireFollowsReplica(t, stale, replicated2, primary)
		requireNoKeys(t, replica, lone)
	})
}
