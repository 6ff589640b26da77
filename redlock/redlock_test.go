package redlock_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

func TestNewPanicsOnInvalidNodes(t *testing.T) {
	c := func(addr string) redis.UniversalClient {
		rdb := redis.NewClient(&redis.Options{Addr: addr})
		t.Cleanup(func() { _ = rdb.Close() })
		return rdb
	}
	a, b, d := c("127.0.0.1:1"), c("127.0.0.1:2"), c("127.0.0.1:3")
	for _, nodes := range [][]redis.UniversalClient{
		nil, {a}, {a, b}, {a, b, d, c("127.0.0.1:4")}, // wrong number
		{a, b, nil}, {a, b, (*redis.Client)(nil)}, // nil node
		{a, b, a}, {a, b, c("127.0.0.1:1")}, // duplicate
	} {
		require.Panics(t, func() { redlock.New(nodes) }, "%v", nodes)
	}
	require.NotNil(t, redlock.New([]redis.UniversalClient{a, b, d}))
}

// incomparableClient is a client whose type is not comparable.
type incomparableClient struct {
	redis.UniversalClient
	_ []string
}

func TestNewPanicsOnIncomparableNode(t *testing.T) {
	nodes := make([]redis.UniversalClient, 3)
	for i := range nodes {
		rdb := redis.NewClient(&redis.Options{Addr: fmt.Sprintf("127.0.0.1:%d", i+1)})
		t.Cleanup(func() { _ = rdb.Close() })
		nodes[i] = incomparableClient{UniversalClient: rdb}
	}
	require.PanicsWithValue(t, "redlock: node 0 is not comparable; use a pointer", func() { redlock.New(nodes) })
}

func TestNewAcceptsSentinelClients(t *testing.T) {
	var nodes []redis.UniversalClient
	for _, name := range []string{"a", "b", "c"} {
		rdb := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: name, SentinelAddrs: []string{"127.0.0.1:1"}})
		t.Cleanup(func() { _ = rdb.Close() })
		nodes = append(nodes, rdb)
	}
	require.NotPanics(t, func() { redlock.New(nodes) })
}

func TestLockToleratesFaultyMinority(t *testing.T) {
	for name, fault := range map[string]func(p *redistest.Proxy){
		"refusing": func(p *redistest.Proxy) { p.RefuseAll() },
		"silent":   func(p *redistest.Proxy) { p.Silence() },
		"slow":     func(p *redistest.Proxy) { p.Latency(5 * time.Second) },
	} {
		for n, bad := range scaled(map[int]int{3: 1, 5: 2}, map[int]int{3: 1}) {
			t.Run(fmt.Sprintf("%s/%d", name, n), func(t *testing.T) {
				inVirtualTime(t, n, func(t *testing.T, w *world) {
					for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
						l := w.locker(t, opts...)
						testenv.Release(t, testenv.Acquire(t, l, "warm"))
						settle(t, l)
						for _, p := range w.proxies[:bad] {
							fault(p)
						}
						start := time.Now()
						lk := testenv.Acquire(t, l, "n")
						require.Zero(t, time.Since(start), "the healthy nodes decide the vote")
						require.NoError(t, lk.Extend(t.Context(), ttl))
						require.Zero(t, time.Since(start))
						time.Sleep(scaled(5*time.Minute, 2*ttl))
						require.True(t, lk.Valid())
						start = testenv.SkipFairnessWindow()
						testenv.Release(t, lk)
						require.Zero(t, time.Since(start))
						for _, p := range w.proxies {
							p.Latency(0)
							p.Heal()
						}
						settle(t, l)
						time.Sleep(2 * ttl) // delayed commands may only now reach the node
						require.Zero(t, w.nodesHolding("n"))
					}
				})
			})
		}
	}
}
