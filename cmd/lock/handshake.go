package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	handshakeTimeout = 5 * time.Second
	searchTimeout    = 15 * time.Second // for a client that may have to skip dead nodes
)

// handshake finds the configuration mistakes that the library would take for an
// outage and retry forever. Those are returned as an exitError; any other error
// may be temporary. It also reports whether the server is a cluster node.
func (e endpoint) handshake(ctx context.Context) (clusterNode bool, err error) {
	timeout := searchTimeout
	if e.single != nil {
		timeout = handshakeTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	mode, err := e.serverMode(ctx)
	switch {
	case err != nil:
		return false, e.diagnose(err)
	case mode == "sentinel":
		return false, exitf(exitUnreachable, "the server is a Sentinel: add ?master_name=NAME to the URL")
	}
	return mode == "cluster", nil
}

// serverMode asks with HELLO, which needs no ACL permission. It uses a separate
// client without retries, so that a timeout does not hide the first error.
func (e endpoint) serverMode(ctx context.Context) (string, error) {
	var c *redis.Client
	switch {
	case e.cluster != nil:
		o := *e.cluster
		o.DialerRetries, o.ContextTimeoutEnabled = 1, true
		cluster := redis.NewClusterClient(&o)
		defer cluster.Close()
		_, err := cluster.MasterForKey(ctx, "lock")
		return "cluster", err
	case e.sentinel != nil:
		o := *e.sentinel
		o.Protocol, o.MaxRetries, o.DialerRetries, o.ContextTimeoutEnabled = 2, -1, 1, true
		c = redis.NewFailoverClient(&o)
	default:
		o := *e.single
		o.Protocol, o.MaxRetries, o.DialerRetries, o.ContextTimeoutEnabled = 2, -1, 1, true
		c = redis.NewClient(&o)
	}
	defer c.Close()
	fields, err := c.Do(ctx, "hello", 2).Slice()
	for i := 0; i+1 < len(fields); i += 2 {
		if fields[i] == "mode" {
			return fmt.Sprint(fields[i+1]), nil
		}
	}
	return "", err
}

// diagnose adds the likely cause to a handshake error. It returns nil for a
// reply that does not rule out locking, such as a proxy's refusal of HELLO.
func (e endpoint) diagnose(err error) error {
	fatal := func(hint string) error { return exitf(exitUnreachable, "%s: %v", hint, err) }
	has := func(text string) bool { return strings.Contains(err.Error(), text) }
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	_, replied := errors.AsType[redis.Error](err)
	op, _ := errors.AsType[*net.OpError](err)
	switch {
	case untrusted:
		return fatal("cannot verify the server; check --cacert and --sni")
	case notTLS:
		return fatal("the server does not use TLS")
	case has("remote error: tls:"):
		return fatal("the server rejected the TLS connection; check --cert and --key")
	case has("NOAUTH"), has("WRONGPASS"):
		return fatal("check the user and password in the URL")
	case e.sentinel != nil && (errors.Is(err, redis.Nil) || has(redis.Nil.Error())):
		return exitf(exitUnreachable, "Sentinel does not know master_name %q", e.sentinel.MasterName)
	case e.sentinel != nil && has("unknown command") && has("sentinel"):
		return exitf(exitUnreachable, "the URL has a master_name, but the server is not a Sentinel")
	case e.cluster != nil && (has("cluster support disabled") || has("unknown command")):
		return fatal("the server is not a cluster node; omit --cluster")
	case replied:
		return nil
	case op != nil && op.Op == "dial":
		return fmt.Errorf("cannot reach Redis: %w", err)
	case e.tlsConfig() == nil:
		return fmt.Errorf("no reply from Redis (does it need --tls?): %w", err)
	default:
		return fmt.Errorf("no reply from Redis (is this a TLS port, and does it need --cert?): %w", err)
	}
}

// handshakeQuorum returns as soon as a majority of the handshakes has succeeded
// or can no longer succeed. Its error is an exitError only if configuration
// mistakes alone rule out a majority.
func handshakeQuorum(ctx context.Context, endpoints []endpoint) (clusterNode bool, err error) {
	type result struct {
		clusterNode bool
		err         error
	}
	results := make(chan result, len(endpoints))
	for _, e := range endpoints {
		go func() {
			clusterNode, err := e.handshake(ctx)
			results <- result{clusterNode, err}
		}()
	}
	var succeeded, failed int
	for {
		var r result
		select {
		case r = <-results:
		case <-ctx.Done():
			return false, fmt.Errorf("no reply from Redis: %w", ctx.Err())
		}
		if r.err == nil {
			if succeeded++; succeeded > len(endpoints)/2 {
				return r.clusterNode, nil
			}
			continue
		}
		if err == nil || isExit(err) {
			err = r.err
		}
		if failed++; len(endpoints)-failed <= len(endpoints)/2 {
			return false, err
		}
	}
}
