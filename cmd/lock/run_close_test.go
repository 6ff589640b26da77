//go:build linux

package main

import (
	"fmt"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// service is a script that proves to be running, when requireServes asks it to.
const service = `exec >/dev/null 2>&1; trap '' HUP; trap 'echo >served' USR1; ` + idle

// requireServes requires that the service is running, and then ends it.
func (s *shell) requireServes() {
	s.t.Helper()
	require.NoError(s.t, syscall.Kill(s.pid("pid"), syscall.SIGUSR1))
	s.await("served", "\n")
	require.NoError(s.t, os.Remove(s.path("pid")))
}

// The grace time is longer than the test's patience. expect also waits for every process that has its pipe.
func TestCloseLeavesProcessesRunning(t *testing.T) {
	for name, c := range map[string]struct {
		job    string
		status int
	}{
		"background work": {job: `./service &`},
		"daemon":          {job: `setsid -f ./service`},
		"failed command":  {job: `./service & exit 3`, status: 3},
		"killed command":  {job: `./service & kill $$`, status: 128 + int(syscall.SIGTERM)},
	} {
		for _, tool := range []string{"flock -o", "lock run --ttl 1h -o", "lock-group run --ttl 1h --close"} {
			t.Run(name+"/"+tool, func(t *testing.T) {
				redistest.Program(t, "flock", "util-linux")
				s := newShortShell(t)
				s.script("service", service)
				s.script("job", c.job)
				require.Empty(t, s.expect(`exec `+tool+` j ./job`, c.status))
				s.expect(tool+` -n j true`, 0)
				s.requireServes()
			})
		}
	}
}

func TestCloseLeavesNoGuard(t *testing.T) {
	s := newShortShell(t)
	s.script("service", service)
	s.expect(`lock run -o j -c 'echo $PPID >guard; ./service &'`, 0)
	require.NoDirExists(t, fmt.Sprint("/proc/", s.pid("guard")), "not even a zombie")
	s.requireServes()
}

func TestCloseStillStopsJob(t *testing.T) {
	send := func(sig syscall.Signal) func(*session) {
		return func(p *session) { require.NoError(p.t, p.cmd.Process.Signal(sig)) }
	}
	for name, c := range map[string]struct {
		flags  string
		act    func(*session)
		status int
	}{
		"SIGTERM":  {act: send(syscall.SIGTERM)},
		"SIGQUIT":  {act: func(p *session) { p.press("\x1c") }},
		"SIGHUP":   {act: send(syscall.SIGHUP), status: 128 + int(syscall.SIGHUP)},
		"SIGKILL":  {act: send(syscall.SIGKILL), status: 128 + int(syscall.SIGKILL)},
		"Ctrl-C":   {act: func(p *session) { p.press("\x03") }, status: exitStopped},
		"max-hold": {flags: "--max-hold 3s", act: func(*session) {}, status: exitLost},
		"SIGKILL to the guard": {
			act:    func(p *session) { require.NoError(p.t, syscall.Kill(p.pid("guard"), syscall.SIGKILL)) },
			status: 128 + int(syscall.SIGKILL),
		},
		"break": {
			act: func(p *session) { require.NoError(p.t, p.locker().Break(p.t.Context(), "j", "")) }, status: exitLost,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			s.script("step", stubborn)
			s.script("job", `echo $PPID >guard; trap "exit 0" TERM QUIT; ./step & wait`)
			p := s.start(`exec lock run -o --grace 1s ` + c.flags + ` j ./job`)
			step := s.pid("pid")
			c.act(p)
			p.exits(c.status)
			if name == "SIGKILL" { // the guard needs a moment
				s.awaitDeath(step)
			}
			require.Empty(t, processState(step))
			require.NotContains(t, s.read("output"), "pass -o")
		})
	}
}

func TestCloseAppliesAfterReload(t *testing.T) {
	s := newShortShell(t)
	s.script("service", service)
	p := s.start(`exec lock run -o j -c 'trap "exit 0" HUP; ./service & wait'`)
	s.pid("pid")
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGHUP))
	p.exits(0)
	s.requireServes()
}
