package redlock_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

// world is a set of miniredis nodes in virtual time, each behind its own proxy.
type world struct {
	minis   []*miniredis.Miniredis
	proxies []*redistest.Proxy
	start   time.Time
}

// inVirtualTime runs f with a world of n nodes, in a synctest bubble.
func inVirtualTime(t *testing.T, n int, f func(t *testing.T, w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(10 * time.Second) }) // outlast go-redis's dial backoff
		w := &world{start: time.Now()}
		for range n {
			m := redistest.Mini(t)
			testenv.LoadSetNX(t, redistest.MiniClient(t, m))
			w.minis = append(w.minis, m)
			w.proxies = append(w.proxies, redistest.ProxyMini(t, m))
		}
		f(t, w)
	})
}

// locker returns a Locker that connects through the proxies.
func (w *world) locker(t *testing.T, opts ...lock.Option) *lock.Locker {
	t.Helper()
	nodes := make([]redis.UniversalClient, len(w.minis))
	for i, p := range w.proxies {
		nodes[i] = p.Client(t, withAddr(i), withContextTimeout)
	}
	return w.newLocker(t, nodes, opts)
}

// direct returns a Locker that bypasses the proxies. It stands for another process.
func (w *world) direct(t *testing.T, opts ...lock.Option) *lock.Locker {
	t.Helper()
	nodes := make([]redis.UniversalClient, len(w.minis))
	for i, m := range w.minis {
		nodes[i] = redistest.MiniClient(t, m, withAddr(i))
	}
	return w.newLocker(t, nodes, opts)
}

func (w *world) newLocker(t *testing.T, nodes []redis.UniversalClient, opts []lock.Option) *lock.Locker {
	l := redlock.New(nodes, opts...)
	t.Cleanup(func() { settle(t, l) })
	return l
}

// stores returns a Store for each node, through the proxies.
func (w *world) stores(t *testing.T) (stores []driver.Store) {
	for i, p := range w.proxies {
		stores = append(stores, lock.NewStore(p.Client(t, withAddr(i))))
	}
	return stores
}

// withAddr gives node i a distinct address, which the dialer ignores.
func withAddr(i int) func(*redis.Options) {
	return func(o *redis.Options) {
		o.Addr = fmt.Sprintf("127.0.0.%d:6379", i+1)
		o.PoolSize = 1000 // go-redis's pool timers would outlive the bubble
	}
}

// withPort gives a client a distinct port, and leaves its pool at the default size.
func withPort(port int) func(*redis.Options) {
	return func(o *redis.Options) { o.Addr = fmt.Sprintf("127.0.0.1:%d", port) }
}

func withContextTimeout(o *redis.Options) { o.ContextTimeoutEnabled = true }

// setToken stores a new token with a suffix as the lock "n" on nodes, for an hour.
func (w *world) setToken(t *testing.T, suffix string, nodes ...int) (value string) {
	t.Helper()
	value = schema.NewToken() + suffix
	for _, i := range nodes {
		rdb := redistest.MiniClient(t, w.minis[i])
		require.NoError(t, rdb.Set(t.Context(), "lock:n", value, time.Hour).Err())
	}
	return value
}

// silence cuts off the Lockers behind the proxies until the test ends.
func (w *world) silence(t *testing.T) {
	for _, p := range w.proxies {
		p.Silence()
		t.Cleanup(func() {
			p.Cut()
			p.Heal()
		})
	}
}

// nodesHolding returns how many nodes have the lock's key.
func (w *world) nodesHolding(name string) int {
	n := 0
	for _, m := range w.minis {
		if m.Exists("lock:" + name) {
			n++
		}
	}
	return n
}

// commands returns how many commands for a lock the proxies have seen, except
// subscriptions.
func (w *world) commands(name string) (n int) {
	for _, p := range w.proxies {
		n += p.Count(func(args []string) bool {
			return redistest.Arg(schema.LockKey("", name))(args) && !redistest.Cmd("SSUBSCRIBE", "SUBSCRIBE")(args)
		})
	}
	return n
}

// queueLen returns the length of a node's wait queue.
func (w *world) queueLen(node int, name string) int {
	_, queue := schema.LockAndQueueKeys("", name)
	waiting, _ := w.minis[node].List(queue)
	return len(waiting)
}

// releaseEach releases the lock for each of the waiters, in the order in which they
// acquire it.
func releaseEach(t *testing.T, waiters ...*testenv.Waiter) {
	t.Helper()
	served := make(chan *lock.Lock)
	for _, w := range waiters {
		go func() { served <- w.Lock(t) }()
	}
	for range waiters {
		testenv.Release(t, <-served)
	}
}
