//go:build linux

package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

const waitMessage = "keeping the lock until its background work ends"

// The work outlasts the grace time twice, and checks that the lock is still held.
func TestBackgroundWorkKeepsLock(t *testing.T) {
	for name, line := range map[string]string{
		"shell":           `lock run j -c './work &'`,
		"nohup":           `lock run j -c 'nohup ./work >/dev/null 2>&1 &'`,
		"other group":     `lock run j -c 'timeout 60 ./work &'`,
		"own session":     `lock run j setsid sh -c './work &'`,
		"beside a daemon": `lock run j -c 'setsid sleep 600 & ./work &'`,
		"work's session":  `lock run j -c '(setsid -w ./work; true) &'`,
		"inherited child": `exec > >(cat); exec lock run j -c './work &'`,
		"group fallback":  `lock-group run j -c './work &'`,
	} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			s.script("work", `sleep 5.5; lock show j >shown`)
			out := s.expect(line, 0)
			require.Contains(t, s.read("shown"), "held by")
			require.Equal(t, 1, strings.Count(out, waitMessage), out)
			require.Regexp(t, waitMessage+`: .+; .* pass -o`, out)
			require.Equal(t, name != "group fallback", strings.Contains(out, "work (PID "), out)
			s.expect(`lock run -n j true`, 0)
		})
	}
}

func TestShortBackgroundWorkIsSilent(t *testing.T) {
	s := newShortShell(t)
	require.Equal(t, "done\n", s.expect(`lock run --ttl 1m j -c '(sleep 0.2; echo done) &'`, 0))
}

func TestOtherLeftoversGetOnlyGraceTime(t *testing.T) {
	for name, c := range map[string]struct {
		before, args string
		status       int
	}{
		"daemon":           {args: `j -c 'setsid ./worker &'`},
		"daemon's zombie":  {args: `j -c '(true & exec setsid sleep 600) & setsid ./worker &'`},
		"inherited orphan": {before: `sh -c 'sleep 1; ./worker &' & `, args: `j -c 'until [ -s pid ]; do sleep 0.05; done'`},
		"failed command":   {args: `j -c './worker & exit 3'`, status: 3},
		"grace":            {args: `--grace 2s j -c './worker &'`},
		"single child":     {args: `--single-child j -c './worker &'`},
		"after a signal":   {args: `j -c 'trap "exit 0" HUP; (trap "" HUP; ./worker) & ./hangup'`},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			s.script("worker", idle)
			s.script("hangup", `until [ -s pid ]; do sleep 0.05; done; kill -HUP $RUN; sleep 60`)
			out := s.expect(c.before+`export RUN=$$; exec lock run `+c.args, c.status, "stopped the processes")
			require.Regexp(t, `left running: .*\w \(PID \d+\).*; .* pass -o`, out)
			require.NotContains(t, out, waitMessage)
			require.Empty(t, processState(s.pid("pid")))
		})
	}
}

func TestFirstProcessStopsHelperAfterGraceTime(t *testing.T) {
	for _, flags := range []string{"--mount-proc", ""} { // without its own /proc, the job is a process group
		t.Run(flags, func(t *testing.T) {
			s := newShell(t)
			if out, err := s.command(`unshare -pf --mount-proc true`).CombinedOutput(); err != nil {
				redistest.Missing(t, fmt.Sprintf("PID namespaces need root and unshare: %v: %s", err, out))
			}
			s.script("proxy", `sleep 1; echo >served; `+stubborn)
			out := s.expect(`unshare -pf `+flags+` lock run j -c './proxy &'`, 0, "stopped the processes")
			require.NotContains(t, out, waitMessage)
			require.NotContains(t, out, "pass -o", "the processes would die with the container")
			require.FileExists(t, s.path("served"))
			require.FileExists(t, s.path("cleaned"))
			s.expect(`lock run -n j true`, 0)
		})
	}
}

