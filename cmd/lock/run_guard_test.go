//go:build linux

package main

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func (s *shell) awaitDeath(pid int) {
	s.t.Helper()
	require.Eventually(s.t, func() bool { return processState(pid) == "" }, patience/2, 10*time.Millisecond)
}

// The lease outlasts the test, so the step dies long before the next holder can start.
func TestKilledRunTakesDescendantsWithIt(t *testing.T) {
	for name, job := range map[string]string{
		"step":              `./step; touch next`,
		"other group":       `timeout 60 ./step; touch next`,
		"empty environment": `env -i ./step; touch next`,
		"orphan":            `(./step &); sleep 60`,
		"daemon":            `setsid -f ./step; sleep 60`,
		"background work":   `./step &`,
		"nested run":        `lock run --ttl 1h k ./step; touch next`,
	} {
		for target, sign := range map[string]int{"process": 1, "group": -1} {
			t.Run(name+"/"+target, func(t *testing.T) {
				s := newShortShell(t)
				s.script("job", `echo $PPID >guard; `+job)
				s.script("step", stubborn)
				c := s.command(`exec lock run --ttl 1h j ./job`)
				require.NoError(t, c.Start())
				step, guard := s.pid("pid"), s.pid("guard")
				require.Eventually(t, func() bool {
					session, _ := unix.Getsid(guard)
					return session == guard
				}, patience, time.Millisecond)
				require.NoError(t, syscall.Kill(sign*c.Process.Pid, syscall.SIGKILL))
				require.Error(t, c.Wait())
				s.awaitDeath(step)
				s.awaitDeath(guard)
				require.NoFileExists(t, s.path("next"))
			})
		}
	}
}

func TestStepIsDeadWhenNextHolderStarts(t *testing.T) {
	s := newShell(t)
	s.script("step", stubborn)
	c := s.command(`exec lock run --ttl 2s j -c './step; true'`)
	require.NoError(t, c.Start())
	step := s.pid("pid")
	require.NoError(t, c.Process.Kill())
	require.Error(t, c.Wait())
	s.hold(s.locker(), "j")
	require.Empty(t, processState(step))
}

func TestCommandDiesWithRunAndGuard(t *testing.T) {
	s := newShortShell(t)
	s.script("job", `echo $PPID >guard; `+stubborn)
	c := s.command(`exec lock run j ./job`)
	require.NoError(t, c.Start())
	command, guard := s.pid("pid"), s.pid("guard")
	require.NoError(t, c.Process.Signal(syscall.SIGSTOP)) // so that neither reacts to the other's death
	require.NoError(t, syscall.Kill(guard, syscall.SIGKILL))
	require.NoError(t, c.Process.Kill())
	require.Error(t, c.Wait())
	s.awaitDeath(command)
}

func TestRunOutlivesGuard(t *testing.T) {
	s := newShortShell(t)
	s.script("step", stubborn)
	p := s.start(`lock run --grace 1s j -c 'echo $PPID >guard; ./step; touch next'`)
	step := s.pid("pid")
	require.NoError(t, syscall.Kill(s.pid("guard"), syscall.SIGKILL))
	p.exits(128 + int(syscall.SIGKILL))
	require.Empty(t, processState(step))
	require.NoFileExists(t, s.path("next"))
	s.expect(`lock run -n j true`, 0)
}

// The guard reports the command's exit before it exits itself.
func TestGuardIsNoLeftover(t *testing.T) {
	s := newShortShell(t)
	for range 5 {
		require.Empty(t, s.expect(`lock run --single-child j -c 'kill $PPID; exec sleep 60'`, 128+int(syscall.SIGTERM)))
	}
}

func TestRunResumesStoppedGuard(t *testing.T) {
	newShortShell(t).expect(`lock run j -c 'sleep 0.5; kill -STOP $PPID; exit 7'`, 7)
}

func TestSignalToParentReachesCommandOnce(t *testing.T) {
	s := newShortShell(t)
	s.script("job", `trap 'echo TERM >>log' TERM; trap 'echo USR1 >>log' USR1; echo $PPID >guard; `+idle)
	p := s.start(`exec lock run --single-child j ./job`)
	s.pid("pid")
	guard := s.pid("guard")
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM)) // as systemd does, without KillMode=mixed
	s.await("log", "TERM")
	require.NoError(t, syscall.Kill(guard, syscall.SIGTERM))
	time.Sleep(time.Second) // after which a further one is no copy
	require.NoError(t, syscall.Kill(guard, syscall.SIGUSR1))
	s.await("log", "USR1")
	require.Equal(t, "TERM\nUSR1\n", s.read("log"))
	require.NoError(t, syscall.Kill(guard, syscall.SIGTERM))
	s.await("log", "USR1\nTERM")
	require.NoError(t, os.Remove(s.path("pid")))
	p.exits(0)
}

func TestGuardPassesOnEverything(t *testing.T) {
	s := newShortShell(t)
	s.script("job", `ls /proc/self/fd; grep '^Sig[IB]' /proc/self/status; ulimit -n; umask; pwd; printf '<%s>' "$@"`)
	const setup, args = `trap '' HUP; ulimit -Sn 321; umask 27; exec 3</dev/null 4</dev/null; `, `./job '' $'\xff\n'`
	require.Equal(t, s.expect(setup+`lock-group run j `+args, 0), s.expect(setup+`lock run j `+args, 0))
}
