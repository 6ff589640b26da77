//go:build linux

package main

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/lock/lock/cmd/lock/internal/supervise"
)

// logSignals acts as a command that writes the names of its signals to the file
// "signals", until SIGTERM. A shell's traps would merge two that arrive together.
func logSignals() {
	signals := make(chan os.Signal, 16)
	supervise.Notify(signals, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGWINCH, syscall.SIGUSR1, syscall.SIGTERM)
	log, err := os.Create("signals")
	run := os.Getppid()
	if args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", run)); bytes.HasPrefix(args, []byte("lock-guard")) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", run))
		_, parent, _ := strings.Cut(string(status), "PPid:")
		_, _ = fmt.Sscan(parent, &run)
	}
	if err != nil || os.WriteFile("run", fmt.Appendln(nil, run), 0o600) != nil {
		os.Exit(1)
	}
	for sig := <-signals; sig != syscall.SIGTERM; sig = <-signals {
		fmt.Fprintln(log, unix.SignalName(sig.(syscall.Signal)))
	}
}

// signalLog checks the signals that log-signals receives under lock run.
type signalLog struct {
	*session
	run  int // the process ID of lock run
	want string
}

func (s *shell) startSignalLog(script string) *signalLog {
	return &signalLog{session: s.start(script), run: s.pid("run")}
}

func (l *signalLog) receives(sig syscall.Signal) {
	l.t.Helper()
	l.want += unix.SignalName(sig) + "\n"
	l.await("signals", l.want)
}

func (l *signalLog) forwards(sig syscall.Signal) {
	l.t.Helper()
	require.NoError(l.t, syscall.Kill(l.run, sig))
	l.receives(sig)
}

func (l *signalLog) resize() {
	size := &unix.Winsize{Row: 24, Col: uint16(80 + len(l.want))}
	require.NoError(l.t, unix.IoctlSetWinsize(int(l.keyboard.Fd()), unix.TIOCSWINSZ, size))
	l.receives(syscall.SIGWINCH)
}

func (l *signalLog) finish() {
	l.t.Helper()
	require.NoError(l.t, syscall.Kill(l.run, syscall.SIGTERM))
	l.exits(0)
	require.Equal(l.t, l.want, l.read("signals"))
}

// With no grace time, a signal that began to stop the job would kill it.
func TestRunForwardsWindowChange(t *testing.T) {
	for _, run := range []string{"lock run", "lock run --single-child", "lock-group run"} {
		t.Run(run, func(t *testing.T) {
			l := newShortShell(t).startSignalLog(`setsid -w ` + run + ` --grace 0 j log-signals`)
			l.forwards(syscall.SIGWINCH)
			l.forwards(syscall.SIGWINCH)
			l.finish()
		})
	}
}

func TestResizeArrivesOnce(t *testing.T) {
	for _, line := range []string{"lock run j", "lock run j setsid", "lock-group run j"} {
		t.Run(line, func(t *testing.T) {
			l := newShortShell(t).startSignalLog(line + ` log-signals`)
			for range 10 {
				l.resize()
				l.forwards(syscall.SIGUSR1)
			}
			l.finish()
		})
	}
}

func TestSingleChildGetsEachSignalOnceOnTerminal(t *testing.T) {
	for name, script := range map[string]string{
		"session leader": `exec $RUN`,
		"script":         `trap : INT QUIT; $RUN; exit`,
		"job control":    `set -m; $RUN; exit`,
		"pipeline":       `trap : INT QUIT; set -o pipefail; true | $RUN | (trap '' INT QUIT; cat)`,
	} {
		t.Run(name, func(t *testing.T) {
			l := newShortShell(t).startSignalLog(`RUN="lock run --single-child j log-signals"; ` + script)
			for sig, fromTerminal := range map[syscall.Signal]func(){
				syscall.SIGINT:   func() { l.press("\x03"); l.receives(syscall.SIGINT) },
				syscall.SIGQUIT:  func() { l.press("\x1c"); l.receives(syscall.SIGQUIT) },
				syscall.SIGWINCH: l.resize,
			} {
				other := syscall.SIGINT // the kernel may merge two signals of one kind
				if sig == other {
					other = syscall.SIGWINCH
				}
				for range 3 {
					l.forwards(sig)
					fromTerminal()
					l.forwards(other)
				}
			}
			l.finish()
		})
	}
}

// The command signals its whole group at once, as an early Ctrl-C would. The filter
// knows a signal for the group's only if it was a member by then.
func TestSingleChildGetsEarlySignalOnce(t *testing.T) {
	s := newShortShell(t)
	s.script("job", `trap 'echo INT >>log' INT; trap 'exit 0' QUIT; kill -INT 0; echo $PPID >parent; `+idle)
	p := s.start(`exec lock run --single-child j ./job`)
	require.NoError(t, syscall.Kill(s.pid("parent"), syscall.SIGQUIT))
	s.await("log", "INT")
	p.exits(0)
	require.Equal(t, "INT\n", s.read("log"))
}

func TestSingleChildCtrlCStopsScript(t *testing.T) {
	for _, trap := range []string{"-", "'exit 1'"} {
		t.Run(trap, func(t *testing.T) {
			s := newShortShell(t)
			s.script("job", `trap `+trap+` INT; `+idle)
			p := s.start(`lock run --single-child j ./job; touch next`)
			s.pid("pid")
			p.press("\x03")
			p.exits(exitStopped)
			require.NoFileExists(t, s.path("next"))
		})
	}
}

// The command, the rest of its pipeline and the calling script each read a line.
func TestSingleChildSharesTerminal(t *testing.T) {
	s := newShortShell(t)
	s.script("job", `echo ready >&2; read x; echo "$x"; `+idle)
	p := s.start(`set -m; lock run --single-child --ttl 1h j ./job |
		{ read x; read y </dev/tty; echo "<$x $y>"; }; read z; echo "<$z>"`)
	s.await("output", "ready")
	p.press("\x1aone\ntwo\n")
	s.await("output", "<one two>")
	s.pid("pid")
	require.NoError(t, os.Remove(s.path("pid")))
	p.press("three\n")
	s.await("output", "<three>")
	p.exits(0)
	require.NotContains(t, s.read("output"), "left running")
}

// The command is stopped, because it reads from the terminal in the background.
func TestSingleChildInBackground(t *testing.T) {
	for name, c := range map[string]struct {
		then   string
		status int
	}{
		"fg":     {`fg`, 7},
		"SIGINT": {`kill -INT $!; set +m; wait $!`, exitStopped},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShortShell(t)
			s.script("job", `echo $$ >pid; read x; exit $x`)
			p := s.start(`set -m; lock run --single-child j ./job & read; ` + c.then)
			job := s.pid("pid")
			require.Eventually(t, func() bool { return strings.EqualFold(processState(job), "T") },
				patience, 10*time.Millisecond)
			p.press("\n7\n")
			p.exits(c.status)
		})
	}
}
