package clienttest_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
)

// sleeper starts a waiter in real time, and returns once one of the servers
// shows a subscription or queue entry for name.
func sleeper(t *testing.T, l *lock.Locker, name string, servers ...*redistest.Server) *testenv.Waiter {
	t.Helper()
	w := &testenv.Waiter{Result: make(chan *lock.Lock, 1)}
	w.Context, w.Cancel = context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(w.Cancel)
	go func() {
		var lk *lock.Lock
		lk, w.Err = l.Acquire(w.Context, name)
		w.Result <- lk
	}()
	awaitListener(t, name, servers...)
	return w
}

func awaitListener(t *testing.T, name string, servers ...*redistest.Server) {
	t.Helper()
	require.Eventually(t, func() bool {
		for _, s := range servers {
			c := redis.NewClient(&redis.Options{Addr: s.Addr()})
			_, queue := schema.LockAndQueueKeys("", name)
			n := c.PubSubShardNumSub(t.Context(), "lock:"+name).Val()["lock:"+name] + c.LLen(t.Context(), queue).Val()
			_ = c.Close()
			if n > 0 {
				return true
			}
		}
		return false
	}, 30*time.Second, 5*time.Millisecond, "no subscriber for %s", name)
}

// owner returns the node that has a lock's slot.
func owner(t *testing.T, cluster *redistest.Cluster, name string) *redistest.Server {
	t.Helper()
	slot := schema.Slot("lock:" + name)
	shards, err := cluster.Servers[0].Client(t).ClusterShards(t.Context()).Result()
	require.NoError(t, err)
	for _, shard := range shards {
		for _, r := range shard.Slots {
			if int(r.Start) > slot || slot > int(r.End) {
				continue
			}
			for _, s := range cluster.Servers {
				if strings.HasSuffix(s.Addr(), fmt.Sprint(":", shard.Nodes[0].Port)) {
					return s
				}
			}
		}
	}
	t.Fatal("no owner of the slot")
	return nil
}

func TestConformanceOnMiniredisInVirtualTime(t *testing.T) {
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v", inline), func(t *testing.T) {
			locktest.RunInBubbles(t, func(t *testing.T) locktest.Backend {
				m := redistest.Mini(t)
				client := func(t *testing.T) redis.UniversalClient {
					return redistest.MiniClient(t, m, func(o *redis.Options) {
						o.ContextTimeoutEnabled = inline
					})
				}
				return locktest.OnRedis(client(t), client)
			})
		})
	}
}

func TestConformanceOnServers(t *testing.T) {
	t.Parallel()
	for _, kind := range redistest.Kinds() {
		for i, protocol := range []int{2, 3} {
			inline := i == 0
			t.Run(fmt.Sprintf("%v/RESP%d/ContextTimeoutEnabled=%v", kind, protocol, inline), func(t *testing.T) {
				t.Parallel()
				server := redistest.Shared(t, kind)
				client := func(t *testing.T) redis.UniversalClient {
					return server.Client(t, func(o *redis.Options) {
						o.Protocol, o.ContextTimeoutEnabled = protocol, inline
					})
				}
				locktest.Run(t, func(t *testing.T) locktest.Backend { return locktest.OnRedis(client(t), client) })
			})
		}
	}
}

func TestConformanceOnCluster(t *testing.T) {
	t.Parallel()
	cluster := redistest.SharedCluster(t)
	for i, protocol := range []int{3, 2} {
		inline := i == 0
		t.Run(fmt.Sprintf("RESP%d/ContextTimeoutEnabled=%v", protocol, inline), func(t *testing.T) {
			t.Parallel()
			client := func(t *testing.T) redis.UniversalClient {
				return cluster.Client(t, func(o *redis.ClusterOptions) {
					o.Protocol, o.ContextTimeoutEnabled = protocol, inline
				})
			}
			locktest.Run(t, func(t *testing.T) locktest.Backend { return locktest.OnRedis(client(t), client) })
		})
	}
}

func TestWrappedClusterClientPassesLocktest(t *testing.T) {
	t.Parallel()
	cluster := redistest.SharedCluster(t)
	client := func(t *testing.T) redis.UniversalClient { return &houseClient{cluster.Client(t)} }
	locktest.Run(t, func(t *testing.T) locktest.Backend { return locktest.OnRedis(client(t), client) })
}

func TestReleaseWakesWaitersOnWrappedClusterClient(t *testing.T) {
	t.Parallel()
	cluster := redistest.SharedCluster(t)
	a, b := lock.New(&houseClient{cluster.Client(t)}), lock.New(&houseClient{cluster.Client(t)})
	for range 3 {
		var held []*lock.Lock
		var waiters []*testenv.Waiter
		for i := range 9 { // at all primaries, and all at once
			name := fmt.Sprint("wrapped-", i)
			held = append(held, testenv.Acquire(t, a, name))
			waiters = append(waiters, sleeper(t, b, name, owner(t, cluster, name)))
		}
		start := time.Now()
		for i, lk := range held {
			testenv.Release(t, lk)
			testenv.Release(t, waiters[i].Lock(t))
		}
		require.Less(t, time.Since(start), 2*time.Second, "polling would take 750 ms per round")
	}
}

func TestConformanceBehindSentinel(t *testing.T) {
	t.Parallel()
	sentinel := redistest.StartSentinel(t)
	for i, protocol := range []int{3, 2} {
		inline := i == 0
		t.Run(fmt.Sprintf("RESP%d/ContextTimeoutEnabled=%v", protocol, inline), func(t *testing.T) {
			t.Parallel()
			client := func(t *testing.T) redis.UniversalClient {
				return sentinel.Client(t, func(o *redis.FailoverOptions) {
					o.Protocol, o.ContextTimeoutEnabled = protocol, inline
				})
			}
			locktest.Run(t, func(t *testing.T) locktest.Backend { return locktest.OnRedis(client(t), client) })
		})
	}
}
