package clienttest_test

import (
	"context"
	"crypto/tls"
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

// closedPool is a client whose idle connections the server closes. On TCP, go-redis
// notices that before it uses one. On TLS, it does not.
type closedPool struct {
	server *redistest.TLSServer
	rdb    *redis.Client
	fault  string

	stall sync.RWMutex // while locked, no dial finishes
	dials atomic.Int64

	sockets chan net.Conn // below TLS; has room for all that a test dials
}

// withClosedPool runs f for each kind of socket, client and fault. Its callers do
// not run beside other tests, which so many TLS handshakes would delay.
func withClosedPool(t *testing.T, f func(t *testing.T, p *closedPool)) {
	for _, socket := range []string{"TCP", "TLS"} {
		for _, fault := range []string{"killed", "reset", "restart", "unused"} {
			for _, inline := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/ContextTimeoutEnabled=%v", socket, fault, inline), func(t *testing.T) {
					var args []string
					if fault == "restart" { // the file keeps the locks, so no pause follows
						args = []string{"--appendonly", "yes", "--appendfsync", "no"}
					}
					p := &closedPool{server: redistest.StartTLS(t, redistest.Redis7, args...), fault: fault}
					p.sockets = make(chan net.Conn, 1000)
					p.rdb = p.server.Client(t, func(o *redis.Options) {
						if socket == "TLS" {
							p.server.UseTLS(o)
						}
						if fault == "unused" {
							o.PoolSize = 80
						}
						o.ContextTimeoutEnabled, o.Dialer = inline, p.dialer(o)
					})
					f(t, p)
				})
			}
		}
	}
}

func (p *closedPool) dialer(o *redis.Options) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		p.dials.Add(1)
		p.stall.RLock()
		defer p.stall.RUnlock()
		conn, err := redis.NewDialer(o)(ctx, network, addr)
		if secure, ok := conn.(*tls.Conn); ok && err == nil {
			p.sockets <- secure.NetConn()
		} else if err == nil {
			p.sockets <- conn
		}
		return conn, err
	}
}

// fillAndClose opens idle connections, and has the server close all that it has.
func (p *closedPool) fillAndClose(t *testing.T) {
	t.Helper()
	admin := p.server.Client(t)
	if p.fault == "unused" {
		p.fillUnused(t, 60)
	} else {
		p.fillUsed(t)
	}
	if p.fault == "restart" {
		p.server.Restart(t)
	} else {
		require.NoError(t, admin.ClientKillByFilter(t.Context(), "TYPE", "normal").Err())
		require.NoError(t, admin.ClientKillByFilter(t.Context(), "TYPE", "pubsub").Err())
	}
	if p.fault == "reset" {
		p.provokeResets(t)
	}
}

// provokeResets writes to the closed connections until the server's kernel has reset
// them, as load balancers do. A command then fails on its write, not on its read.
func (p *closedPool) provokeResets(t *testing.T) {
	t.Helper()
	for range len(p.sockets) {
		socket := <-p.sockets
		require.Eventually(t, func() bool {
			_, err := socket.Write([]byte{'\n'})
			return err != nil
		}, time.Minute, time.Millisecond)
	}
}

// fillUsed fills the pool with connections that have each run a command.
func (p *closedPool) fillUsed(t *testing.T) {
	t.Helper()
	for range p.rdb.Options().PoolSize {
		conn := p.rdb.Conn()
		defer conn.Close() // returns it to the pool
		require.NoError(t, conn.Ping(t.Context()).Err())
	}
}

// fillUnused has n commands give up while they dial, as they do if the server stalls
// in the TLS handshake. go-redis finishes the dials, and pools the connections.
func (p *closedPool) fillUnused(t *testing.T, n int) {
	t.Helper()
	for p.rdb.PoolStats().IdleConns > 0 { // keeps the used connections out of the pool
		require.NoError(t, p.rdb.Conn().Ping(t.Context()).Err())
	}
	ctx, giveUp := context.WithCancel(t.Context())
	p.stall.Lock()
	p.dials.Store(0)
	var all sync.WaitGroup
	for range n {
		all.Go(func() { _ = p.rdb.BLPop(ctx, time.Second, "empty").Err() })
	}
	assert.Eventually(t, func() bool { return int(p.dials.Load()) >= n }, time.Minute, time.Millisecond)
	giveUp()
	all.Wait()
	p.stall.Unlock()
	require.Eventually(t, func() bool { return int(p.rdb.PoolStats().IdleConns) >= n }, time.Minute, time.Millisecond)
}

