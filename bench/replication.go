package main

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/redistest"
)

// node is a private Redis server with a client for administration.
type node struct {
	*redistest.Server
	admin *redis.Client
}

func (s *env) startNode() node {
	// After a diskless sync, a replica can take another second to count for WAIT.
	server := redistest.Start(s, redistest.Redis7, "--repl-diskless-sync", "no")
	return node{server, server.Client(s)}
}

func (n node) url() string { return "redis://" + n.Addr() }

func (n node) promote(ctx context.Context) {
	check(n.admin.Do(ctx, "replicaof", "no", "one").Err())
}

// follow makes n a replica of primary, without waiting for the sync.
func (n node) follow(ctx context.Context, primary node) {
	host, port, err := net.SplitHostPort(primary.Addr())
	check(err)
	check(n.admin.Do(ctx, "replicaof", host, port).Err())
}

// awaitReplicas returns once that many replicas have acknowledged all writes to n.
func (n node) awaitReplicas(ctx context.Context, count int) {
	conn := n.admin.Conn()
	defer conn.Close()
	check(conn.Set(ctx, newName(), "", time.Minute).Err())
	if must(conn.Wait(ctx, count, stallTimeout).Result()) < int64(count) {
		check(errors.New("a replica did not catch up"))
	}
}
