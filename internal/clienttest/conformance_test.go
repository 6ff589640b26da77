package clienttest_test

import (
	"fmt"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/locktest"
)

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

func TestConformanceOnTLS(t *testing.T) {
	t.Parallel()
	server := redistest.StartTLS(t, redistest.Redis7)
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v", inline), func(t *testing.T) {
			t.Parallel()
			client := func(t *testing.T) redis.UniversalClient {
				return server.Client(t, server.UseTLS, func(o *redis.Options) { o.ContextTimeoutEnabled = inline })
			}
			locktest.Run(t, func(t *testing.T) locktest.Backend { return locktest.OnRedis(client(t), client) })
		})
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

func TestWrappedClusterClientPassesLocktest(t *testing.T) {
	t.Parallel()
	cluster := redistest.SharedCluster(t)
	client := func(t *testing.T) redis.UniversalClient { return &houseClient{cluster.Client(t)} }
	locktest.Run(t, func(t *testing.T) locktest.Backend { return locktest.OnRedis(client(t), client) })
}