func TestCallsSurviveClosedConnections(t *testing.T) {
	for _, call := range []string{"TryDo", "wrapped TryDo", "Do", "Release", "Extend", "Inspect"} {
		t.Run(call, func(t *testing.T) {
			withClosedPool(t, func(t *testing.T, p *closedPool) {
				l := lock.New(p.rdb, lock.WithMaxWait(5*time.Second))
				ctx, held := t.Context(), testenv.Acquire(t, l.With(lock.WithTTL(time.Hour)), "held")
				p.fillAndClose(t)
				start := time.Now()
				var err error
				switch call {
				case "TryDo":
					err = l.TryDo(ctx, "free", noWork)
				case "wrapped TryDo": // the first call of a Locker that cannot reach the client itself
					wrapped := lock.New(&struct{ houseClient }{houseClient{p.rdb}})
					if p.fault != "restart" { // it cannot see the address either, so a new, empty server would pause
						wrapped = wrapped.With(lock.WithGracePeriod(0))
					}
					err = wrapped.TryDo(ctx, "free", noWork)
				case "Do":
					err = l.Do(ctx, "free", noWork)
				case "Release":
					err = held.Release(ctx)
				case "Extend":
					err = held.Extend(ctx, 2*time.Hour)
				case "Inspect":
					_, err = l.Inspect(ctx, "held")
				}
				t.Logf("returned %v after %v", err, time.Since(start))
				require.NoError(t, err)
				if call != "Release" {
					testenv.Release(t, held)
				}
				require.Zero(t, testenv.Must(p.server.Client(t).Exists(ctx, l.Key("held"), l.Key("free")).Result()))
			})
		})
	}
}

// On a cluster or a wrapper, the WAIT follows the acquire on another pool, whose
// connections are closed too.
func TestReplicatedTrySurvivesClosedConnections(t *testing.T) {
	withClosedPool(t, func(t *testing.T, p *closedPool) {
		if p.fault == "restart" {
			t.Skip("the replica would have to synchronize again")
		}
		p.server.StartReplica(t)
		l := lock.New(&struct{ *redis.Client }{p.rdb}, lock.WithReplicas(1))
		require.NoError(t, l.Do(t.Context(), "first", noWork))
		var pipelines sync.WaitGroup
		for range 3 { // each blocks, and so opens a connection
			pipelines.Go(func() {
				pipe := p.rdb.Pipeline()
				pipe.BLPop(t.Context(), time.Minute, "go")
				_, err := pipe.Exec(t.Context())
				assert.NoError(t, err)
			})
		}
		blocked := func() bool { return p.rdb.InfoMap(t.Context(), "clients").Item("Clients", "blocked_clients") == "3" }
		require.Eventually(t, blocked, time.Minute, time.Millisecond)
		require.NoError(t, p.rdb.LPush(t.Context(), "go", 1, 2, 3).Err())
		pipelines.Wait()

		p.fillAndClose(t)
		require.NoError(t, l.TryDo(t.Context(), "free", noWork))
	})
}

// Set never repeats a write that it has sent. On TLS, each closed connection that
// accepts the write therefore costs its caller a retry.
func TestRetriedFenceSetSurvivesClosedConnections(t *testing.T) {
	withClosedPool(t, func(t *testing.T, p *closedPool) {
		p.fillAndClose(t)
		allowed, failures := 0, 0
		if p.rdb.Options().TLSConfig != nil && (p.fault == "killed" || p.fault == "restart") {
			allowed = int(p.rdb.PoolStats().IdleConns)
		}
		set := func() error { return lock.Fence(1).Set(t.Context(), p.rdb, "key", "value") }
		for err := set(); err != nil; err = set() {
			failures++
			require.LessOrEqual(t, failures, allowed, err)
			require.ErrorIs(t, err, lock.ErrUnknown)
		}
		t.Logf("succeeded after %d failures", failures)
		require.Equal(t, "value", p.server.Client(t).Get(t.Context(), "key").Val())
	})
}

func TestRenewalSurvivesClosedConnections(t *testing.T) {
	withClosedPool(t, func(t *testing.T, p *closedPool) {
		t.Parallel()
		l := lock.New(p.rdb)
		held := testenv.Acquire(t, l, "n")
		p.fillAndClose(t)
		admin := p.server.Client(t)
		expiry := func() time.Duration { return admin.PExpireTime(t.Context(), l.Key("n")).Val() }
		before := expiry()
		renewedOrLost := func() bool { return expiry() > before || !held.Valid() }
		require.Eventually(t, renewedOrLost, time.Minute, 20*time.Millisecond)
		require.NoError(t, context.Cause(held.Context()))
		testenv.Release(t, held)
	})
}

func TestWaiterSurvivesClosedConnections(t *testing.T) {
	withClosedPool(t, func(t *testing.T, p *closedPool) {
		admin, l := p.server.Client(t), lock.New(p.rdb)
		subscribed := func() bool {
			ctx := t.Context()
			return len(admin.PubSubChannels(ctx, "*").Val())+len(admin.PubSubShardChannels(ctx, "*").Val()) > 0
		}
		held := testenv.Acquire(t, lock.New(admin, lock.WithTTL(time.Hour)), "n")
		waiter := sleeper(t, l, "n", p.server.Server)
		require.Eventually(t, subscribed, 30*time.Second, 5*time.Millisecond)
		p.fillAndClose(t)
		require.Eventually(t, subscribed, 30*time.Second, 5*time.Millisecond, "the subscription was not restored")
		require.False(t, waiter.Served())
		testenv.Release(t, held)
		start := time.Now()
		lk := waiter.Lock(t)
		t.Logf("served after %v", time.Since(start))
		testenv.Release(t, lk)
	})
}
