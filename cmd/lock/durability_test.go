//go:build linux

package main

import (
	"encoding/json"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestRunGracePeriodIsNotConflict(t *testing.T) {
	s := newShell(t)
	for _, flags := range []string{"-n", "-n -E 0", "--wait 1 -E 3"} {
		out := s.expect(`lock run --grace-period 1h `+flags+` j touch ran`, 76, "grace period", "left")
		require.NotContains(t, out, "held")
		require.NoFileExists(t, s.path("ran"))
	}
}

func TestRunSurvivesFlush(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.script("worker", idle)
	p := s.start(`lock run --ttl 1h --grace-period 3s j ./worker`)
	s.await("output", "waiting: grace period")
	s.pid("pid")
	require.NoError(t, s.server.Client(t).FlushAll(t.Context()).Err())
	s.expect(`while lock run -n --grace-period 3s j true; s=$?; [ $s = 76 ]; do sleep 0.5; done; exit $s`,
		exitHeld)
	require.NoError(t, os.Remove(s.path("pid")))
	p.exits(0)
}

func TestRunAndDoctorWithReplica(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7, "--repl-diskless-sync-delay", "0"))
	s.expect(`lock run -n -E 0 --replicas 1 j true`, exitUnreachable, "enough replicas")
	host, port, err := net.SplitHostPort(s.server.Addr())
	require.NoError(t, err)
	redistest.Start(t, redistest.Redis7, "--replicaof", host, port)
	s.expect(`lock run --replicas 1 j echo ran`, 0, "ran\n")
	s.expect(`lock doctor`, 0, "the grace period alone stays available", "while either server is down", "--replicas 1.")
}

func TestRunMajority(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.expect(`lock run --majority 0 j true`, 0)
	s.expect(`lock run -n -E 0 --grace-period 3 --majority 3 j true`, exitUnreachable, "enough replicas")
	s.server.StartReplica(t) // the third server stays down
	s.expect(`lock run -n -E 0 --grace-period 3 --majority 3 j true`, exitGracePeriod)
	for _, kind := range []string{"--permits 2", "--shared", "--exclusive", ""} {
		s.expect(`lock run -n --grace-period 1h --majority 3 `+kind+` j true`, exitGracePeriod)
		s.expect(`lock run --grace-period 3 --majority 3 `+kind+` j echo ran`, 0, "ran\n")
	}
	s.expect(`lock run -n --grace-period 3 --majority 3 --replicas 2 j true`, exitUnreachable, "enough replicas")
}

func TestDoctorMajority(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	for i := range 2 {
		require.NotContains(t, s.expect(`lock doctor`, 0), "WithMajority")
		s.server.StartReplica(t)
		awaitReplicasUp(t, s.server, i+1)
	}
	s.expect(`lock doctor --ttl 30`, 0,
		"--grace-period 30s --majority 3.", "even one that is down", "Prefer WithMajority", "--replicas 2.")
	for _, command := range []string{"info", "time", "wait"} {
		testenv.User(t, s.server, command, "+@all", "~*", "&*", "-"+command)
		require.NotContains(t, s.expect(`lock doctor -u `+command+`:secret@$ADDR`, 0), "supports WithMajority")
	}
}

func TestDoctorWarnsOfForeignFollower(t *testing.T) {
	const warning = "warn  a client at 127.0.0.1 follows the primary"
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.server.StartReplica(t)
	require.NotContains(t, s.expect(`lock doctor`, 0), warning)

	tool, err := net.Dial("tcp", s.server.Addr())
	require.NoError(t, err)
	defer tool.Close()
	_, err = tool.Write([]byte("PSYNC ? -1\r\n"))
	require.NoError(t, err)
	admin := s.server.Client(t)
	require.Eventually(t, func() bool {
		return strings.Contains(admin.Info(t.Context(), "replication").Val(), "port=0,state=online")
	}, patience, 10*time.Millisecond)
	s.expect(`lock doctor`, 0, warning, "two holders")
}

// The strict options cost availability, so the manual leaves them to the user.
func TestDoctorLeavesChoice(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	for _, command := range []string{"info", "time", "wait"} {
		testenv.User(t, s.server, command, "+@all", "~*", "&*", "-"+command)
	}
	for replicas := range 3 {
		if replicas > 0 {
			s.server.StartReplica(t)
		}
		for _, user := range []string{"", "info:secret@", "time:secret@", "wait:secret@"} {
			out := s.expect(`lock doctor -u `+user+`$ADDR`, 0, "only wastes work")
			assert.NotContains(t, out, "You need")
		}
	}
}

func TestDoctorAdvisesNoClockFencingWithoutTime(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.server.StartReplica(t)
	testenv.User(t, s.server, "u", "+@all", "~*", "&*", "-time", "-wait")
	for line := range strings.Lines(s.expect(`lock doctor --json -u u:secret@$ADDR`, 0, "is unavailable")) {
		var f finding
		require.NoError(t, json.Unmarshal([]byte(line), &f))
		assert.NotContains(t, f.Do, "WithClockFencing")
	}
}

func TestDoctorChecksMajorityKey(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	testenv.User(t, s.server, "service", "+@all", "~lock:*", "~queue:epoch")
	s.expect(`lock doctor --prefix= --as service`, 0,
		"may detect data loss", "may not wait for a majority", "~queue:epoch:* +get +set +del")
}

func TestRunAndDoctorWithRefusedCommand(t *testing.T) {
	for command, c := range map[string]struct{ flag, refused, allowed string }{
		"info": {"--grace-period 1h", "WithGracePeriod", "WithReplicas"},
		"time": {"--grace-period 1h", "WithGracePeriod", "WithReplicas"},
		"wait": {"--replicas 1", "WithReplicas", "WithGracePeriod"},
	} {
		t.Run(command, func(t *testing.T) {
			s := newShell(t)
			s.use(redistest.Start(t, redistest.Redis7))
			require.NoError(t, s.server.Client(t).ACLSetUser(t.Context(), "default", "-"+command).Err())
			s.expect(`lock doctor`, 0, c.refused+" is unavailable", "the server supports "+c.allowed, "+"+command)
			s.expect(`lock run `+c.flag+` j true`, exitUnreachable, c.refused, strings.ToUpper(command))
		})
	}
}

func TestRunAndDoctorWithRedlock(t *testing.T) {
	s := newShell(t)
	line := "lock -u $ADDR"
	for range 2 {
		line += " -u " + redistest.Start(t, redistest.Redis7).Addr()
	}
	s.expect(line+` run --grace-period 1 j true`, exitUsage, "Redlock")
	s.expect(line+` run --majority 3 j true`, exitUsage, "Redlock does not support --majority")
	s.expect(line+` run --replicas 1 j true`, exitUsage, "Redlock")
	require.NotContains(t, s.expect(line+` doctor`, 0, "do not apply"), "the server supports")
}

func TestDoctorBeginsNoEpoch(t *testing.T) {
	s := newShell(t)
	s.expect(`lock doctor --ttl 30`, 0, "--grace-period 30s", "the server supports WithReplicas\n      Do not use")
	require.Empty(t, testenv.Must(s.server.Client(t).Keys(t.Context(), s.prefix+"*").Result()))
}
