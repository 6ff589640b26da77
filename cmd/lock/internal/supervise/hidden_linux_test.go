package supervise

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// The file is a FIFO during the first read, which skips child 2 because child 1 is reaped.
func TestReadChildrenFindsSkippedChild(t *testing.T) {
	dir := t.TempDir()
	file, later := filepath.Join(dir, "children"), filepath.Join(dir, "later")
	require.NoError(t, unix.Mkfifo(file, 0o600))
	require.NoError(t, os.WriteFile(later, []byte("2 3 "), 0o600))
	go func() {
		fifo, err := os.OpenFile(file, os.O_WRONLY, 0)
		assert.NoError(t, err)
		defer fifo.Close()
		assert.NoError(t, os.Rename(later, file))
		_, err = fifo.WriteString("1 3 ")
		assert.NoError(t, err)
	}()
	require.Subset(t, readChildren(file), []int{2, 3})
}

func TestScanAsksLimitedNumberOfThreads(t *testing.T) {
	for left := range 3 { // a Go program has more threads than that
		all := processList{asked: maxThreads - left}
		require.Len(t, all.threadsToAsk(os.Getpid()), left)
		require.Empty(t, all.threadsToAsk(os.Getpid()))
	}
}

func TestHiddenProcessWithReusedIDIsNotInherited(t *testing.T) {
	c := exec.CommandContext(t.Context(), "sleep", "60")
	require.NoError(t, c.Start())
	hidden := probeProcess(c.Process.Pid, os.Getpid())
	handle, err := os.FindProcess(hidden.pid)
	require.NoError(t, err)
	tree := procTree{map[process]bool{hidden.process: true}, map[int]*os.Process{hidden.pid: handle}}
	require.True(t, tree.isInherited(hidden))

	require.NoError(t, c.Process.Kill())
	require.Error(t, c.Wait())
	require.False(t, tree.isInherited(hidden), "a later hidden process with that ID looks the same")
}
