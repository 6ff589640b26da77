// These tests cover failovers and slow dials on real sockets.

package integration_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func noWork(context.Context) error { return nil }

// onBothClients runs f without and with ContextTimeoutEnabled.
func onBothClients(t *testing.T, f func(t *testing.T, inline bool)) {
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v", inline), func(t *testing.T) { f(t, inline) })
	}
}

// takeOver promotes a replica, and waits until the other primary knows that.
func takeOver(t *testing.T, replica, other *redistest.Server) {
	t.Helper()
	do(t, replica, "CLUSTER", "FAILOVER", "TAKEOVER")
	awaitFlag(t, other, do(t, replica, "CLUSTER", "MYID"), "master")
	await(t, "the new primary", func() bool { return replica.Client(t).Del(t.Context(), lockKey).Err() == nil })
}

func TestQueuedCallsFollowClusterFailover(t *testing.T) {
	onBothClients(t, func(t *testing.T, inline bool) {
		cluster, primary, other := startCluster(t)
		replica := cluster.StartReplica(t, primary)
		rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.ContextTimeoutEnabled, o.PoolSize = inline, 10 })
		lockers := make([]*lock.Locker, 5)
		for i := range lockers {
			lockers[i] = lock.New(rdb, lock.WithPrefix(prefix), lock.WithMaxWait(2*timeout))
			require.NoError(t, lockers[i].Do(t.Context(), "first", noWork))
		}

		primary.Pause()
		var calls sync.WaitGroup
		t.Cleanup(calls.Wait)
		for i := range 300 {
			calls.Go(func() { assert.NoError(t, lockers[i%len(lockers)].Do(t.Context(), fmt.Sprint(i), noWork)) })
		}
		time.Sleep(5 * time.Second) // the length of the outage
		takeOver(t, replica, other)
		promoted := time.Now()
		await(t, "the new slot map", func() bool { // go-redis may ask the frozen node first
			node, err := rdb.MasterForKey(t.Context(), lockKey)
			return err == nil && node.Options().Addr == replica.Addr()
		})
		known := time.Now()
		calls.Wait()
		t.Logf("the client knew the new primary after %v; the last call ended %v later",
			known.Sub(promoted), time.Since(known))
		require.Less(t, time.Since(known), 5*time.Second)
	})
}

// singleCalls returns calls on free names in the prefix's slot, each on its own
// client from connect.
func singleCalls(t *testing.T, connect func() (*redis.ClusterClient, *lock.Locker)) map[string]func() error {
	ctx, calls := t.Context(), map[string]func() error{}
	for _, call := range []string{"TryDo", "TryOnce", "TryClaim", "Inspect", "Fence.Get", "Fence.Set", "DoAll"} {
		rdb, l := connect()
		name := t.Name() + call
		calls[call] = func() (err error) {
			switch call {
			case "TryDo":
				err = l.TryDo(ctx, name, noWork)
			case "TryOnce":
				err = l.TryOnce(ctx, name, period, noWork)
			case "TryClaim":
				_, err = l.TryClaim(ctx, name, "", period)
			case "Inspect":
				_, err = l.Inspect(ctx, name)
			case "Fence.Get":
				if err = lock.Fence(1).Get(ctx, rdb, prefix+name).Err(); err == redis.Nil {
					err = nil
				}
			case "Fence.Set":
				err = lock.Fence(1).Set(ctx, rdb, prefix+name, "value")
			case "DoAll":
				err = l.DoAll(testenv.Within(t), []string{name + "1", name + "2"}, noWork)
			}
			return err
		}
	}
	return calls
}

// assertAllSucceed runs the calls at once.
func assertAllSucceed(t *testing.T, calls map[string]func() error) {
	var all sync.WaitGroup
	for name, call := range calls {
		all.Go(func() {
			start := time.Now()
			err := call()
			t.Logf("%s returned %v after %v", name, err, time.Since(start))
			assert.NoError(t, err, name)
		})
	}
	all.Wait()
}

// The kernel repeats a lost connection request after a second.
func TestClusterCallsSurviveSlowDial(t *testing.T) {
	cluster, _, other := startCluster(t)
	for _, loaded := range []bool{false, true} {
		t.Run(fmt.Sprintf("slot map loaded=%v", loaded), func(t *testing.T) {
			assertAllSucceed(t, singleCalls(t, func() (*redis.ClusterClient, *lock.Locker) {
				var slow atomic.Bool
				rdb := cluster.Client(t, func(o *redis.ClusterOptions) {
					o.Addrs = []string{other.Addr()} // so loading the map opens no connection to the slot's owner
					o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
						if slow.Swap(false) {
							time.Sleep(1200 * time.Millisecond)
						}
						return new(net.Dialer).DialContext(ctx, network, addr)
					}
				})
				if loaded {
					require.Zero(t, testenv.Must(rdb.MasterForKey(t.Context(), lockKey)).PoolStats().TotalConns)
				}
				slow.Store(true)
				return rdb, lock.New(rdb, lock.WithPrefix(prefix))
			}))
		})
	}
}

// A client that was idle during a failover still has the old slot map. If that has
// expired, go-redis uses it once more, and reloads it in the background.
func TestIdleClientFollowsClusterFailover(t *testing.T) {
	for name, lifetime := range map[string]time.Duration{"expired slot map": time.Second, "recent slot map": period} {
		t.Run(name, func(t *testing.T) {
			onBothClients(t, func(t *testing.T, inline bool) {
				cluster, primary, other := startCluster(t)
				replica := cluster.StartReplica(t, primary)
				calls := singleCalls(t, func() (*redis.ClusterClient, *lock.Locker) {
					rdb := cluster.Client(t, func(o *redis.ClusterOptions) {
						o.ContextTimeoutEnabled, o.ClusterStateReloadInterval = inline, lifetime
					})
					l := lock.New(rdb, lock.WithPrefix(prefix))
					require.NoError(t, l.Do(t.Context(), "first", noWork))
					testenv.Settle(t, l)
					return rdb, l
				})
				idle := time.After(time.Second) // the shorter lifetime
				primary.Kill()
				takeOver(t, replica, other)
				<-idle
				assertAllSucceed(t, calls)
			})
		})
	}
}
