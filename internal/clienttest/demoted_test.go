package clienttest_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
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

// fillPools leaves twenty idle connections in the main pool and ten in the other.
func fillPools(t *testing.T, rdb *redis.Client) {
	block := []any{"blpop", "nothing", 0.2}
	slowest(30, func(i int) {
		var err error
		if i < 20 {
			err = rdb.Do(t.Context(), block...).Err()
		} else {
			_, err = rdb.Pipelined(t.Context(), func(p redis.Pipeliner) error {
				return p.Do(t.Context(), block...).Err()
			})
		}
		assert.ErrorIs(t, err, redis.Nil)
	})
}

// The operator runs FAILOVER and moves the address. Idle connections stay on the
// former primary.
func TestCallsLeaveFormerPrimary(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			const ttl = 6 * time.Second
			old := redistest.Start(t, kind)
			host, port, _ := net.SplitHostPort(old.Addr())
			next := redistest.Start(t, kind)
			require.NoError(t, next.Client(t).Do(t.Context(), "REPLICAOF", host, port).Err())
			awaitReplication := func(s *redistest.Server, text string) {
				rdb := s.Client(t)
				require.Eventually(t, func() bool {
					return strings.Contains(rdb.Info(t.Context(), "replication").Val(), text)
				}, 30*time.Second, 20*time.Millisecond, text)
			}
			awaitReplication(old, "state=online")

			var address atomic.Pointer[redistest.Server]
			address.Store(old)
			connect := func() *redis.Client {
				rdb := old.Client(t, func(o *redis.Options) {
					o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
						return new(net.Dialer).DialContext(ctx, network, address.Load().Addr())
					}
				})
				fillPools(t, rdb)
				return rdb
			}
			plain, fenced, several := lock.New(connect()), lock.New(connect(), lock.WithFencing()), lock.New(connect())
			replicated, wrapped := lock.New(connect()), lock.New(&houseClient{connect()})
			permits := semaphore.New(connect(), 2)
			released := testenv.Acquire(t, lock.New(connect(), lock.WithTTL(time.Minute)), "released")
			extended := testenv.Acquire(t, lock.New(connect(), lock.WithTTL(time.Minute)), "extended")
			renewed := testenv.Acquire(t, lock.New(connect(), lock.WithTTL(ttl)), "renewed")

			require.NoError(t, old.Client(t).Do(t.Context(), "FAILOVER").Err())
			awaitReplication(next, "role:master")
			address.Store(next)
			awaitReplication(old, "master_failover_state:no-failover")
			deadline := renewed.Deadline()
			awaitReplication(next, "state=online")

			ctx := t.Context()
			assert.NoError(t, plain.TryDo(ctx, "a", noWork))
			assert.NoError(t, fenced.TryDo(ctx, "b", noWork))
			assert.NoError(t, several.DoAll(ctx, []string{"c", "d"}, noWork))
			assert.NoError(t, permits.TryDo(ctx, "e", noWork))
			assert.NoError(t, replicated.With(lock.WithReplicas(1)).TryDo(ctx, "f", noWork))
			assert.NoError(t, wrapped.With(lock.WithReplicas(1)).TryDo(ctx, "g", noWork))
			assert.NoError(t, released.Release(ctx))
			assert.NoError(t, extended.Extend(ctx, time.Hour))
			assert.NoError(t, extended.Release(ctx))
			require.Eventually(t, func() bool { return renewed.Deadline().After(deadline) }, ttl, 10*time.Millisecond)
			assert.NoError(t, renewed.Release(ctx))
		})
	}
}

// The first renewal gets through all stale connections, without a backoff.
func TestRenewLeavesFormerPrimaryAtOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		warm(t, w, 20)
		deadline := lk.Deadline()
		stale := w.Proxy.On(redistest.Any(), redistest.ReplyError(readOnly)).Times(20) // go-redis closes each
		<-stale.Hit(1)
		time.Sleep(time.Millisecond)
		require.True(t, lk.Deadline().After(deadline))
		testenv.Release(t, lk)
	})
}

// The address still leads to the replica.
func TestResendsToReplicaAreBounded(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		warm(t, w, 5)
		w.Proxy.Latency(time.Millisecond)
		refused := w.Proxy.On(redistest.Any(), redistest.ReplyError(readOnly)).Times(1000)
		for range 10 {
			require.ErrorContains(t, l.TryDo(t.Context(), "n", noWork), "READONLY")
		}
		require.LessOrEqual(t, refused.Hits(), 10+2*5+1, "one for each call and idle connection, and one more")
	})
}

func TestReleaseOnReplicaEndsInTime(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t, lock.WithTTL(30*time.Second)), "n")
		warm(t, w, 80)
		w.Proxy.Latency(100 * time.Millisecond)
		refused := w.Proxy.On(redistest.Any(), redistest.ReplyError(readOnly))
		start := time.Now()
		require.ErrorContains(t, lk.Release(t.Context()), "READONLY")
		require.Less(t, time.Since(start), 2500*time.Millisecond)
		refused.Off()
	})
}

