package redistest

import (
	"context"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// noAddr is the placeholder address of clients with a custom dialer. It must be
// an IP literal: NewClient resolves a host name, which is fatal in the second
// bubble of a process.
const noAddr = "127.0.0.1:6379"

// Mini returns an in-memory Redis whose keys expire by time.Now, which is
// virtual inside a synctest bubble. It listens on no port: connect with
// [MiniClient] or [ProxyMini]. Unlike miniredis, it reports an [Uptime].
func Mini(tb testing.TB) *miniredis.Miniredis {
	tb.Helper()
	m := miniredis.NewMiniRedis()
	m.ClockTTL(true)
	g := new(dialGuard)
	dialGuards.Store(m, g)
	conn, err := m.Dial() // starts the server
	if err != nil {
		tb.Fatal("redistest:", err)
	}
	_ = conn.Close()
	u := &Uptime{started: time.Now().Add(-24 * time.Hour)}
	uptimes.Store(m, u)
	m.Server().SetPreHook(u.Hook)
	tb.Cleanup(func() {
		g.close()
		m.Close()
		uptimes.Delete(m)
		dialGuards.Delete(m)
	})
	return m
}

// dialGuards maps each Mini to its dialGuard. Dialing a server while it closes
// misuses its WaitGroup, which is fatal in a bubble.
var dialGuards sync.Map

// dialGuard admits connections until it is closed.
type dialGuard struct {
	mu     sync.Mutex // guards closed
	closed bool
}

func (g *dialGuard) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
}

// dialGuarded connects to m, unless m is closing.
func dialGuarded(m *miniredis.Miniredis) (net.Conn, error) {
	v, ok := dialGuards.Load(m)
	if !ok {
		return nil, syscall.ECONNREFUSED
	}
	g := v.(*dialGuard)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil, syscall.ECONNREFUSED
	}
	return m.Dial()
}

// MiniClient returns a client of m that works inside and outside a bubble, with
// pipelines of any length. A test that exhausts the pool must run outside a
// bubble, because go-redis would share its pool timers between bubbles.
func MiniClient(tb testing.TB, m *miniredis.Miniredis, opts ...func(*redis.Options)) *redis.Client {
	tb.Helper()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return dialMini(ctx, m) }
	return newClient(tb, noAddr, dial, opts)
}

func dialMini(ctx context.Context, m *miniredis.Miniredis) (net.Conn, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	conn, err := dialGuarded(m)
	if err != nil {
		return nil, err
	}
	return buffered(conn), nil
}

type dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

// newClient returns a client that is closed when the test ends. A nil dial
// selects the default dialer.
func newClient(tb testing.TB, addr string, dial dialer, opts []func(*redis.Options)) *redis.Client {
	tb.Helper()
	o := &redis.Options{Addr: addr, Dialer: dial, PoolSize: 20} // regardless of the number of cores
	if dial != nil {
		o.PoolSize = 1000 // never exhausted: see MiniClient
		// With maintenance notifications, go-redis holds a mutex while it waits
		// for a silent server, which stops virtual time.
		o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	}
	for _, opt := range opts {
		opt(o)
	}
	client := redis.NewClient(o)
	tb.Cleanup(func() { _ = client.Close() })
	return client
}