// The work outlasts the grace time twice, and then uses the daemon.
func TestDaemonIsStoppedAfterWork(t *testing.T) {
	for name, job := range map[string]string{
		"started by the command": `setsid -f ./agent; ./work &`,
		"started by the work":    `(setsid -f ./agent; ./work) &`,
	} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			s.script("agent", `trap 'echo >served' USR1; `+stubborn)
			s.script("work", `sleep 5.5; [ ! -e cleaned ] && kill -USR1 $(cat pid); until [ -e served ]; do sleep 0.05; done`)
			s.expect(`lock run j -c '`+job+`'`, 0, "after that: agent (PID ", "left running: agent (PID ")
			require.FileExists(t, s.path("served"))
			require.FileExists(t, s.path("cleaned"))
			require.Empty(t, processState(s.pid("pid")))
		})
	}
}

// Each step starts the next and exits, which a scan of the processes must not take for the end.
func TestChainOfStepsKeepsLockBesideDaemon(t *testing.T) {
	s := newShell(t)
	s.script("step", `if [ -e stop ]; then echo >finished; else ./step & fi`)
	p := s.start(`lock run --ttl 4s j -c 'setsid -f sleep 600; ./step &'`)
	s.await("output", waitMessage)
	time.Sleep(5 * time.Second) // the length of the work, which is checked every second
	s.write("stop", "")
	p.exits(0)
	require.FileExists(t, s.path("finished"))
}

// The work ends just after the grace time of 10 s. The agent must not get another 10 s.
func TestDaemonIsStoppedSoonAfterWork(t *testing.T) {
	s := newShell(t)
	s.script("agent", `sleep 19; touch late; sleep 60`)
	s.expect(`lock run --ttl 40s j -c 'setsid -f ./agent; sleep 11 &'`, 0, waitMessage)
	require.NoFileExists(t, s.path("late"))
}

func TestWaitForBackgroundWorkEnds(t *testing.T) {
	send := func(sig syscall.Signal) func(*session) {
		return func(p *session) { require.NoError(p.t, p.cmd.Process.Signal(sig)) }
	}
	for name, c := range map[string]struct {
		act    func(*session)
		status int
	}{
		"SIGTERM": {send(syscall.SIGTERM), 128 + int(syscall.SIGTERM)},
		"SIGTERM to all": {
			func(p *session) { require.NoError(p.t, syscall.Kill(-p.cmd.Process.Pid, syscall.SIGTERM)) },
			128 + int(syscall.SIGTERM),
		},
		"SIGHUP":  {send(syscall.SIGHUP), 128 + int(syscall.SIGHUP)},
		"SIGQUIT": {send(syscall.SIGQUIT), 128 + int(syscall.SIGQUIT)},
		"Ctrl-C":  {func(p *session) { p.press("\x03") }, exitStopped},
		"break":   {func(p *session) { require.NoError(p.t, p.locker().Break(p.t.Context(), "j", "")) }, exitLost},
	} {
		for _, tool := range []string{"lock", "lock-group"} {
			t.Run(name+"/"+tool, func(t *testing.T) {
				s := newShell(t)
				s.script("worker", `trap '' HUP; `+idle)
				p := s.start(`exec ` + tool + ` run --ttl 4s j -c './worker &'`)
				s.await("output", waitMessage)
				c.act(p)
				p.exits(c.status)
				require.Empty(t, processState(s.pid("pid")))
			})
		}
	}
}

func TestOtherSignalsDoNotEndWaitForBackgroundWork(t *testing.T) {
	s := newShortShell(t)
	s.script("worker", `trap 'echo >got' USR1; `+idle+`; sleep 1.5; echo >finished`)
	p := s.start(`exec lock run --ttl 4s j -c './worker &'`)
	s.await("output", waitMessage)
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGWINCH))
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGUSR1))
	s.await("got", "\n")
	require.NoError(t, os.Remove(s.path("pid")))
	p.exits(0)
	require.FileExists(t, s.path("finished"))
}
