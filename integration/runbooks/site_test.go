// Package runbooks runs the commands of docs/operations.md against a primary
// with two replicas, while a service holds locks. It also takes each of those
// servers away from a service that uses WithMajority, and from one that uses the
// strict Locker of docs/replication.md.
package runbooks

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// site is a deployment as an operator sees it.
type site struct {
	t         *testing.T
	servers   []*redistest.Server // the first primary, then its replicas
	sentinels []*redistest.Server
	nodes     []*redistest.Server // of all shards of a cluster
	admins    map[*redistest.Server]*redis.Client
	downAfter time.Duration // see tune

	client      redis.UniversalClient // the service's
	addressFile string                // holds the address that a standalone client dials
	moveTakes   time.Duration         // how long a change of that address takes
	env         []string              // of the operator's shell

	// connect returns another client like the service's. from may be nil.
	connect func(from net.Addr) redis.UniversalClient
}

func newSite(t *testing.T, primary *redistest.Server, startReplica func() *redistest.Server) *site {
	t.Helper()
	s := &site{
		t: t, servers: []*redistest.Server{primary, startReplica(), startReplica()},
		admins: map[*redistest.Server]*redis.Client{},
	}
	for _, server := range s.servers {
		s.admins[server] = server.Client(t)
		// Frequent pings make it likely that one falls into a switchover.
		s.do(server, "CONFIG", "SET", "repl-ping-replica-period", 1)
	}
	s.awaitReplicas(primary)
	return s
}

func standaloneSite(t *testing.T, kind redistest.Kind) *site {
	t.Helper()
	return startStandalone(t, kind)
}

// startStandalone adds args to the command line of each server.
func startStandalone(t *testing.T, kind redistest.Kind, args ...string) *site {
	t.Helper()
	primary := redistest.Start(t, kind, args...)
	s := newSite(t, primary, func() *redistest.Server {
		// At a restart, an argument would override the role that Sentinel has saved.
		replica := redistest.Start(t, kind, args...)
		admin := replica.Client(t)
		require.NoError(t, admin.Do(t.Context(), "REPLICAOF", "127.0.0.1", port(primary)).Err())
		saveLine(t, admin, "replicaof", "replicaof 127.0.0.1 "+port(primary))
		return replica
	})
	s.addressFile = filepath.Join(t.TempDir(), "address")
	require.NoError(t, os.WriteFile(s.addressFile, []byte(primary.Addr()), 0o600))
	s.connect = func(from net.Addr) redis.UniversalClient {
		return primary.Client(t, func(o *redis.Options) {
			o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
				addr, err := os.ReadFile(s.addressFile)
				if err != nil {
					return nil, err
				}
				return (&net.Dialer{LocalAddr: from}).DialContext(ctx, network, string(addr))
			}
		})
	}
	s.client = s.connect(nil)
	return s
}

// sentinelSite and clusterSite use the client timeouts of docs/replication.md.
func sentinelSite(t *testing.T, kind redistest.Kind) *site {
	t.Helper()
	return standaloneSite(t, kind).addSentinels()
}

func (s *site) addSentinels() *site {
	t := s.t
	t.Helper()
	s.do(s.servers[1], "CONFIG", "SET", "replica-priority", 1) // Sentinel prefers it
	sentinels := redistest.Monitor(t, 3, s.servers[0], s.servers[1:]...)
	s.sentinels = sentinels.All
	for _, sentinel := range s.sentinels {
		s.admins[sentinel] = sentinel.Client(t)
		s.do(sentinel, "SENTINEL", "SET", redistest.SentinelName,
			"down-after-milliseconds", 5000, "failover-timeout", 180000)
	}
	s.awaitLinks("SENTINELS") // one that is known but not yet connected does not vote in a coordinated failover
	s.connect = func(from net.Addr) redis.UniversalClient {
		return sentinels.Client(t, func(o *redis.FailoverOptions) {
			o.Dialer = (&net.Dialer{Timeout: time.Second, LocalAddr: from}).DialContext
			o.ReadTimeout, o.DialerRetries, o.MaxRetries = time.Second, 1, -1
			o.ContextTimeoutEnabled = true
		})
	}
	s.client = s.connect(nil)
	return s
}

