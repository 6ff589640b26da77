package supervise

import (
	"context"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// endlessLease is a Lease that is never lost.
type endlessLease struct{}

func (endlessLease) Context() context.Context { return context.Background() }
func (endlessLease) Deadline() time.Time      { return time.Now().Add(time.Hour) }

// The command can start a step before the guard has reported its ID. A child of this process stands in for
// that step, which it would adopt.
func TestRunStopsStepIfGuardDiesBeforeItReportsCommand(t *testing.T) {
	t.Cleanup(func() { signal.Reset() })
	step := exec.CommandContext(t.Context(), "sleep", "60")
	r, err := Run(endlessLease{}, []string{"true"}, Config{
		Detach: true,
		BeforeStart: func() error {
			guard := procTree{}.members(0)
			require.Len(t, guard, 1)
			require.NoError(t, syscall.Kill(guard[0], syscall.SIGKILL))
			return step.Start()
		},
		OnWait: func(_, _ []string) {},
	})
	require.Zero(t, readProcess(step.Process.Pid), "the step is gone")
	require.NoError(t, err)
	require.Equal(t, 128+int(syscall.SIGKILL), r.Status)
}

// Linux passes on the children of a killed guard before the guard itself can be reaped.
func TestAdoptedCommandIsNotDetached(t *testing.T) {
	command := exec.Command("sh", "-c", "kill -KILL $$")
	require.NoError(t, command.Start())
	require.NoError(t, unix.Waitid(unix.P_PID, command.Process.Pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil))
	s := &supervisor{Detach: true, job: &job{pid: command.Process.Pid, guard: &guard{process: new(os.Process)}}}
	s.job.reap()
	require.True(t, s.job.exited)
	require.False(t, s.mayDetach())
}
