//go:build linux

package main

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// advisedNumber matches a number in the advice of doctor.
const advisedNumber = `--(majority|replicas) \d|known now|With two servers`

func TestServersAreCountedOnlyIfAllLinksAreUpAndDistinct(t *testing.T) {
	for second, want := range map[string]struct {
		servers int
		seen    string
	}{
		"ip=a,port=2,state=online,offset=2,lag=2":                       {3, "2 replicas (2 up)"},
		"ip=a,port=2,state=online,offset=2,lag=3":                       {0, "2 replicas (1 up)"},
		"ip=a,port=2,state=online,offset=0,lag=0":                       {0, "2 replicas (1 up)"},
		"ip=a,port=2,state=wait_bgsave,offset=0,lag=0":                  {0, "2 replicas (1 up)"},
		"ip=a,port=1,state=online,offset=2,lag=0":                       {0, "(2 up), some at the same address"},
		"ip=a,port=1,state=wait_bgsave,offset=0,lag=0,type=rdb-channel": {0, "(1 up), some at the same address"},
		"ip=a,port=0,state=wait_bgsave,offset=0,lag=0":                  {2, "1 replica (1 up)"},
		"ip=b,port=0,state=online,offset=2,lag=0":                       {2, "1 replica (1 up)"},
		"": {0, "counts 1 more"},
	} {
		info := parseInfo("connected_slaves:2\r\nslave0:ip=a,port=1,state=online,offset=1,lag=0\r\nslave1:" + second)
		servers, seen := countServers(readLinks(info), knownReplicas{})
		require.Equal(t, want.servers, servers, second)
		require.Contains(t, seen.What, want.seen)
	}
}

func TestReplicaOfUnwrittenPrimaryIsUp(t *testing.T) {
	info := parseInfo("master_repl_offset:0\nconnected_slaves:1\nslave0:ip=a,port=1,state=online,offset=0,lag=0")
	require.Equal(t, 1, readLinks(info).up)
}

func TestServersAreCountedOnlyIfSourcesAgree(t *testing.T) {
	for known, want := range map[knownReplicas]int{
		{listed: 2}: 3, {listed: 1}: 0, {listed: 3}: 0, {listed: 2, down: 1}: 0, {err: errors.New("NOPERM")}: 0,
	} {
		known.source = "Sentinel"
		servers, _ := countServers(replicaLinks{listed: 2, up: 2, addresses: 2}, known)
		require.Equal(t, want, servers, "%+v", known)
	}
}

// awaitReplicasUp waits until a primary has exactly n replicas, which have acknowledged a write.
func awaitReplicasUp(t *testing.T, primary *redistest.Server, n int) {
	t.Helper()
	admin := primary.Client(t)
	require.Eventually(t, func() bool {
		admin.Set(t.Context(), "written", 1, 0)
		links := readLinks(parseInfo(admin.Info(t.Context(), "replication").Val()))
		return links.up == n && links.listed == n
	}, patience, 10*time.Millisecond)
}

func awaitKnown(t *testing.T, e endpoint, primary *redistest.Server, listed, down int) {
	t.Helper()
	awaitReplicasUp(t, primary, listed-down)
	admin := primary.Client(t)
	require.Eventually(t, func() bool {
		known := e.knownReplicas(t.Context(), admin)
		return known.listed == listed && known.down == down
	}, patience, 50*time.Millisecond)
}

func TestDoctorAdvisesNoNumberUntilSentinelForgetsMovedReplica(t *testing.T) {
	s, sentinel := newUnconnectedShell(t), redistest.StartSentinels(t, 1)
	primary := sentinel.Primary(t)
	replica := primary.StartReplica(t)
	line := `lock doctor -u 'redis://` + sentinel.Addrs()[0] + `?master_name=` + redistest.SentinelName + `'`
	e := endpoint{sentinel: &redis.FailoverOptions{SentinelAddrs: sentinel.Addrs(), MasterName: redistest.SentinelName}}
	awaitKnown(t, e, primary, 2, 0)
	primary.StartReplica(t)
	replica.Kill()
	awaitKnown(t, e, primary, 3, 1)
	out := s.expect(line, 0, "warn  the primary lists 2 replicas (2 up); Sentinel lists 3 (2 up)", "forget")
	require.NotRegexp(t, advisedNumber, out)

	require.NoError(t, sentinel.Sentinel.Client(t).Do(t.Context(), "sentinel", "reset", redistest.SentinelName).Err())
	awaitKnown(t, e, primary, 2, 0)
	s.expect(line, 0, "--majority 3.", "--replicas 2.")
}

func TestDoctorAdvisesNoNumberForReplicasAtOneAddress(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	host, port, err := net.SplitHostPort(s.server.Addr())
	require.NoError(t, err)
	for range 2 {
		redistest.Start(t, redistest.Redis7, "--replicaof", host, port, "--replica-announce-port", port)
	}
	awaitReplicasUp(t, s.server, 2)
	require.NotRegexp(t, advisedNumber, s.expect(`lock doctor`, 0, "at the same address", "Count the primary"))
}

func TestDoctorReportsReplicasThatClusterKnows(t *testing.T) {
	s, cluster := newUnconnectedShell(t), redistest.StartCluster(t, redistest.Redis7, 1)
	primary := cluster.Servers[0]
	replicas := []*redistest.Server{cluster.StartReplica(t, primary), cluster.StartReplica(t, primary)}
	e := endpoint{cluster: new(redis.ClusterOptions)}
	awaitKnown(t, e, primary, 2, 0)
	line := `lock --cluster --prefix '{app}:' -u ` + primary.Addr()
	s.expect(line+` doctor`, 0, "--majority 3.")
	s.expect(line+` run -n --grace-period 1h --majority 3 j true`, exitGracePeriod)
	for _, replica := range replicas {
		replica.Kill()
	}
	awaitReplicasUp(t, primary, 0)
	out := s.expect(line+` doctor`, 0, "lists no replica; the cluster lists 2", "warn  the majority is missing")
	require.NotRegexp(t, advisedNumber, out)
	s.expect(line+` show j`, 0, "The majority is missing")
}
