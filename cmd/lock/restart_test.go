//go:build linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

const (
	pauseCause = "Redis has just started and may have lost locks"
	pauseCure  = "in production, a restart causes no pause if it loads an append-only file"
)

// newSnapshotShell returns a shell on its own server, which loads a snapshot when it restarts.
func newSnapshotShell(t *testing.T, kind redistest.Kind) *shell {
	s := newUnconnectedShell(t)
	s.use(redistest.Start(t, kind))
	saveSnapshot(t, s.server)
	return s
}

func saveSnapshot(t *testing.T, server *redistest.Server) {
	admin := server.Client(t)
	require.NoError(t, admin.Set(t.Context(), "data", "x", 0).Err())
	require.NoError(t, admin.Save(t.Context()).Err())
}

func requireOneExplanation(t *testing.T, output string) {
	t.Helper()
	require.Equal(t, 1, strings.Count(output, pauseCause), output)
	require.Regexp(t, `\ds left: `+pauseCause+"; "+pauseCure, output)
}

// The holder stops only at its next renewal, which is seconds after the rival has begun.
func TestRunHasOneHolderThroughCrash(t *testing.T) {
	for _, kind := range []redistest.Kind{redistest.Redis7, redistest.Redis88, redistest.Valkey9} {
		t.Run(string(kind), func(t *testing.T) {
			s := newSnapshotShell(t, kind)
			s.script("first", `trap 'echo stopped >>runs; exit' TERM; echo first >>runs; while :; do sleep 0.1; done`)
			holder := s.start(`lock run j ./first`)
			s.await("runs", "first")
			s.server.Restart(t)
			requireOneExplanation(t, s.expect(`lock run j -c 'echo second >>runs'`, 0, "waiting: "))
			holder.exits(exitLost)
			require.Equal(t, "first\nstopped\nsecond\n", s.read("runs"))
		})
	}
}

func TestRunThatGivesUpExplainsPauseOnce(t *testing.T) {
	s := newSnapshotShell(t, redistest.Redis7)
	s.server.Restart(t)
	for _, flags := range []string{
		"-n", "-n -E 0", "-n --verbose", "-n --min-hold 1", "--wait 0.5", "--wait 0.5 --verbose",
		"-n --permits 2", "-n -s", "-n -x", "-n --fence",
	} {
		requireOneExplanation(t, s.expect(`lock run --ttl 1m `+flags+` j touch ran`, exitGracePeriod,
			"in a test, turn the pause off with --grace-period 0"))
	}
	require.NoFileExists(t, s.path("ran"))
}

func TestZeroGracePeriodTurnsPauseOff(t *testing.T) {
	s := newSnapshotShell(t, redistest.Redis7)
	s.server.Restart(t)
	require.Equal(t, "ran\n", s.expect(`lock run -n --ttl 1m --grace-period 0 j echo ran`, 0))
	s.expect(`lock run -n --ttl 1m j true`, exitGracePeriod)
}

// Redis comes back empty, so only the run's age shows the restart.
func TestRunThatAwaitedRedisPauses(t *testing.T) {
	s := newUnconnectedShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.server.Kill()
	p := s.start(`lock run --ttl 5s j echo ran`)
	s.await("output", "retrying")
	time.Sleep(1500 * time.Millisecond) // the length of the outage; uptime counts in whole seconds
	s.server.Restart(t)
	p.exits(0)
	s.await("output", "ran")
	requireOneExplanation(t, s.read("output"))
}

// The crontab's TTL causes the longest pause.
func TestCrontabRunsOnceThroughPauseAfterRestart(t *testing.T) {
	s := newSnapshotShell(t, redistest.Redis7)
	began := time.Now()
	s.server.Restart(t)
	s.requireOneRun(s.addr, func() {})
	require.Greater(t, time.Since(began), 30*time.Second)
}

func TestOtherSubcommandsWorkInPause(t *testing.T) {
	s := newSnapshotShell(t, redistest.Redis7)
	testenv.Must(s.locker().Claim(t.Context(), "kept", "", time.Hour))
	saveSnapshot(t, s.server)
	s.server.Restart(t)
	s.expect(`lock ls`, 0, "kept")
	s.expect(`lock show kept`, 0, "api 7")
	s.expect(`lock break -y --now kept`, 0)
	s.expect(`lock show kept`, 0, "is free")
	requireOneExplanation(t, s.expect(`lock doctor --probe --ttl 1m`, 0, "warn  the test lock met a pause"))
	requireOneExplanation(t, s.expect(`lock doctor --ttl 1m`, 0, "warn  this server grants no lock", "WithGracePeriod(0)"))
}

