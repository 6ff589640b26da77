package clienttest_test

// This file checks the limits beyond which commands wait inside the process.

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

func TestPoolAdmitsOneCommandPerConnection(t *testing.T) {
	for size, admitted := range map[int]int{1: 1, 20: 20, 320: 320, 321: 320} {
		synctest.Test(t, func(t *testing.T) {
			rdb := redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) { o.PoolSize = size })
			rdb.AddHook(new(overload))
			clients := []redis.UniversalClient{rdb, &houseClient{rdb}}
			write := func(i int) { assert.NoError(t, lock.Fence(1).Set(t.Context(), clients[i%2], distinct(i), "v")) }
			require.Equal(t, overloadRoundTrip, slowest(admitted, write))
			require.Equal(t, 2*overloadRoundTrip, slowest(admitted+1, write))

			ctx, cancel := context.WithTimeout(t.Context(), overloadRoundTrip)
			defer cancel()
			slowest(3*admitted, func(i int) { _ = lock.Fence(1).Set(ctx, rdb, distinct(i), "v") })
			require.Equal(t, overloadRoundTrip, slowest(admitted, write), "a caller that gave up kept its turn")
			time.Sleep(time.Minute)
		})
	}
}

// Behind a sharding proxy, the probes of some retries may hang on a frozen server.
func TestRetriesWaitForProbeOutsidePool(t *testing.T) {
	const poolSize, maxParallel = 320, 64
	for retries, wait := range map[int]bool{poolSize + maxParallel - 1: false, poolSize + maxParallel: true} {
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, false)
			w.Proxy.On(redistest.Cmd("PTTL"), redistest.HoldRequest())
			var all sync.WaitGroup
			for i := range retries {
				r := driver.AcquireRequest{
					Key: driver.Key{Lock: distinct(i)}, Token: "t", TTL: time.Second, Unanswered: 1,
				}
				all.Go(func() { _, _ = lock.NewStore(w.Client).Acquire(t.Context(), r) })
				synctest.Wait()
			}
			time.Sleep(time.Second / 2)
			took := slowest(1, func(int) { assert.NoError(t, lock.Fence(1).Set(t.Context(), w.Client, "n", "v")) })
			require.Equal(t, wait, took > 0, "%d retries", retries)
			all.Wait()
		})
	}
}

// The client has not loaded its slot map, so at first all commands share a queue.
func TestFirstBurstOnClusterSparesHealthyShard(t *testing.T) {
	for _, n := range []int{319, 320, 1000} {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(2 * time.Minute) })
			const frozen, healthy, loading = "127.0.0.1:1", "127.0.0.1:2", 10 * time.Millisecond
			shards := map[string]*redistest.Proxy{
				frozen:  redistest.ProxyMini(t, redistest.Mini(t)),
				healthy: redistest.ProxyMini(t, redistest.Mini(t)),
			}
			shards[frozen].On(redistest.Cmd("SET", "EVAL", "EVALSHA"), redistest.HoldRequest())
			rdb := redis.NewClusterClient(&redis.ClusterOptions{
				PoolSize:                 5000,
				MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
				Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
					return shards[addr].Dial(ctx, network, addr)
				},
				ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
					time.Sleep(loading)
					return []redis.ClusterSlot{
						{Start: 0, End: 8191, Nodes: []redis.ClusterNode{{Addr: frozen}}},
						{Start: 8192, End: 16383, Nodes: []redis.ClusterNode{{Addr: healthy}}},
					}, nil
				},
			})
			defer rdb.Close()
			l := lock.New(rdb)
			var burst sync.WaitGroup
			defer burst.Wait()
			for i := range n {
				burst.Go(func() { assert.Error(t, l.TryDo(t.Context(), fmt.Sprint("{b}", i), noWork)) })
			}
			synctest.Wait()
			assert.Equal(t, loading, slowest(1, func(int) { assert.NoError(t, l.TryDo(t.Context(), "{a}", noWork)) }))
		})
	}
}

// The nodes' pipelines carry 768 commands in a round trip.
func TestRedlockFillsPipelinesOnSlowLink(t *testing.T) {
	for _, n := range []int{768, 769, 3000} {
		synctest.Test(t, func(t *testing.T) {
			l := redlock.New(newOverload(t).clients)
			require.NoError(t, l.TryDo(t.Context(), "first", noWork))
			time.Sleep(time.Minute)
			took := slowest(n, func(i int) { assert.NoError(t, l.TryDo(t.Context(), distinct(i), noWork)) })
			assert.LessOrEqual(t, took, time.Duration(2*n/500+4)*overloadRoundTrip, "%d callers", n)
			testenv.Settle(t, l)
		})
	}
}

func TestExtendDoesNotWaitForPipelineOnSlowLink(t *testing.T) {
	for n, batched := range map[int]bool{64: false, 65: true} {
		synctest.Test(t, func(t *testing.T) {
			l := lock.New(newOverload(t).clients[0])
			held := make([]*lock.Lock, n)
			slowest(n, func(i int) { held[i] = testenv.Must(l.Acquire(t.Context(), fmt.Sprint("held", i))) })
			var burst sync.WaitGroup
			for i := range smallBurst {
				burst.Go(func() { assert.NoError(t, l.TryDo(t.Context(), distinct(i), noWork)) })
			}
			time.Sleep(overloadRoundTrip / 2)
			took := slowest(n, func(i int) { assert.NoError(t, held[i].Extend(t.Context(), time.Minute)) })
			assert.Equal(t, batched, took > overloadRoundTrip)
			burst.Wait()
			slowest(n, func(i int) { assert.NoError(t, held[i].Release(t.Context())) })
			testenv.Settle(t, l)
		})
	}
}

func TestTimeoutInQueueSparesSlowHandshake(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.On(redistest.Cmd("HELLO"), redistest.DelayReply(1500*time.Millisecond))
		rdb := w.Proxy.Client(t, func(o *redis.Options) { o.PoolSize, o.ContextTimeoutEnabled = 1, w.Inline })
		var first sync.WaitGroup
		first.Go(func() { assert.NoError(t, lock.New(rdb).TryDo(t.Context(), "first", noWork)) })
		synctest.Wait()
		assert.ErrorContains(t, lock.New(rdb).TryDo(t.Context(), "queued", noWork), "not sent")
		first.Wait()
	})
}
