//go:build linux

package main

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/serverinfo"
	"github.com/lock/lock/internal/redistest"
)

// advisedNumber matches a number in the advice of doctor.
const advisedNumber = `--(majority|replicas) \d|known now|With two servers`

// awaitReplicasUp waits until a primary has exactly n replicas, which have acknowledged a write.
func awaitReplicasUp(t *testing.T, primary *redistest.Server, n int) {
	t.Helper()
	admin := primary.Client(t)
	require.Eventually(t, func() bool {
		admin.Set(t.Context(), "written", 1, 0)
		links := serverinfo.ReadLinks(serverinfo.Parse(admin.Info(t.Context(), "replication").Val()))
		return links.Up == n && links.Listed == n
	}, patience, 10*time.Millisecond)
}

// awaitKnown waits until the primary, and Sentinel or the cluster, agree on the replicas that are up.
func (s *shell) awaitKnown(doctor string, primary *redistest.Server, listed, down int) {
	s.t.Helper()
	awaitReplicasUp(s.t, primary, listed-down)
	want := fmt.Sprintf("; .* lists %d (%d up)", listed, listed-down)
	s.expect(`until `+doctor+` | grep -q '`+want+`'; do sleep 0.1; done`, 0)
}

func TestDoctorAdvisesNoNumberUntilSentinelForgetsMovedReplica(t *testing.T) {
	s, sentinel := newUnconnectedShell(t), redistest.StartSentinels(t, 1)
	primary := sentinel.Primary(t)
	replica := primary.StartReplica(t)
	line := `lock doctor -u 'redis://` + sentinel.Addrs()[0] + `?master_name=` + redistest.SentinelName + `'`
	s.awaitKnown(line, primary, 2, 0)
	primary.StartReplica(t)
	replica.Kill()
	s.awaitKnown(line, primary, 3, 1)
	out := s.expect(line, 0, "warn  the primary lists 2 replicas (2 up); Sentinel lists 3 (2 up)", "forget")
	require.NotRegexp(t, advisedNumber, out)

	require.NoError(t, sentinel.Sentinel.Client(t).Do(t.Context(), "sentinel", "reset", redistest.SentinelName).Err())
	s.awaitKnown(line, primary, 2, 0)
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
	line := `lock --cluster --prefix '{app}:' -u ` + primary.Addr()
	s.awaitKnown(line+` doctor`, primary, 2, 0)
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
