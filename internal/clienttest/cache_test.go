package clienttest_test

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// A cachingClient has a client-side cache.
type cachingClient struct {
	redis.UniversalClient
	primary *redis.Client // has no cache, and reaches the server of every key
}

// onCachingClients runs test on a single server, a cluster and Sentinel. A cluster client
// ignores redis.WithCache unless its Protocol is set.
func onCachingClients(t *testing.T, test func(t *testing.T, c cachingClient)) {
	t.Run("single", func(t *testing.T) {
		t.Parallel()
		test(t, newCachingClient(t))
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		cluster := startCalmCluster(t, redistest.Redis7, 1)
		rdb := cluster.Client(t, func(o *redis.ClusterOptions) {
			o.ClientSideCacheConfig, o.Protocol = &redis.ClientSideCacheConfig{}, 3
		})
		test(t, cachingClient{rdb, cluster.Servers[0].Client(t)})
	})
	t.Run("sentinel", func(t *testing.T) {
		t.Parallel()
		s := redistest.StartSentinel(t)
		rdb := redis.NewFailoverClusterClient(&redis.FailoverOptions{ // NewFailoverClient has no cache
			MasterName: redistest.SentinelName, SentinelAddrs: s.Addrs(),
			ClientSideCacheConfig: &redis.ClientSideCacheConfig{}, Protocol: 3,
		})
		t.Cleanup(func() { _ = rdb.Close() })
		// Such a client is never local, so a Try call would fail in the new server's pause.
		require.NoError(t, lock.New(rdb).Do(t.Context(), "first", noWork))
		test(t, cachingClient{rdb, s.Primary(t).Client(t)})
	})
}

func newCachingClient(t *testing.T) cachingClient {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t, func(o *redis.Options) { o.ClientSideCacheConfig = &redis.ClientSideCacheConfig{} })
	return cachingClient{rdb, server.Client(t)}
}

// hitsCache reports whether the cache answers a read with ctx. It counts the server's
// calls of STRLEN, which the library never sends.
func (c cachingClient) hitsCache(t *testing.T, ctx context.Context) bool {
	hits := func(ctx context.Context) bool {
		calls := func() string {
			return c.primary.InfoMap(t.Context(), "commandstats").Item("Commandstats", "cmdstat_strlen")
		}
		before := calls()
		assert.NoError(t, c.StrLen(ctx, "cached").Err())
		return calls() == before
	}
	require.NoError(t, c.primary.SetNX(t.Context(), "cached", "v", 0).Err())
	require.Eventually(t, func() bool { return hits(t.Context()) }, time.Minute, time.Millisecond, "nothing is cached")
	return hits(ctx)
}

// holderCalls has each way in which a holder gets a context.
var holderCalls = map[string]func(ctx context.Context, l *lock.Locker, name string, fn holderFunc) error{
	"Do":    func(ctx context.Context, l *lock.Locker, n string, fn holderFunc) error { return l.Do(ctx, n, fn) },
	"TryDo": func(ctx context.Context, l *lock.Locker, n string, fn holderFunc) error { return l.TryDo(ctx, n, fn) },
	"DoAll": func(ctx context.Context, l *lock.Locker, n string, fn holderFunc) error {
		return l.DoAll(ctx, []string{n + "1", n + "2"}, fn)
	},
	"Lock.Do": func(ctx context.Context, l *lock.Locker, n string, fn holderFunc) error {
		return testenv.Must(l.Acquire(ctx, n)).Do(fn)
	},
	"Lock.Context": func(ctx context.Context, l *lock.Locker, n string, fn holderFunc) error {
		lk := testenv.Must(l.Acquire(ctx, n))
		defer lk.Release(ctx)
		return fn(lk.Context())
	},
	"Locks.Context": func(ctx context.Context, l *lock.Locker, n string, fn holderFunc) error {
		all := testenv.Must(l.AcquireAll(ctx, []string{n + "1", n + "2"}))
		defer all.Release(ctx)
		return fn(all.Context())
	},
	"Once": func(ctx context.Context, l *lock.Locker, n string, fn holderFunc) error {
		return l.Once(ctx, n, time.Minute, fn)
	},
	"leader.Run": leader.Run,
}

type holderFunc = func(context.Context) error

func TestHolderContextsBypassCache(t *testing.T) {
	onCachingClients(t, func(t *testing.T, c cachingClient) {
		rdb := c.UniversalClient
		read, write := rwlock.New(rdb)
		var nodes []redis.UniversalClient
		for range 3 {
			nodes = append(nodes, newCachingClient(t).UniversalClient)
		}
		for kind, l := range map[string]*lock.Locker{
			"plain": lock.New(rdb), "semaphore": semaphore.New(rdb, 1), "reader": read, "writer": write,
			"redlock": redlock.New(nodes), "locktest": lock.NewWithStore(locktest.New(t)),
		} {
			for call, hold := range holderCalls {
				if kind == "reader" && (call == "Once" || call == "leader.Run") {
					continue // they need an exclusive lock
				}
				name := kind + " " + call
				require.NoError(t, hold(redis.WithCache(t.Context()), l, name, func(ctx context.Context) error {
					assert.False(t, c.hitsCache(t, ctx), "%s: an earlier WithCache loses", name)
					assert.False(t, c.hitsCache(t, context.WithoutCancel(ctx)), "%s: a derived context", name)
					assert.True(t, c.hitsCache(t, redis.WithCache(ctx)), "%s: a later WithCache wins", name)
					return nil
				}), name)
			}
			testenv.Settle(t, l)
		}
	})
}

func TestNestedLockBypassesCacheAgain(t *testing.T) {
	t.Parallel()
	c := newCachingClient(t)
	l := lock.New(c.UniversalClient)
	require.NoError(t, l.Do(t.Context(), "outer", func(ctx context.Context) error {
		return l.Do(redis.WithCache(ctx), "inner", func(ctx context.Context) error {
			assert.False(t, c.hitsCache(t, ctx))
			return nil
		})
	}))
}

// After a handoff, the client has not yet read the invalidation of the previous holder's write.
func TestCachingClientLosesNoUpdate(t *testing.T) {
	onCachingClients(t, func(t *testing.T, c cachingClient) {
		const goroutines, updates = 2, 100
		rdb := c.UniversalClient
		l := lock.New(rdb, lock.WithFencing())
		for key, increment := range map[string]func(ctx context.Context, key string) error{
			"plain": func(ctx context.Context, key string) error {
				return rdb.Set(ctx, key, testenv.Must(rdb.Get(ctx, key).Int())+1, 0).Err()
			},
			"fenced": func(ctx context.Context, key string) error {
				held, _ := lock.FromContext(ctx)
				balance := testenv.Must(held.Fence().Get(redis.WithCache(ctx), rdb, key).Int())
				return held.Fence().Set(ctx, rdb, key, balance+1)
			},
		} {
			require.NoError(t, rdb.Set(t.Context(), key, 0, 0).Err())
			slowest(goroutines, func(int) {
				for range updates {
					err := l.Do(t.Context(), key, func(ctx context.Context) error { return increment(ctx, key) })
					assert.NoError(t, err)
				}
			})
			assert.Equal(t, goroutines*updates, testenv.Must(c.primary.Get(t.Context(), key).Int()), key)
		}
		testenv.Settle(t, l)
	})
}
