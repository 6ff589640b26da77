//go:build linux

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/serverinfo"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// reports checks that show, ls and doctor print parts, and that they write nothing.
func (s *shell) reports(parts ...string) {
	s.t.Helper()
	admin := s.server.Client(s.t)
	writes := func() string {
		return serverinfo.Parse(admin.Info(s.t.Context(), "persistence").Val())["rdb_changes_since_last_save"]
	}
	before := writes()
	require.NotContains(s.t, s.expect(`lock show j`, 0, parts...), "check the URL")
	require.NotContains(s.t, s.expect(`lock ls`, 0, parts...), "check the URL")
	s.expect(`lock doctor`, 0, parts...)
	require.Equal(s.t, before, writes())
}

func TestCommandsReportGracePeriod(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	require.NotContains(t, s.expect(`lock show j`, 0, "check the URL"), "grace period")
	entry := s.expect(`lock show --json j`, 0)

	out := s.expect(`lock run -n --grace-period 1h j true`, exitGracePeriod)
	require.Equal(t, 1, strings.Count(out, "\n"), "the library's warning would repeat the error")
	s.reports("last grace period began ", "s ago", "may still be delaying calls")
	require.Equal(t, entry, s.expect(`lock show --json j`, 0))

	s.server.StartReplica(t) // the first replica changes the replication ID
	s.reports("grace period has yet to begin", "The next call")
}

func TestCommandsReportMissingMajority(t *testing.T) {
	const run = `lock run -n --grace-period 1h --majority 3 j true`
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.expect(run, exitUnreachable)
	s.reports("recorded a majority on this primary, with 1 server up", "if the service uses WithMajority")

	replica := s.server.StartReplica(t)
	s.expect(run, exitGracePeriod)
	s.reports("last grace period began")
	require.NotContains(t, s.expect(`lock show j`, 0), "WithMajority")

	replica.Pause()
	defer replica.Resume()
	s.expect(`until lock show j | grep -q missing; do sleep 0.2; done`, 0)
	s.reports("majority is missing for WithMajority(3), with 1 server up")
	for _, command := range []string{"ls", "show j"} { // a failing attempt looks like this holder
		s.expect(`lock run j lock `+command, 0, "held", "majority is missing")
	}
}

func TestCommandsWorkWithoutPeriodPermissions(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.expect(`lock run --prefix= -n --grace-period 1h j true`, exitGracePeriod)
	for name, c := range map[string]struct {
		rules   []string
		reports bool
	}{
		"keys":     {[]string{"~*lock:*"}, false},
		"info":     {[]string{"~*", "-info"}, false},
		"time":     {[]string{"~*", "-time"}, false},
		"majority": {[]string{"~*lock:*", "~queue:epoch"}, true},
	} {
		testenv.User(t, s.server, name, append([]string{"+@all", "&*"}, c.rules...)...)
		for _, command := range []string{"show j", "doctor"} {
			out := s.expect(`lock `+command+` --prefix= -u `+name+`:secret@$ADDR`, 0)
			require.Equal(t, c.reports, strings.Contains(out, "last grace period began"), "%s: %s", name, out)
			require.NotContains(t, out, "recorded a majority")
		}
	}
}

func TestShowReportsNoOutageBeneathGrantedLock(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	check := func(flags string) {
		out := s.expect(`lock run --grace-period 3 `+flags+` j lock show j 2>/dev/null`, 0, "It was acquired")
		require.NotRegexp(t, `(?i)period|majority|replica`, out)
		require.NotRegexp(t, `warn .*(period|majority)`, s.expect(`lock doctor`, 0))
	}
	check("")

	s.server.StartReplica(t)
	second := s.server.StartReplica(t)
	awaitReplicasUp(t, s.server, 2)
	s.expect(`lock run -n --grace-period 1h --majority 5 j true`, exitGracePeriod)
	second.Kill()
	check("--majority 3")
	s.reports("enough for WithMajority(3)", "If a process uses WithMajority(5)")
}

func TestReplicaThatHasJustReconnectedIsUp(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.server.StartReplica(t)
	s.expect(`lock run -n --grace-period 1h --majority 3 j true`, exitGracePeriod)
	admin := s.server.Client(t)
	for _, command := range []string{"show j", "doctor", "show j", "doctor"} {
		require.NoError(t, admin.ClientKillByFilter(t.Context(), "type", "replica").Err())
		require.Eventually(t, func() bool {
			return strings.Contains(admin.Info(t.Context(), "replication").Val(), "state=online")
		}, patience, time.Millisecond)
		require.NotRegexp(t, `majority is missing|\(0 up\)`, s.expect(`lock `+command, 0))
	}
}
