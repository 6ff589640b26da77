//go:build linux

package main

import (
	"net"
	"os"
	"strings"
	"testing"
	"time"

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

func TestResolveRunFlagsCapsTTL(t *testing.T) {
	for period, ttl := range map[string]time.Duration{
		"0": 10 * time.Second, "1m": 10 * time.Second, "2s": 2 * time.Second, "2.0005s": 2 * time.Second,
	} {
		_, o, err := parseArgs([]string{"run", "--grace-period", period, "j", "true"})
		require.NoError(t, err)
		require.NoError(t, o.resolveRunFlags())
		require.Equal(t, ttl, o.ttl, period)
		require.Equal(t, ttl/4, o.grace, period)
	}
}

func TestRunAndDoctorWithReplica(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7, "--repl-diskless-sync-delay", "0"))
	s.expect(`lock run -n -E 0 --replicas 1 j true`, exitUnreachable, "enough replicas")
	host, port, err := net.SplitHostPort(s.server.Addr())
	require.NoError(t, err)
	redistest.Start(t, redistest.Redis7, "--replicaof", host, port)
	s.expect(`lock run --replicas 1 j echo ran`, 0, "ran\n")
	s.expect(`lock doctor`, 0, "the server supports WithReplicas\n      You need", "--replicas 1.")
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
	s.expect(line+` run --replicas 1 j true`, exitUsage, "Redlock")
	require.NotContains(t, s.expect(line+` doctor`, 0, "do not apply"), "the server supports")
}

func TestDoctorBeginsNoEpoch(t *testing.T) {
	s := newShell(t)
	s.expect(`lock doctor --ttl 30`, 0, "--grace-period 30s", "the server supports WithReplicas\n      Do not use")
	require.Empty(t, testenv.Must(s.server.Client(t).Keys(t.Context(), s.prefix+"*").Result()))
}
