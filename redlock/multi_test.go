package redlock_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/semaphore"
)

func numberedNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = strconv.Itoa(i)
	}
	return names
}

func startNodes(tb testing.TB) (nodes []redis.UniversalClient) {
	for range 3 {
		nodes = append(nodes, redistest.Start(tb, redistest.Redis7).Client(tb))
	}
	return nodes
}

func TestDoAllReleasesManyNamesOnSlowNode(t *testing.T) {
	for _, cancelled := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c, names := newCluster(3), numberedNames(scaled(10_000, 200))
			l, links := c.process(t, lock.WithTTL(time.Hour))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			require.NoError(t, l.DoAll(ctx, names, func(context.Context) error {
				synctest.Wait()
				links[2].set(20*time.Millisecond, 0)
				if cancelled {
					cancel()
				}
				return nil
			}))
			settle(t, l)
			for i, node := range c.nodes {
				for _, name := range names {
					_, held := node.holder(name)
					require.False(t, held, "%s on node %d", name, i)
				}
			}
		})
	}
}

func TestDoAllReleasesManyNamesOnServers(t *testing.T) {
	nodes := startNodes(t)
	l := redlock.New(nodes, lock.WithTTL(30*time.Second))
	require.NoError(t, l.DoAll(t.Context(), numberedNames(scaled(10_000, 200)), succeed))
	settle(t, l)
	for _, node := range nodes {
		require.Zero(t, len(node.Keys(t.Context(), "*").Val()))
	}
}

// BenchmarkDoAll shows whether the cost per name grows with the number of names.
func BenchmarkDoAll(b *testing.B) {
	nodes, ttl := startNodes(b), lock.WithTTL(5*time.Minute)
	for store, l := range map[string]*lock.Locker{
		"single":    lock.New(nodes[0], ttl),
		"semaphore": semaphore.New(nodes[0], 2, ttl),
		"redlock":   redlock.New(nodes, ttl),
	} {
		for _, n := range []int{1000, 10_000, 100_000} {
			b.Run(fmt.Sprint(store, "/", n), func(b *testing.B) {
				names := numberedNames(n)
				for b.Loop() {
					require.NoError(b, l.DoAll(b.Context(), names, succeed))
					require.NoError(b, l.Wait(b.Context()))
				}
				b.ReportMetric(float64(b.Elapsed())/float64(b.N*n), "ns/name")
				for _, node := range nodes {
					require.Zero(b, node.DBSize(b.Context()).Val())
				}
			})
		}
	}
}
