package connect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/cmd/lock/internal/exit"
)

const handshakeTimeout = 5 * time.Second

// SearchTimeout limits a step that may have to skip dead nodes.
const SearchTimeout = 15 * time.Second

// Handshake finds the configuration mistakes that the library would take for an
// outage and retry forever. Those errors have an exit status, and any other
// may be temporary. It also reports whether the server is a cluster node.
func (e Endpoint) Handshake(ctx context.Context) (clusterNode bool, err error) {
	timeout := SearchTimeout
	if e.Single != nil {
		timeout = handshakeTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	mode, err := e.serverMode(ctx)
	switch {
	case err != nil:
		return false, e.diagnose(err)
	case mode == "sentinel":
		return false, exit.Errorf(exit.Unreachable, "the server is a Sentinel: use %s", sentinelForm)
	}
	return mode == "cluster", nil
}

// serverMode asks with HELLO, which needs no ACL permission. It uses a separate
// client without retries, so that a timeout does not hide the first error.
func (e Endpoint) serverMode(ctx context.Context) (string, error) {
	var c *redis.Client
	switch {
	case e.Cluster != nil:
		o := *e.Cluster
		o.DialerRetries, o.ContextTimeoutEnabled = 1, true
		cluster := redis.NewClusterClient(&o)
		defer cluster.Close()
		_, err := cluster.MasterForKey(ctx, "lock")
		return "cluster", err
	case e.Sentinel != nil:
		o := *e.sentinelHandshake
		o.Protocol, o.MaxRetries, o.DialerRetries, o.ContextTimeoutEnabled = 2, -1, 1, true
		c = redis.NewFailoverClient(&o)
	default:
		o := *e.Single
		o.DB = 0 // a cluster node may refuse SELECT, which would hide its mode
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

// handshakeQuorum returns as soon as a majority of the handshakes has succeeded
// or can no longer succeed. Its error has an exit status only if configuration
// mistakes alone rule out a majority.
func handshakeQuorum(ctx context.Context, endpoints []Endpoint) (clusterNode bool, err error) {
	type result struct {
		clusterNode bool
		err         error
	}
	results := make(chan result, len(endpoints))
	for i, e := range endpoints {
		go func() {
			clusterNode, err := e.Handshake(ctx)
			if err != nil && len(endpoints) > 1 {
				err = fmt.Errorf("node %d: %w", i, err)
			}
			results <- result{clusterNode, err}
		}()
	}
	var succeeded int
	var failures []error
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
		failures = append(failures, r.err)
		if len(endpoints)-len(failures) <= len(endpoints)/2 {
			return false, joinFailures(failures)
		}
	}
}

// joinFailures reports every failure, with an exit status only if all of them have one.
func joinFailures(failures []error) error {
	joined := errors.Join(failures...)
	if slices.ContainsFunc(failures, func(err error) bool { return !exit.HasStatus(err) }) {
		return errors.New(joined.Error())
	}
	return joined
}
