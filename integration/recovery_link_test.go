package integration_test

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/loopback"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// A site is a deployment, with the client options that docs/replication.md gives for it.
type site struct {
	options redis.UniversalOptions
	addrs   []string // of all its servers
}

func serverSite(t *testing.T) site {
	addrs := []string{redistest.Start(t, redistest.Redis7).Addr()}
	return site{redis.UniversalOptions{Addrs: addrs}, addrs}
}

func sentinelSite(t *testing.T) site {
	primary := redistest.Start(t, redistest.Redis7)
	s := redistest.Monitor(t, 1, primary)
	return site{redis.UniversalOptions{
		Addrs: s.Addrs(), MasterName: redistest.SentinelName, DialerRetries: 1, ReadTimeout: time.Second, MaxRetries: -1,
	}, append(s.Addrs(), primary.Addr())}
}

func clusterSite(t *testing.T) site {
	cluster, _, _ := startCluster(t)
	return site{redis.UniversalOptions{
		Addrs: cluster.Addrs(), DialTimeout: time.Second, DialerRetries: 1, ReadTimeout: time.Second,
	}, cluster.Addrs()}
}

// A tlsClient reaches each server of a site through a proxy of its own, on TLS.
type tlsClient struct {
	rdb      redis.UniversalClient
	proxies  []*redistest.Proxy
	dialTime atomic.Int64

	mu      sync.Mutex // guards sockets
	sockets []net.Conn // below TLS
}

func (s site) connect(t *testing.T, configure func(*redis.UniversalOptions)) *tlsClient {
	c, dials := new(tlsClient), map[string]func(context.Context) (net.Conn, error){}
	for _, addr := range s.addrs {
		proxy := redistest.ProxyTo(t, addr)
		c.proxies = append(c.proxies, proxy)
		via, config := proxy.ListenTLS(t)
		dials[addr] = func(ctx context.Context) (net.Conn, error) { return c.dial(ctx, via, config) }
		s.options.TLSConfig = config // tells the library that a dial includes a TLS handshake
	}
	s.options.Dialer = func(ctx context.Context, _, addr string) (net.Conn, error) { return dials[addr](ctx) }
	s.options.PoolSize, s.options.ContextTimeoutEnabled = 20, true
	configure(&s.options)
	c.rdb = redis.NewUniversalClient(&s.options)
	if s.options.MasterName != "" {
		loopback.SetSentinels(c.rdb.(*redis.Client), s.options.Addrs) // or its Lockers would pause on the new server
	}
	t.Cleanup(func() { _ = c.rdb.Close() })
	return c
}

func (c *tlsClient) dial(ctx context.Context, addr string, config *tls.Config) (net.Conn, error) {
	select {
	case <-time.After(time.Duration(c.dialTime.Load())):
	case <-ctx.Done(): // the dial reports that
	}
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", addr)
	if err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.sockets = append(c.sockets, conn.(*tls.Conn).NetConn())
	}
	return conn, err
}

// setRoundTrip slows the link. A dial takes one round trip for TCP, and one for TLS.
func (c *tlsClient) setRoundTrip(d time.Duration) {
	c.dialTime.Store(int64(2 * d))
	for _, proxy := range c.proxies {
		proxy.Latency(d)
	}
}

// node returns the client whose pool serves the prefix.
func (c *tlsClient) node(t *testing.T) *redis.Client {
	if cluster, ok := c.rdb.(*redis.ClusterClient); ok {
		return testenv.Must(cluster.MasterForKey(t.Context(), prefix))
	}
	return c.rdb.(*redis.Client)
}

// fillPool leaves n connections in the pool that have each run a command.
func (c *tlsClient) fillPool(t *testing.T, n int) {
	for range n {
		conn := c.node(t).Conn()
		defer conn.Close() // returns it to the pool
		require.NoError(t, conn.Ping(t.Context()).Err())
	}
}

// cut closes all connections, so that a command fails on its read.
func (c *tlsClient) cut() {
	for _, proxy := range c.proxies {
		proxy.Cut()
	}
}

// reset is cut, but then writes to each socket until the kernel has reset it. A command
// then fails on its write.
func (c *tlsClient) reset(t *testing.T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cut()
	for _, socket := range c.sockets {
		require.Eventually(t, func() bool {
			_, err := socket.Write([]byte{'\n'})
			return err != nil
		}, timeout, time.Millisecond)
	}
}
