package clienttest_test

// This file checks that the documented time bounds hold while a client sets up.
// For faults under load, see integration/bounds.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/semaphore"
)

// slowest runs n calls at once and returns how long the slowest took.
func slowest(n int, call func(i int)) time.Duration {
	start := time.Now()
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { call(i) })
	}
	all.Wait()
	return time.Since(start)
}

func manyNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = distinct(i)
	}
	return names
}

// fencedRead returns the error of Fence.Get, or nil if the key does not exist.
func fencedRead(ctx context.Context, rdb redis.UniversalClient, key string) error {
	if err := lock.Fence(1).Get(ctx, rdb, key).Err(); !errors.Is(err, redis.Nil) {
		return err
	}
	return nil
}

// calls returns the calls that a new process may begin with.
func calls(rdb redis.UniversalClient) map[string]func(context.Context) error {
	l := lock.New(rdb)
	return map[string]func(context.Context) error{
		"TryDo":      func(ctx context.Context) error { return l.TryDo(ctx, "a", noWork) },
		"Do":         func(ctx context.Context) error { return l.Do(ctx, "b", noWork) },
		"DoAll":      func(ctx context.Context) error { return l.DoAll(ctx, []string{"c", "d"}, noWork) },
		"RaiseFence": func(ctx context.Context) error { return l.RaiseFence(ctx, "e", 1) },
		"Fence.Get":  func(ctx context.Context) error { return fencedRead(ctx, rdb, "f") },
		"Fence.Set":  func(ctx context.Context) error { return lock.Fence(1).Set(ctx, rdb, "f", "v") },
		"Resize":     func(ctx context.Context) error { return semaphore.Resize(ctx, rdb, "g", 2) },
		"Inspect": func(ctx context.Context) error {
			_, err := l.Inspect(ctx, "h")
			return err
		},
		"List": func(ctx context.Context) error {
			for _, err := range l.List(ctx, "none") {
				return err
			}
			return nil
		},
	}
}

func TestFirstCallWaitsForSlowHandshake(t *testing.T) {
	for fault, begin := range map[string]func(*redistest.Proxy){
		"550 ms round trips": func(p *redistest.Proxy) { p.Latency(550 * time.Millisecond) },
		"900 ms round trips": func(p *redistest.Proxy) { p.Latency(900 * time.Millisecond) },
		"slow authentication": func(p *redistest.Proxy) {
			p.On(redistest.Cmd("HELLO"), redistest.DelayReply(3*time.Second))
		},
	} {
		for name := range calls(redistest.MiniClient(t, redistest.Mini(t))) {
			t.Run(fault+"/"+name, func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					begin(w.Proxy)
					require.NoError(t, calls(w.Client)[name](context.Background()))
					if name != "DoAll" { // its release uses the other pool
						require.Equal(t, 1, w.Proxy.Connections())
					}
				})
			})
		}
	}
}

func TestBurstOfFirstCallsWaitsForSlowHandshake(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(550 * time.Millisecond)
		l := w.Locker(t)
		slowest(200, func(i int) { assert.NoError(t, l.TryDo(t.Context(), distinct(i), noWork)) })
	})
}

// WithMaxWait bounds the first call. The handshake goes on, and serves the next.
func TestHandshakeOutlivesCallWithMaxWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(550 * time.Millisecond)
		l := w.Locker(t, lock.WithMaxWait(100*time.Millisecond))
		require.Error(t, l.Do(t.Context(), "n", noWork))
		require.LessOrEqual(t, w.Elapsed(), time.Second)
		time.Sleep(time.Minute)
		require.NoError(t, l.Do(t.Context(), "n", noWork))
	})
}

func TestRedlockFirstCallWaitsForSlowHandshake(t *testing.T) {
	for _, inline := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var nodes []redis.UniversalClient
			for i := range 3 {
				p := redistest.ProxyMini(t, redistest.Mini(t))
				p.Latency(300 * time.Millisecond) // a node has 500 ms
				nodes = append(nodes, p.Client(t, func(o *redis.Options) {
					o.Addr, o.ContextTimeoutEnabled = fmt.Sprint("127.0.0.1:", i+1), inline
				}))
			}
			l := redlock.New(nodes)
			require.NoError(t, l.TryDo(t.Context(), "n", noWork))
			testenv.Settle(t, l)
			time.Sleep(time.Minute)
		})
	}
}

