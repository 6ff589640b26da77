package supervise

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// The test runs again in the background of a terminal, and in a PID namespace that hides the foreground group.
func TestJobWithoutIDLeavesTerminalAlone(t *testing.T) {
	if os.Getpid() == 1 && os.Getenv("IN_NAMESPACE") != "" {
		require.NoError(t, syscall.Setpgid(0, 0))
		require.Zero(t, foregroundGroup())
		new(job).returnTerminal()
		require.Zero(t, foregroundGroup(), "the job has taken the terminal")
		return
	}
	if testing.Short() {
		t.Skip("needs root, which -short excludes")
	}
	if out, err := exec.CommandContext(t.Context(), "unshare", "--pid", "--fork", "true").CombinedOutput(); err != nil {
		redistest.Missing(t, fmt.Sprintf("a PID namespace needs root and unshare: %v: %s", err, out))
	}
	master := testenv.Must(os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0))
	defer master.Close()
	require.NoError(t, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0))
	number := testenv.Must(unix.IoctlGetUint32(int(master.Fd()), unix.TIOCGPTN))
	tty := testenv.Must(os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0))
	defer tty.Close()

	c := exec.CommandContext(t.Context(), "unshare", "--pid", "--fork", os.Args[0], "-test.v", "-test.run", t.Name())
	c.Env, c.Stdin = append(os.Environ(), "IN_NAMESPACE=1"), tty
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	out, err := c.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "--- PASS")
}