// occupy takes n connections from rdb's pool, as the application's reads do. Before
// each command, it returns one of them.
func occupy(t *testing.T, rdb *redis.Client, n int) {
	busy := make(chan *redis.Conn, n)
	for range n {
		conn := rdb.Conn()
		require.NoError(t, conn.Ping(t.Context()).Err())
		t.Cleanup(func() { _ = conn.Close() })
		busy <- conn
	}
	close(busy)
	rdb.AddHook(testenv.Hook(func(_ context.Context, _ redis.Cmder, send func() error) error {
		if conn, ok := <-busy; ok {
			assert.NoError(t, conn.Close())
		}
		return send()
	}))
}

func TestTryLeavesFormerPrimaryBesideReads(t *testing.T) {
	const reads = 8
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		occupy(t, w.Client, reads)
		stale := w.Proxy.On(redistest.Any(), redistest.ReplyError(readOnly)).Times(reads)
		require.NoError(t, w.Locker(t).TryDo(t.Context(), "n", noWork))
		require.Equal(t, reads, stale.Hits())
	})
}

func TestTryLeavesFormerPrimaryBesideReadsOnRealServer(t *testing.T) {
	const reads = 8
	old, next := redistest.Start(t, redistest.Redis7), redistest.Start(t, redistest.Redis7)
	var address atomic.Pointer[redistest.Server]
	address.Store(old)
	moved := old.Client(t, func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address.Load().Addr())
		}
	})
	var dials atomic.Int32
	stuck := old.Client(t, func(o *redis.Options) {
		o.OnConnect = func(context.Context, *redis.Conn) error {
			dials.Add(1)
			return nil
		}
	})
	occupy(t, moved, reads)
	occupy(t, stuck, reads)
	// With a wrong password it never loads next's data, so it never replies LOADING.
	admin := old.Client(t)
	require.NoError(t, admin.ConfigSet(t.Context(), "masterauth", "wrong").Err())
	host, port, _ := net.SplitHostPort(next.Addr())
	require.NoError(t, admin.Do(t.Context(), "REPLICAOF", host, port).Err())
	address.Store(next)

	require.NoError(t, lock.New(moved).TryDo(t.Context(), "n", noWork))
	require.ErrorContains(t, lock.New(stuck).TryDo(t.Context(), "n", noWork), "READONLY")
	require.EqualValues(t, reads+1, dials.Load(), "one new connection shows that the address has not moved")
}

func TestResendsToReplicaAreBoundedBesideReads(t *testing.T) {
	const reads, calls = 8, 10
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		occupy(t, w.Client, reads)
		w.Proxy.Latency(2 * time.Millisecond)
		refused := w.Proxy.On(redistest.Any(), redistest.ReplyError(readOnly))
		l := w.Locker(t)
		for range calls {
			start := time.Now()
			require.ErrorContains(t, l.TryDo(t.Context(), "n", noWork), "READONLY")
			require.Less(t, time.Since(start), 50*time.Millisecond)
		}
		require.Equal(t, calls+reads, refused.Hits(), "only the first call resends")
	})
}

// With a round trip of 100 ms, ten resends take a second.
func TestResendsForBusyConnectionsEndAfterSecond(t *testing.T) {
	for _, c := range []struct {
		idle, busy int
		succeeds   bool
	}{{0, 9, true}, {0, 11, false}, {15, 0, true}} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			warm(t, w, c.idle)
			occupy(t, w.Client, c.busy)
			w.Proxy.Latency(100 * time.Millisecond)
			w.Proxy.On(redistest.Any(), redistest.ReplyError(readOnly)).Times(c.idle + c.busy)
			start, l := time.Now(), w.Locker(t)
			err := l.TryDo(t.Context(), "n", noWork)
			if c.succeeds {
				require.NoError(t, err, c)
				return
			}
			require.ErrorContains(t, err, "READONLY")
			require.Equal(t, 1100*time.Millisecond, time.Since(start))
		})
	}
}

// The call must report the replica's refusal, and not that it ran out of time.
func TestResendsForBusyConnectionsLeaveHalfOfDeadline(t *testing.T) {
	for busy, succeeds := range map[int]bool{4: true, 6: false, 15: false} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			occupy(t, w.Client, busy)
			w.Proxy.Latency(10 * time.Millisecond)
			w.Proxy.On(redistest.Any(), redistest.ReplyError(readOnly)).Times(busy)
			ctx, cancel := context.WithTimeout(t.Context(), 105*time.Millisecond)
			defer cancel()
			if err := w.Locker(t).TryDo(ctx, "n", noWork); succeeds {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, "READONLY")
				require.NoError(t, ctx.Err())
			}
		})
	}
}
