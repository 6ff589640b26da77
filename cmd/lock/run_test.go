//go:build linux

package main

import (
	"flag"
	"fmt"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/testenv"
)

var cuts = flag.Int("cuts", 1, "how often a holder is cut off from Redis")

// idle ends a worker script. It runs until the file "pid" is removed, at the
// latest with the test's directory.
const idle = `echo $$ >pid; while [ -e pid ]; do sleep 0.05; done`

// stubborn needs time to handle SIGTERM, and then keeps running.
const stubborn = `exec 2>/dev/null; trap '' HUP; trap 'trap "" TERM; sleep 0.3; echo >cleaned' TERM; ` + idle

func (s *shell) script(name, text string) { s.write(name, "#!/bin/sh\n"+text+"\n") }

func TestRunPassesThrough(t *testing.T) {
	s := newShortShell(t)
	out := s.expect(`printf in | lock run --fence 'a name' -c 'cat; echo ":$LOCK_NAME:$LOCK_FENCE"; exit 7'`, 7)
	require.Regexp(t, `^in:a name:\d+\n$`, out)
	require.Equal(t, "oops\n", s.expect(`lock run j -c 'echo oops >&2' >/dev/null`, 0))
	s.expect(`lock run j -c 'kill -9 $$'`, 128+9)
	s.expect(`lock run j no-such-command`, 127, "no-such-command")
	s.expect(`touch plain; lock run j ./plain`, 126)
	s.write("crlf", "#!/bin/sh\r\n")
	s.expect(`lock run j ./crlf`, 127, "its interpreter")
	s.expect(`lock run j ./missing`, 127, "no such file")
}

func TestRunConflict(t *testing.T) {
	s := newShell(t)
	s.hold(s.locker(), "j")
	s.expect(`lock run j -n -- true`, exitHeld, "api 7")
	s.expect(`lock run --wait 2 -E 3 j true`, 3)
	require.Empty(t, s.expect(`lock run -n -E 0 j echo ran`, 0))
	s.expect(`lock run k lock run k true`, exitHeld, "would deadlock", "unset LOCK_HELD")
	s.expect(`LOCK_HELD=$'\n'${LOCK_PREFIX}k lock run k true`, 0)
	s.expect(`lock run --min-hold 1h m true && lock show m && lock run -n m true`, exitHeld, "m is kept")
	s.expect(`r="lock run --permits 2 j"; $r $r sh -c "echo two; $r true"`, exitHeld, "two\n")
}

func TestRunWithWaitOfZeroGivesUp(t *testing.T) {
	s := newShortShell(t)
	s.hold(s.locker(), "j")
	s.expect(`lock run --wait 0 j true`, exitHeld, "api 7")
	s.expect(`lock run --wait 0s -E 3 j true`, 3)
	require.Equal(t, "ran\n", s.expect(`lock run --wait 0 free echo ran`, 0))
}

func TestRunInterruptedWhileWaiting(t *testing.T) {
	s := newShortShell(t)
	l := s.locker()
	s.hold(l, "j")
	queued := func() bool { return testenv.Must(l.Inspect(t.Context(), "j")).Waiting > 0 }
	for script, interrupt := range map[string]func(*session){
		`exec lock run j touch next`:    func(p *session) { _ = p.cmd.Process.Signal(syscall.SIGTERM) },
		`exec lock run j -- touch next`: func(p *session) { _ = p.cmd.Process.Signal(syscall.SIGQUIT) },
		`lock run j true; touch next`:   func(p *session) { p.press("\x03") },
	} {
		p := s.start(script)
		require.Eventually(t, queued, patience, 10*time.Millisecond)
		interrupt(p)
		p.exits(exitStopped)
		require.False(t, queued())
		require.NoFileExists(t, s.path("next"))
	}
}

