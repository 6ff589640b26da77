package runbooks

// This file checks that locking does not pause after the rolling restart of an idle shard.

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

func TestRollingRestartOfIdleShardCausesNoPause(t *testing.T) {
	for _, p := range []procedure{standalone, sentinel, coordinated, cluster} {
		kinds := redistest.Kinds()
		if p.command == coordinated.command {
			kinds = []redistest.Kind{redistest.Valkey9}
		}
		for _, kind := range kinds {
			for name, prepare := range map[string]func(*site){"snapshot": saveReplicas, "empty": emptyPrimary} {
				t.Run(fmt.Sprintf("%s/%s/%s", p.command, kind, name), func(t *testing.T) {
					t.Parallel()
					s := p.start(t, kind)
					s.stopHeartbeats()
					prepare(s)
					p.requireRestartWithoutPause(s)
				})
			}
		}
	}
}

// stopHeartbeats keeps pings and Sentinel's announcements out of the replication stream,
// as if the switchover fell between two of them.
func (s *site) stopHeartbeats() {
	s.t.Helper()
	for _, server := range s.servers {
		s.do(server, "CONFIG", "SET", "repl-ping-replica-period", 3600)
		s.do(server, "CONFIG", "REWRITE")
	}
	for _, sentinel := range s.sentinels {
		if sentinel.Kind != redistest.Redis6 { // it lacks the command
			s.do(sentinel, "SENTINEL", "DEBUG", "PUBLISH-PERIOD", time.Hour.Milliseconds())
		}
	}
	s.downAfter = 15 * time.Second // for the nodes that restart
}

// saveReplicas gives each replica a current snapshot, so that it has nothing to copy after a restart.
func saveReplicas(s *site) {
	for _, replica := range s.servers[1:] {
		s.await(func(c *assert.CollectT) {
			require.Equal(c, s.info(s.servers[0], "master_repl_offset"), s.info(replica, "master_repl_offset"))
		})
		s.do(replica, "SAVE")
	}
}

// emptyPrimary replaces the primary with one that has never been written to.
func emptyPrimary(s *site) {
	primary := s.servers[0]
	dir, err := s.admins[primary].ConfigGet(s.t.Context(), "dir").Result()
	require.NoError(s.t, err)
	require.NoError(s.t, os.RemoveAll(filepath.Join(dir["dir"], "dump.rdb")))
	s.restart(primary)
}

func (p procedure) requireRestartWithoutPause(s *site) {
	t, ctx := s.t, s.t.Context()
	keys, err := s.admins[s.servers[0]].DBSize(ctx).Result()
	require.NoError(t, err)

	s.restartReplicas(s.servers[1:]...)
	s.awaitHealthy()
	s.run(p.command, switched)

	var primary *redistest.Server
	s.await(func(c *assert.CollectT) {
		for _, replica := range s.servers[1:] {
			if s.info(replica, "role") == "master" {
				primary = replica
			}
		}
		require.NotNil(c, primary, "no replica is promoted")
	})
	require.Equal(t, keys, s.admins[primary].DBSize(ctx).Val(), "keys")
	locker := lock.New(remoteClient(t, primary), lock.WithPrefix(prefix), lock.WithTTL(30*time.Second)) // longest pause
	require.NoError(t, locker.TryDo(ctx, "n", func(context.Context) error { return nil }))
}

// remoteClient returns a client to which server seems to be on another machine, so that
// even a new Locker pauses. The address in its options is never dialled.
func remoteClient(t *testing.T, server *redistest.Server) *redis.Client {
	return server.Client(t, func(o *redis.Options) {
		o.Addr = "192.0.2.1:6379"
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, server.Addr())
		}
	})
}

// awaitHealthy waits until the first Sentinel, or every node, has reconnected to the servers.
func (s *site) awaitHealthy() {
	s.t.Helper()
	if s.sentinels != nil {
		s.awaitSentinelLinks()
	}
	for _, node := range s.nodes {
		s.await(func(c *assert.CollectT) {
			require.Contains(c, s.admins[node].ClusterInfo(s.t.Context()).Val(), "cluster_state:ok")
			require.NotRegexp(c, `disconnected|\bfail\b`, s.admins[node].ClusterNodes(s.t.Context()).Val())
		})
	}
}

// An ACL user that lacks WAIT can still switch over.
func TestSwitchoverWarnsIfWaitIsDenied(t *testing.T) {
	t.Parallel()
	s := standaloneSite(t, redistest.Redis7)
	s.do(s.servers[0], "ACL", "SETUSER", "default", "-wait")
	require.Contains(t, s.run(standalone.command, switched), "warning: WAIT failed on "+s.servers[0].Addr())
	s.awaitNewPrimary()
}
