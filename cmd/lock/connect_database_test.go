//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// startOneNodeClusters runs n clusters, each with all slots on one node.
func startOneNodeClusters(t *testing.T, n int, kind redistest.Kind, args ...string) (nodes []*redistest.Server) {
	for i := range n {
		nodes = append(nodes, redistest.Start(t, kind,
			append(args, "--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.1")...))
		require.NoError(t, nodes[i].Client(t).ClusterAddSlotsRange(t.Context(), 0, 16383).Err())
	}
	for _, node := range nodes {
		admin := node.Client(t)
		require.Eventually(t, func() bool {
			return strings.Contains(admin.ClusterInfo(t.Context()).Val(), "cluster_state:ok")
		}, patience, 10*time.Millisecond)
	}
	return nodes
}

// socketPath avoids t.TempDir, whose path can be too long for a socket.
func socketPath(t *testing.T) string {
	dir := testenv.Must(os.MkdirTemp("", "lock"))
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return filepath.Join(dir, "redis1.sock")
}

func TestDatabaseIsRefusedOnCluster(t *testing.T) {
	for name, c := range map[string]struct {
		kind redistest.Kind
		args []string
	}{
		"Valkey with several databases": {redistest.Valkey9, []string{"--cluster-databases", "16"}},
		"Valkey with one database":      {redistest.Valkey9, nil},
		"Redis":                         {redistest.Redis7, nil},
	} {
		t.Run(name, func(t *testing.T) {
			s, socket := newUnconnectedShell(t), socketPath(t)
			s.use(startOneNodeClusters(t, 1, c.kind, append(c.args, "--unixsocket", socket)...)[0])
			testenv.User(t, s.server, "u", "+@all", "~*", "&*")
			refused := func(line string) {
				assert.NotContains(t, s.expect(line, exitUsage, "only database 0", "--prefix"), "secret")
			}
			for _, lock := range []string{"lock ", "lock --cluster "} {
				for _, subcommand := range []string{"run j true", "ls", "show j", "watch j", "break j", "doctor"} {
					refused("REDIS_URL=redis://u:secret@$ADDR/2 " + lock + subcommand)
				}
				for _, url := range []string{"$ADDR/10/", "$ADDR?db=1", "unix://u:secret@" + socket + "?db=1"} {
					refused(lock + "-u " + url + " run -n -E 0 j true")
					refused(lock + "-u " + url + " doctor")
				}
				for _, zero := range []string{"/", "/0"} {
					s.expect(lock+"-u $ADDR"+zero+" run j lock run -n -E 3 j true", 3)
				}
			}
			s.expect("lock --cluster -u $ADDR/0 doctor", 0)
			s.expect("lock -u $ADDR/0 doctor", exitFailure, "Pass --cluster")
			assert.NotContains(t, s.expect("lock -u unix://"+socket+" ls", exitUsage), "only database 0")
		})
	}
}

// Without --cluster, each node has a plain client, which does select the database.
func TestDatabaseIsRefusedOnRedlockOnlyWithClusterFlag(t *testing.T) {
	s := newUnconnectedShell(t)
	nodes := startOneNodeClusters(t, 3, redistest.Valkey9, "--cluster-databases", "16")
	a, b, c := nodes[0].Addr(), nodes[1].Addr(), nodes[2].Addr()
	for _, subcommand := range []string{" run j true", " doctor"} {
		s.expect("lock --cluster"+urlFlags("", "", a, b+"/0", c+"/1")+subcommand, exitUsage,
			"node 2", "only database 0")
	}
	one, two := "lock"+urlFlags("", "/1", a, b, c), "lock"+urlFlags("", "/2", a, b, c)
	s.expect(one+" run j "+two+" run -n j "+one+" show j", 0, "j is held")
	s.expect(one+" doctor", exitFailure, "node 2:", "Pass --cluster")
}

func TestDatabaseIsUsedWithoutCluster(t *testing.T) {
	for name, start := range map[string]func(t *testing.T) (flags string, servers []*redistest.Server){
		"server": func(t *testing.T) (string, []*redistest.Server) {
			servers, addrs := startServers(t, 1)
			return urlFlags("", "/2", addrs...), servers
		},
		"socket": func(t *testing.T) (string, []*redistest.Server) {
			socket := socketPath(t)
			server := redistest.Start(t, redistest.Valkey9, "--unixsocket", socket)
			return urlFlags("unix://", "?db=2", socket), []*redistest.Server{server}
		},
		"Sentinel": func(t *testing.T) (string, []*redistest.Server) {
			sentinel := redistest.StartSentinel(t)
			return urlFlags("", "/2?master_name=main", sentinel.Addrs()...), []*redistest.Server{sentinel.Primary(t)}
		},
		"Redlock": func(t *testing.T) (string, []*redistest.Server) {
			servers, addrs := startServers(t, 3)
			return urlFlags("", "/2", addrs...), servers
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newUnconnectedShell(t)
			flags, servers := start(t)
			s.expect("lock"+flags+" doctor", 0)
			s.expect("lock"+flags+" run --min-hold 1h j true", 0)
			var keys int64
			for _, server := range servers {
				assert.Zero(t, server.Client(t).DBSize(t.Context()).Val())
				keys += server.Client(t, func(o *redis.Options) { o.DB = 2 }).DBSize(t.Context()).Val()
			}
			assert.Positive(t, keys)
		})
	}
}
