package redistest

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// StartReplica runs a replica of s until the test ends, and returns once it
// acknowledges writes.
func (s *Server) StartReplica(tb testing.TB) *Server {
	tb.Helper()
	host, port, _ := net.SplitHostPort(s.addr)
	replica := Start(tb, s.Kind, "--replicaof", host, port)
	s.AwaitReplica(tb)
	return replica
}

// StartReplica is [Server.StartReplica] for a primary of the cluster. The
// replica is not added to c.Servers.
func (c *Cluster) StartReplica(tb testing.TB, primary *Server) *Server {
	tb.Helper()
	replica := StartNode(tb, primary.Kind)
	host, port, _ := net.SplitHostPort(replica.addr)
	for _, s := range c.Servers {
		await(tb, func(ctx context.Context) error {
			return s.do(ctx, "CLUSTER", "MEET", host, port, replica.BusPort())
		})
	}
	id := primary.Client(tb).ClusterMyID(tb.Context()).Val()
	await(tb, func(ctx context.Context) error { return replica.do(ctx, "CLUSTER", "REPLICATE", id) })
	for _, s := range c.Servers { // a primary votes only for a replica that it knows
		await(tb, func(ctx context.Context) error {
			known, err := s.command(ctx, "CLUSTER", "REPLICAS", id).Slice()
			if err == nil && len(known) == 0 {
				err = errors.New(s.addr + " does not know the replica")
			}
			return err
		})
	}
	await(tb, func(ctx context.Context) error { // a replica takes over only the slots that it knows of
		info, err := replica.text(ctx, "CLUSTER", "INFO")
		if err == nil && !strings.Contains(info, "cluster_slots_assigned:"+strconv.Itoa(slotCount)) {
			err = errors.New(replica.addr + " does not know all slots")
		}
		return err
	})
	primary.AwaitReplica(tb)
	return replica
}

// Switchover makes the cluster's only replica swap roles with its primary without
// losing writes.
func (c *Cluster) Switchover(tb testing.TB, replica *Server) {
	tb.Helper()
	PrepareSwitchover(tb, append([]*Server{replica}, c.Servers...)...)
	await(tb, func(ctx context.Context) error { return replica.do(ctx, "CLUSTER", "FAILOVER") })
	await(tb, func(ctx context.Context) error { return replica.checkReplication(ctx, "role:master") })
	replica.AwaitReplica(tb)
}

// PrepareSwitchover denies CLUSTER SHARDS on the versions in which that command can hang
// during a switchover, as docs/operations.md advises. go-redis then uses CLUSTER SLOTS.
// A node of any shard can hang, so pass all nodes of the cluster.
func PrepareSwitchover(tb testing.TB, nodes ...*Server) {
	tb.Helper()
	for _, s := range nodes {
		if slices.Contains([]Kind{Redis72, Redis8, Redis88}, s.Kind) {
			await(tb, func(ctx context.Context) error {
				return s.do(ctx, "ACL", "SETUSER", "default", "-cluster|shards")
			})
		}
	}
}

// AwaitReplica returns once a replica has acknowledged all writes to s so far.
func (s *Server) AwaitReplica(tb testing.TB) {
	tb.Helper()
	client := s.Client(tb, func(o *redis.Options) { o.PoolSize = 1 })
	await(tb, func(ctx context.Context) error { return s.checkReplication(ctx, "state=online") })
	await(tb, func(ctx context.Context) error {
		// WAIT needs a write on its connection. These have no key, so they suit
		// any node of a cluster.
		write := client.FunctionFlush
		if s.Kind == Redis6 {
			write = func(ctx context.Context) *redis.StringCmd { return client.ScriptLoad(ctx, "return") }
		}
		if err := write(ctx).Err(); err != nil {
			return err
		}
		n, err := client.Wait(ctx, 1, time.Second).Result()
		if err == nil && n == 0 {
			err = errors.New(s.addr + " has no replica that acknowledges writes")
		}
		return err
	})
}

// await calls try until it succeeds, and fails the test after waitLimit.
func await(tb testing.TB, try func(context.Context) error) {
	tb.Helper()
	ctx, stop := context.WithTimeout(context.Background(), waitLimit)
	defer stop()
	if err := poll(ctx, func() error { return try(ctx) }); err != nil {
		tb.Fatal("redistest:", err)
	}
}
