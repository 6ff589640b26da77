// These tests cover idle TLS connections that the peer has closed. go-redis hands those out.

package integration_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// A new connection takes over a second, which is longer than a command waits for a probe.
func TestClosedConnectionsCostOneSlowReconnection(t *testing.T) {
	for name, link := range map[string]struct {
		start           func(*testing.T) site
		roundTrip, dial time.Duration
	}{
		"distant server":  {serverSite, 200 * time.Millisecond, 400 * time.Millisecond},
		"slow dial":       {serverSite, 0, 1100 * time.Millisecond},
		"distant cluster": {clusterSite, 200 * time.Millisecond, 400 * time.Millisecond},
		"sentinel":        {sentinelSite, 120 * time.Millisecond, 240 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			s := link.start(t)
			for _, c := range reconnections() {
				t.Run(c.String(), func(t *testing.T) {
					t.Parallel()
					c.check(t, s, link.roundTrip, link.dial)
				})
			}
		})
	}
}

// A reconnection is a call that finds the idle connections of its pool closed.
type reconnection struct {
	call          string
	idle, minIdle int
	reset         bool
}

func reconnections() (all []reconnection) {
	for _, pool := range []struct{ idle, minIdle int }{{1, 0}, {5, 0}, {1, 2}} {
		all = append(all, reconnection{"Fence.Set", pool.idle, pool.minIdle, true}) // it repeats only an unsent write
		for _, call := range []string{"TryDo", "Do"} {
			all = append(all,
				reconnection{call, pool.idle, pool.minIdle, false}, reconnection{call, pool.idle, pool.minIdle, true})
		}
	}
	return all
}

func (r reconnection) String() string {
	return fmt.Sprintf("%s,used=%d,MinIdleConns=%d,reset=%v", r.call, r.idle, r.minIdle, r.reset)
}

// check compares the call with the first one of a client that has no connection.
func (r reconnection) check(t *testing.T, s site, roundTrip, dial time.Duration) {
	measure := func(c *tlsClient) time.Duration {
		c.setRoundTrip(roundTrip)
		c.dialTime.Store(int64(dial))
		start := time.Now()
		require.NoError(t, r.run(t, c.rdb))
		return time.Since(start)
	}
	c := s.connect(t, func(o *redis.UniversalOptions) { o.MinIdleConns = r.minIdle })
	require.NoError(t, r.run(t, c.rdb))
	c.fillPool(t, r.idle)
	if r.reset {
		c.reset(t)
	} else {
		c.cut()
	}
	took, first := measure(c), measure(s.connect(t, func(*redis.UniversalOptions) {}))
	t.Logf("the call took %v, and %v on a new client", took, first)
	limit := first * 3 / 2
	if r.call == "Do" { // it first waits for a probe: see TestDoOutlastsConnectionsThatNeverReply
		limit += time.Second
	}
	require.Less(t, took, limit)
}

func (r reconnection) run(t *testing.T, rdb redis.UniversalClient) error {
	l := lock.New(rdb, lock.WithPrefix(prefix), lock.WithMaxWait(5*time.Second))
	switch r.call {
	case "TryDo":
		return l.TryDo(t.Context(), t.Name(), noWork)
	case "Do":
		return l.Do(t.Context(), t.Name(), noWork)
	}
	return lock.Fence(1).Set(t.Context(), rdb, prefix+t.Name(), "value")
}

// A load balancer resets its connections, and then briefly accepts new ones that never
// reply. A call that waited for such a handshake would use up its five seconds.
func TestDoOutlastsConnectionsThatNeverReply(t *testing.T) {
	for _, calls := range []int{1, 40} { // the pool has 20 connections
		for _, silent := range []string{"HELLO", "TLS handshake"} {
			t.Run(fmt.Sprintf("%d,%s", calls, silent), func(t *testing.T) {
				t.Parallel()
				onBothClients(t, func(t *testing.T, inline bool) {
					c := serverSite(t).connect(t, func(o *redis.UniversalOptions) { o.ContextTimeoutEnabled = inline })
					c.fillPool(t, 5)
					rule := c.proxies[0].On(redistest.Cmd("HELLO"), redistest.SwallowReply())
					if silent != "HELLO" {
						c.dialTime.Store(int64(time.Minute))
					}
					c.reset(t)
					time.AfterFunc(1500*time.Millisecond, func() {
						rule.Off()
						c.dialTime.Store(0)
					})
					callTogether(t, c.rdb, calls, 0)
				})
			})
		}
	}
}

// Do times out on its probe, which must not interrupt the handshake of TryDo.
func TestTryDoReconnectsBesideDo(t *testing.T) {
	c := serverSite(t).connect(t, func(*redis.UniversalOptions) {})
	c.fillPool(t, 5)
	c.setRoundTrip(300 * time.Millisecond)
	c.reset(t)
	callTogether(t, c.rdb, 1, 1)
}

// callTogether requires concurrent calls of Do and TryDo on free names to succeed.
func callTogether(t *testing.T, rdb redis.UniversalClient, dos, tries int) {
	l := lock.New(rdb, lock.WithMaxWait(5*time.Second))
	var all sync.WaitGroup
	for i := range dos + tries {
		call := l.Do
		if i >= dos {
			call = l.TryDo
		}
		all.Go(func() { assert.NoError(t, call(t.Context(), fmt.Sprint(i), noWork)) })
	}
	all.Wait()
}

// MinIdleConns opens connections ahead of their use, and the server's idle timeout closes them.
func TestCallsSurviveIdleTimeoutWithMinIdleConns(t *testing.T) {
	for _, call := range []string{"TryDo", "Fence.Set"} {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			server := redistest.StartTLS(t, redistest.Redis7, "--timeout", "1")
			rdb := server.Client(t, server.UseTLS, func(o *redis.Options) {
				o.MinIdleConns, o.ContextTimeoutEnabled = 5, true
			})
			await(t, "the idle connections", func() bool { return rdb.PoolStats().IdleConns == 5 })
			admin := server.Client(t)
			await(t, "the idle timeout", func() bool { return strings.Count(admin.ClientList(t.Context()).Val(), "\n") == 1 })
			require.NoError(t, reconnection{call: call}.run(t, rdb))
		})
	}
}

// With PoolFIFO, each attempt takes the oldest of the closed connections.
func TestHolderSurvivesCutWithMinIdleConns(t *testing.T) {
	s := serverSite(t)
	c := s.connect(t, func(o *redis.UniversalOptions) {
		o.PoolSize, o.MinIdleConns, o.PoolFIFO, o.MaxRetries = 40, 20, true, -1
	})
	l := lock.New(c.rdb, lock.WithTTL(3*time.Second))
	held := testenv.Acquire(t, l, "job")
	await(t, "the idle connections", func() bool { return c.rdb.PoolStats().IdleConns >= 20 })
	c.cut()
	renewals := c.proxies[0].On(testenv.Renewals, redistest.Watch())
	select {
	case <-renewals.Hit(4): // more than a TTL later
	case <-held.Context().Done():
	}
	require.NoError(t, context.Cause(held.Context()))
	testenv.Release(t, held)
}