// clusterSite has three shards. Its servers are those of the shard with the
// service's locks.
func clusterSite(t *testing.T, kind redistest.Kind) *site {
	t.Helper()
	cluster := redistest.StartCluster(t, kind, 3)
	primary := cluster.Servers[1]
	s := newSite(t, primary, func() *redistest.Server { return cluster.StartReplica(t, primary) })
	s.connect = func(from net.Addr) redis.UniversalClient {
		return cluster.Client(t, func(o *redis.ClusterOptions) {
			o.DialTimeout, o.ReadTimeout, o.DialerRetries = time.Second, time.Second, 1
			o.ContextTimeoutEnabled = true
			if from != nil {
				o.Dialer = (&net.Dialer{Timeout: time.Second, LocalAddr: from}).DialContext
			}
		})
	}
	s.client, s.nodes = s.connect(nil), append(cluster.Servers, s.servers[1:]...)
	owner, err := cluster.Client(t).MasterForKey(t.Context(), prefix)
	require.NoError(t, err)
	require.Equal(t, primary.Addr(), owner.Options().Addr)
	for _, node := range s.nodes {
		admin := node.Client(t)
		s.admins[node] = admin
		s.await(func(c *assert.CollectT) {
			require.Equal(c, 2, strings.Count(admin.ClusterNodes(t.Context()).Val(), "slave "))
		})
		require.NoError(t, admin.ConfigSet(t.Context(), "cluster-node-timeout", "15000").Err())
	}
	return s
}

func port(server *redistest.Server) string {
	_, port, _ := net.SplitHostPort(server.Addr())
	return port
}

