package connect

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/redis/go-redis/v9"
)

// allowFailover gives e the settings with which go-redis leaves a silent machine
// before a lease of ttl expires, unless the URL has its own. docs/clients.md
// explains them.
func (e *Endpoint) allowFailover(ttl time.Duration) {
	if o := e.Cluster; o != nil {
		timeout := clampTimeout(ttl / 10) // with less, renewals back off sooner and can miss the new primary
		o.Dialer, o.DialTimeout = nodeDialer(cmp.Or(o.DialTimeout, timeout), o.TLSConfig)
		o.ReadTimeout, o.DialerRetries = cmp.Or(o.ReadTimeout, timeout), cmp.Or(o.DialerRetries, 1)
	}
	if o := e.Sentinel; o != nil {
		// Finding the new primary can take four timeouts, and must end before the job
		// gets SIGTERM. The handshake has no lease to lose, so it can outlast a longer stall.
		e.Sentinel, e.sentinelHandshake = withTimeout(*o, clampTimeout(ttl/20)), withTimeout(*o, clampTimeout(ttl/10))
	}
}

func clampTimeout(d time.Duration) time.Duration { return min(max(d, time.Second), 5*time.Second) }

func withTimeout(o redis.FailoverOptions, timeout time.Duration) *redis.FailoverOptions {
	o.Dialer, o.DialTimeout = nodeDialer(cmp.Or(o.DialTimeout, timeout), o.TLSConfig)
	o.ReadTimeout, o.DialerRetries = cmp.Or(o.ReadTimeout, timeout), cmp.Or(o.DialerRetries, 1)
	o.MaxRetries = cmp.Or(o.MaxRetries, -1)
	return &o
}

type dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

// nodeDialer returns a dialer that waits for timeout per round trip, and a
// DialTimeout that leaves it time to ask Sentinels first.
func nodeDialer(timeout time.Duration, config *tls.Config) (dialer, time.Duration) {
	if timeout < 0 { // the URL asks for none
		timeout = time.Hour
	}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, network, addr)
		if err != nil || config == nil {
			return conn, err
		}
		ctx, cancel := context.WithTimeout(ctx, 2*timeout)
		defer cancel()
		config := config.Clone()
		if config.ServerName == "" { // tls_verify_node_host
			config.ServerName, _, _ = net.SplitHostPort(addr)
		}
		secure := tls.Client(conn, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = conn.Close()
			return nil, err
		}
		return secure, nil
	}
	return dial, 10 * timeout
}
