//go:build linux

package main

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/lock/lock/internal/redistest"
)

const noEffect = "SIGKILL has had no effect"

// hang keeps a process from ending, like a hung disk, until resume is called. A traced process
// stops just before its exit, even after SIGKILL. Call both functions in the test's goroutine.
func hang(t *testing.T, pid int) (resume func()) {
	runtime.LockOSThread() // the tracer is a thread, which ends with the test
	_, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_SEIZE, uintptr(pid), 0, unix.PTRACE_O_TRACEEXIT, 0, 0)
	if errno != 0 {
		redistest.Missing(t, "ptrace: "+errno.Error())
	}
	return func() {
		if unix.PtraceDetach(pid) != nil { // a further SIGKILL has ended it, but only its tracer can reap it
			_, err := unix.Wait4(pid, nil, unix.WALL, nil)
			require.NoError(t, err)
		}
	}
}

func TestRunReportsCommandThatSurvivesKill(t *testing.T) {
	for _, program := range []string{"lock", "lock-group"} {
		t.Run(program, func(t *testing.T) {
			s := newShell(t)
			s.script("job", `echo $$ >pid; exec sleep 60`)
			p := s.start(`stty tostop; ` + program + ` run --ttl 1h --grace 0.1 --max-hold 3s j ./job; exit $?`)
			pid := s.pid("pid")
			resume := hang(t, pid)
			s.await("output", "the lock is still held")
			assert.Regexp(t, fmt.Sprintf(`%s on .* %d`, noEffect, pid), s.read("output"))
			s.expect(`lock run -n j true`, exitHeld)

			resume()
			p.exits(exitLost)
			s.await("output", "--max-hold exceeded")
			assert.Equal(t, 1, strings.Count(s.read("output"), noEffect))
			s.expect(`lock run -n j true`, 0)
		})
	}
}

func TestRunReportsSurvivorOfLostLock(t *testing.T) {
	s := newShell(t)
	s.script("job", `echo $$ >pid; exec sleep 60`)
	p := s.start(`lock run --grace 0.1 j ./job`)
	resume := hang(t, s.pid("pid"))
	require.NoError(t, s.locker().Break(t.Context(), "j", ""))
	s.await("output", "the lock is lost, so the command may overlap")
	resume()
	p.exits(exitLost)
	assert.NotContains(t, s.read("output"), "still held")
}