// The address exists only in the test's network namespace, in which redistest cannot start Redis 6.2.
func TestRunPausesOnNewServerUnlessAddressIsLoopback(t *testing.T) {
	redistest.Isolate(t, func() {
		const remote = "192.0.2.1"
		require.NoError(t, exec.CommandContext(t.Context(), "ip", "addr", "add", remote, "dev", "lo").Run())
		s := newUnconnectedShell(t)
		for _, kind := range []redistest.Kind{redistest.Redis7, redistest.Redis88, redistest.Valkey9} {
			s.use(redistest.Start(t, kind, "--bind", "127.0.0.1", remote, "--protected-mode", "no"))
			s.expect(`lock run -n --ttl 1m j true`, 0)
			s.expect(`lock doctor`, 0, "On a loopback address or a Unix socket")

			s.connect(strings.Replace(s.server.Addr(), "127.0.0.1", remote, 1))
			requireOneExplanation(t, s.expect(`lock run -n --ttl 1m j true`, exitGracePeriod))
			requireOneExplanation(t, s.expect(`lock doctor --ttl 1m`, 0, "warn  this server grants no lock"))
			s.expect(`lock run -n --grace-period 0 j true`, 0)
			s.expect(`lock run --ttl 1 j true`, 0)
		}
	})
}

func TestRunWithoutInfoWarnsOnce(t *testing.T) {
	s := newUnconnectedShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	testenv.User(t, s.server, "u", "+@all", "~*", "&*", "-@dangerous")
	s.script("worker", idle)
	p := s.start(`lock -u u:secret@$ADDR run j ./worker`)
	s.await("output", "or set --grace-period 0")
	s.pid("pid")
	require.NoError(t, os.Remove(s.path("pid")))
	p.exits(0)
	require.Equal(t, 1, strings.Count(s.read("output"), "\n"))
	require.Empty(t, s.expect(`lock -u u:secret@$ADDR run --grace-period 0 j true`, 0))
}

func TestDoctorReportsWhetherRestartIsCovered(t *testing.T) {
	const (
		byFile    = "ok    a restart is covered by the append-only file\n"
		byPause   = "ok    a restart is covered by the pause\n"
		uncovered = "warn  a restart is not covered, because scripts cannot read INFO"
	)
	s := newUnconnectedShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	testenv.User(t, s.server, "u", "+@all", "~*", "&*", "-@dangerous")
	durable := redistest.Start(t, redistest.Redis7, "--appendonly", "yes").Addr()
	infoless := redistest.Start(t, redistest.Redis7, "--rename-command", "INFO", "").Addr()
	for flags, want := range map[string][]string{
		"":                  {byPause, "avoid the pause", "default may detect a restart"},
		"-u " + durable:     {byFile},
		"-u " + infoless:    {uncovered},
		"-u u:secret@$ADDR": {uncovered, "+info"},
		"--as u":            {uncovered, "u may not detect a restart", "ACL SETUSER u +info\n"},

		"-u " + redistest.Shared(t, redistest.Redis6).Addr():  {"warn  a restart is covered", "is not detected"},
		"-u " + redistest.Shared(t, redistest.Valkey9).Addr(): {byPause},
	} {
		assert.Equal(t, 1, strings.Count(s.expect("lock doctor "+flags, 0, want...), "  a restart is "), flags)
	}
	redlock := s.expect(fmt.Sprintf("lock doctor -u $ADDR -u %s -u %s", durable, infoless), 0)
	require.Regexp(t, "(?s)node 0:.*"+byPause+".*node 1:.*"+byFile+".*node 2:.*"+uncovered, redlock)
}

func TestRunOnRedlockPauses(t *testing.T) {
	s := newUnconnectedShell(t)
	line := "lock"
	for range 3 {
		node := redistest.Start(t, redistest.Redis7)
		saveSnapshot(t, node)
		node.Restart(t)
		line += " -u " + node.Addr()
	}
	out := s.expect(line+` run -n --ttl 1m j true`, exitGracePeriod, pauseCause, pauseCure)
	require.Equal(t, 1, strings.Count(out, "\n"))
	s.expect(line+` run -n --ttl 1m --grace-period 0 j true`, 0)
}