func TestRunBrokenLockStopsWorker(t *testing.T) {
	for name, c := range map[string]struct{ line, job string }{
		"terminal":       {`lock $RUN`, `./worker`},
		"redirected":     {`lock $RUN >log`, `./worker`},
		"pipeline":       {`true | lock $RUN | cat`, `./worker`},
		"closed pipe":    {`lock $RUN 2>&1 | true`, `./worker`},
		"no terminal":    {`setsid -w lock $RUN </dev/null &>log`, `./worker`},
		"other group":    {`lock $RUN`, `timeout 60 ./worker`},
		"daemon":         {`lock $RUN`, `setsid -f ./worker; sleep 60`},
		"group fallback": {`lock-group $RUN >log`, `./worker`},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			s.script("job", c.job+"; true")
			s.script("worker", stubborn)
			p := s.start(`set -o pipefail; RUN="run --grace 3s j ./job"; ` + c.line)
			worker := s.pid("pid")
			require.NoError(t, s.locker().Break(t.Context(), "j", ""))
			s.hold(s.locker(), "j")
			require.Empty(t, processState(worker))
			require.FileExists(t, s.path("cleaned"))
			p.exits(exitLost)
		})
	}
}

func TestRunSignalGivesWorkerGrace(t *testing.T) {
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGINT} {
		t.Run(sig.String(), func(t *testing.T) {
			s := newShell(t)
			s.script("job", "./worker; true")
			s.script("worker", fmt.Sprintf(`trap 'sleep 0.3 && echo >cleaned; exit' %d; %s`, sig, idle))
			c := s.command(`exec lock run --ttl 1m j ./job`)
			require.NoError(t, c.Start())
			worker := s.pid("pid")
			require.NoError(t, c.Process.Signal(sig))
			s.hold(s.locker(), "j")
			require.Empty(t, processState(worker))
			require.FileExists(t, s.path("cleaned"))
			require.Error(t, c.Wait())
			require.Equal(t, 128+int(sig), shellStatus(c))
		})
	}
}

func TestRunStopsLeftovers(t *testing.T) {
	s := newShell(t)
	s.script("worker", stubborn)
	s.expect(`lock run --grace 3s j -c 'setsid -f ./worker >log; until [ -s pid ]; do sleep 0.05; done' 2>errors`, 0)
	require.Empty(t, processState(s.pid("pid")))
	require.FileExists(t, s.path("cleaned"))
	require.Contains(t, s.read("errors"), "stopped the processes that the command left running")
	require.Empty(t, s.expect(`lock run j -c 'sleep 0 & wait'`, 0))
}

func TestRunMaxHold(t *testing.T) {
	newShortShell(t).expect(`lock run --max-hold 200ms j sleep 60`, exitLost, "--max-hold")
}

func TestRunResumesStoppedCommand(t *testing.T) {
	s := newShortShell(t)
	s.expect(`lock run j -c 'kill -STOP $$; echo resumed'`, 0, "resumed")
	p := s.start(`set -m; lock run j -c 'echo ready; read x; echo "<$x>"' | cat`)
	s.await("output", "ready")
	p.press("\x1atyped\n")
	s.await("output", "<typed>")
	p.exits(0)
}

func TestRunPartitionKillsBeforeExpiry(t *testing.T) {
	for i := range *cuts {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			s := newShell(t)
			proxy := s.proxy()
			s.script("worker", stubborn)
			p := s.start(`lock run j -c 'timeout 60 ./worker; true'`)
			worker := s.pid("pid")
			proxy.Silence()
			s.hold(s.locker(), "j")
			require.Empty(t, processState(worker))
			proxy.Heal()
			p.exits(exitLost)
		})
	}
}

func TestRunWaitsForRedis(t *testing.T) {
	s := newShell(t)
	proxy := s.proxy()
	proxy.RefuseAll()
	s.expect(`lock run --wait 10ms j true`, exitUnreachable)
	s.expect(`lock run -n -E 0 j true`, exitUnreachable)
	p := s.start(`lock run j true`)
	s.await("output", "retrying")
	proxy.Heal()
	p.exits(0)
}

// A child inherited through exec stands in for an orphan that PID 1 adopts.
func TestOrphansAreReaped(t *testing.T) {
	for _, args := range []string{"run held true", "run free sleep 60", "watch held"} {
		t.Run(args, func(t *testing.T) {
			s := newShell(t)
			s.hold(s.locker(), "held")
			s.start(`while [ "$(cat /proc/$$/comm)" != lock ]; do sleep 0.05; done &
				echo $! >pid; exec lock ` + args)
			dir := fmt.Sprint("/proc/", s.pid("pid"))
			require.Eventually(t, func() bool { return syscall.Access(dir, 0) != nil }, patience/2, 10*time.Millisecond)
		})
	}
}