// seeded returns a cluster client that tries the hung address first.
func seeded(t *testing.T, cluster *redistest.Cluster, hung string, inline bool) *redis.ClusterClient {
	m, dials := newMeter(t, append(cluster.Addrs(), hung)...), 0
	var mu sync.Mutex // guards dials
	return cluster.Client(t, func(o *redis.ClusterOptions) {
		o.ContextTimeoutEnabled, o.ReadTimeout = inline, 2*time.Second
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			mu.Lock()
			if dials++; dials == 1 {
				addr = hung
			}
			mu.Unlock()
			return m.dial(ctx, network, addr)
		}
	})
}

func TestFirstCallOnClusterWithHungSeed(t *testing.T) {
	t.Parallel()
	cluster, hung := redistest.StartCluster(t, redistest.Redis7, 3), redistest.Start(t, redistest.Redis7)
	hung.Pause()
	for name := range calls(cluster.Client(t)) {
		for _, inline := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/ContextTimeoutEnabled=%v", name, inline), func(t *testing.T) {
				t.Parallel()
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				defer cancel()
				start := time.Now()
				require.ErrorIs(t, calls(seeded(t, cluster, hung.Addr(), inline))[name](ctx), context.DeadlineExceeded)
				require.Less(t, time.Since(start), 1500*time.Millisecond, "go-redis waits 2 s for the seed")

				err := calls(seeded(t, cluster, hung.Addr(), inline))[name](context.Background())
				if !errors.Is(err, lock.ErrHeld) { // by the test for the other client
					require.NoError(t, err)
				}
			})
		}
	}
}

func TestReleaseDoesNotWaitForSlowHandshake(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t, lock.WithTTL(time.Minute)), "n")
		w.Proxy.On(redistest.Cmd("HELLO"), redistest.DelayReply(4*time.Second))
		busy := w.Client.Conn() // takes the only connection
		defer busy.Close()
		require.NoError(t, busy.Ping(t.Context()).Err())
		time.Sleep(time.Second)

		start := time.Now()
		require.Error(t, lk.Release(t.Context()))
		require.Less(t, time.Since(start), 2100*time.Millisecond)
		time.Sleep(10 * time.Second)
		require.Empty(t, w.Mini.Keys(), "it went on in the background")
	})
}

// The queue needs three seconds, but Redis keeps replying.
func TestReleaseWaitsItsTurnOnHealthyServer(t *testing.T) {
	testenv.SkipIfShort(t, "releases thousands of locks")
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const n = 3000
		l := w.Locker(t, lock.WithTTL(time.Hour))
		testenv.Release(t, testenv.Acquire(t, l, "first")) // loads the script
		held := acquireAll(t, l, manyNames(n)...)
		warm(t, w, 10)
		w.Proxy.Latency(750 * time.Millisecond)
		before := w.Commands()
		took := slowest(n, func(i int) { assert.NoError(t, held[i].Release(t.Context())) })
		require.Greater(t, took, 2*time.Second)
		require.Equal(t, n, w.Commands()-before)
	})
}

func TestRedlockWaitsForSetupOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets dials finish
		var nodes []redis.UniversalClient
		for i := range 3 {
			p := redistest.ProxyMini(t, redistest.Mini(t))
			p.Silence()
			nodes = append(nodes, p.Client(t, func(o *redis.Options) { o.Addr = fmt.Sprint("127.0.0.1:", i+1) }))
		}
		l := redlock.New(nodes)
		for _, limit := range []time.Duration{5 * time.Second, time.Second} {
			start := time.Now()
			require.ErrorIs(t, l.TryDo(t.Context(), "n", noWork), redlock.ErrNoQuorum)
			require.Less(t, time.Since(start), limit)
		}
	})
}

// go-redis dials these connections in advance, but shakes hands on first use.
func TestFirstCallWaitsForHandshakeInFullPool(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(550 * time.Millisecond)
		rdb := w.Proxy.Client(t, func(o *redis.Options) {
			o.PoolSize, o.MinIdleConns, o.ContextTimeoutEnabled = 4, 4, w.Inline
		})
		synctest.Wait()
		require.NoError(t, lock.New(rdb).TryDo(t.Context(), "n", noWork))
	})
}