// run runs the page's code block up to the line that contains text, and requires
// an exit status. It returns the output.
func (s *site) run(text string, status int) string {
	s.t.Helper()
	page, err := os.ReadFile("../../docs/operations.md")
	require.NoError(s.t, err)
	code := regexp.MustCompile(`(?m)^(redis-cli .*\n)*(bash|redis-cli) .*` + text + `.*$`).FindString(string(page))
	require.NotEmpty(s.t, code, "the page has no command with %q", text)
	replica := s.servers[1]
	placeholders := []string{
		"PRIMARY:6379", s.servers[0].Addr(), "REPLICA:6379", replica.Addr(),
		"PRIMARY -p 6379", "127.0.0.1 -p " + port(s.servers[0]),
		"REPLICA -p 6379", "127.0.0.1 -p " + port(replica), "NAME", redistest.SentinelName,
		"MOVE_ADDRESS", fmt.Sprintf("sleep %g && printf %s >%q", s.moveTakes.Seconds(), replica.Addr(), s.addressFile),
	}
	if s.sentinels != nil {
		placeholders = append(placeholders,
			"SENTINEL:26379", s.sentinels[0].Addr(), "SENTINEL -p 26379", "127.0.0.1 -p "+port(s.sentinels[0]))
	}
	code = strings.NewReplacer(placeholders...).Replace(code)
	for line := range strings.Lines(code) {
		require.Contains(s.t, line, "127.0.0.1", "the command does not address the test's servers")
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", "export OPERATOR=$$; "+code)
	cmd.Dir, cmd.Env = "../../docs", append(os.Environ(), s.env...)
	began := time.Now()
	out, err := cmd.CombinedOutput()
	s.t.Logf("%s took %v\n%s", code, time.Since(began).Round(time.Millisecond), out)
	require.Equal(s.t, status, cmd.ProcessState.ExitCode(), "%v", err)
	return string(out)
}

// saveRoles edits the configuration files as the script's output says. Only standalone servers need that.
func (s *site) saveRoles(out string) {
	s.t.Helper()
	if s.nodes != nil || s.sentinels != nil {
		return
	}
	for _, server := range s.servers {
		advice := `file of ` + regexp.QuoteMeta(server.Addr()) + ` must have(?:: (.*)| no replicaof line)\n`
		found := regexp.MustCompile(advice).FindStringSubmatch(out)
		require.NotNil(s.t, found, "the script has printed no role for %s", server.Addr())
		saveLine(s.t, s.admins[server], "replicaof", found[1])
	}
}

// saveLine puts line in a server's configuration file, in place of any that begin with prefix.
func saveLine(t *testing.T, admin *redis.Client, prefix, line string) {
	t.Helper()
	path, text := readConfig(t, admin)
	text = regexp.MustCompile(`(?m)^`+prefix+` .*\n`).ReplaceAllString(text, "")
	require.NoError(t, os.WriteFile(path, []byte(text+line+"\n"), 0o600))
}

func readConfig(t *testing.T, admin *redis.Client) (path, text string) {
	t.Helper()
	path = admin.InfoMap(t.Context(), "server").Item("Server", "config_file")
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return path, string(content)
}

// stallAt suspends a server just before the script sends the given command.
func (s *site) stallAt(command string, server *redistest.Server) {
	s.t.Helper()
	s.before(command, "kill -STOP "+s.info(server, "process_id"))
}

// before runs a line of shell just before the script sends the given command.
// In that line, $OPERATOR is the process that runs the page's command.
func (s *site) before(command, line string) {
	s.t.Helper()
	wrapper := filepath.Join(s.t.TempDir(), "cli")
	const text = `case "$*" in *%q*) %s ;; esac; exec redis-cli "$@"`
	require.NoError(s.t, os.WriteFile(wrapper, fmt.Appendf(nil, text, command, line), 0o600))
	s.env = append(s.env, "REDIS_CLI=sh "+wrapper)
}

func (s *site) do(server *redistest.Server, args ...any) {
	s.t.Helper()
	require.NoError(s.t, s.admins[server].Do(s.t.Context(), args...).Err(), "%v", args)
}

// info returns a field of INFO, or "" if the server does not report it.
func (s *site) info(server *redistest.Server, field string) string {
	_, rest, _ := strings.Cut(s.admins[server].Info(s.t.Context()).Val(), "\n"+field+":")
	value, _, _ := strings.Cut(rest, "\r")
	return value
}

// settings returns those that the script changes for a while.
func (s *site) settings() (all []string) {
	s.t.Helper()
	const period = "repl-ping-replica-period"
	for _, sentinel := range s.sentinels {
		state := redis.NewMapStringStringCmd(s.t.Context(), "SENTINEL", "MASTER", redistest.SentinelName)
		require.NoError(s.t, s.admins[sentinel].Process(s.t.Context(), state))
		all = append(all, state.Val()["down-after-milliseconds"], state.Val()["failover-timeout"])
	}
	return append(all, s.admins[s.servers[0]].ConfigGet(s.t.Context(), period).Val()[period])
}

func (s *site) await(check func(*assert.CollectT)) {
	s.t.Helper()
	require.EventuallyWithT(s.t, check, 30*time.Second, 100*time.Millisecond)
}

// awaitReplicas waits until two replicas acknowledge the writes of primary.
func (s *site) awaitReplicas(primary *redistest.Server) {
	s.t.Helper()
	s.await(func(c *assert.CollectT) {
		ctx, pipe := s.t.Context(), s.admins[primary].Pipeline()
		pipe.Set(ctx, prefix+"probe", "", 0)
		acknowledged := pipe.Do(ctx, "WAIT", 2, 500)
		_, err := pipe.Exec(ctx)
		require.NoError(c, err)
		require.EqualValues(c, 2, acknowledged.Val())
	})
}

// awaitNewPrimary waits until a replica has taken over both other servers.
func (s *site) awaitNewPrimary() (primary *redistest.Server) {
	s.t.Helper()
	s.await(func(c *assert.CollectT) {
		for _, replica := range s.servers[1:] {
			if s.info(s.servers[0], "master_port") == port(replica) {
				primary = replica
			}
		}
		require.NotNil(c, primary, "the old primary is not a replica")
	})
	s.awaitReplicas(primary)
	return primary
}

// awaitSentinelLinks waits until the first Sentinel is connected to all servers.
func (s *site) awaitSentinelLinks() {
	s.t.Helper()
	s.awaitLinks("MASTER", "REPLICAS")
}

// awaitLinks waits until the first Sentinel is connected to every instance that
// the given subcommands of SENTINEL list.
func (s *site) awaitLinks(subcommands ...string) {
	s.t.Helper()
	s.await(func(c *assert.CollectT) {
		for _, what := range subcommands {
			state, err := s.admins[s.sentinels[0]].Do(s.t.Context(), "SENTINEL", what, redistest.SentinelName).Result()
			require.NoError(c, err)
			require.NotContains(c, fmt.Sprint(state), "disconnected")
		}
	})
}
