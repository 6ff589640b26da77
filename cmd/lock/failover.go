package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"time"
)

// allowFailover gives e the settings with which go-redis leaves a silent machine
// before a lease of ttl expires, unless the URL has its own. docs/clients.md
// explains them.
func (e endpoint) allowFailover(ttl time.Duration) {
	timeout := min(max(ttl/10, time.Second), 5*time.Second)
	if o := e.cluster; o != nil {
		o.Dialer, o.DialTimeout = nodeDialer(cmp.Or(o.DialTimeout, timeout), o.TLSConfig)
		o.ReadTimeout, o.DialerRetries = cmp.Or(o.ReadTimeout, timeout), cmp.Or(o.DialerRetries, 1)
	}
	if o := e.sentinel; o != nil {
		o.Dialer, o.DialTimeout = nodeDialer(cmp.Or(o.DialTimeout, timeout), o.TLSConfig)
		o.ReadTimeout, o.DialerRetries = cmp.Or(o.ReadTimeout, timeout), cmp.Or(o.DialerRetries, 1)
		o.MaxRetries = cmp.Or(o.MaxRetries, -1)
	}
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
