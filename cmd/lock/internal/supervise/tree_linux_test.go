package supervise

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMembersIncludesReusedID(t *testing.T) {
	c := exec.CommandContext(t.Context(), "sleep", "60")
	require.NoError(t, c.Start())
	t.Cleanup(func() { _ = c.Wait() })
	pid := c.Process.Pid
	child := readProcess(pid).process
	require.NotContains(t, procTree{inherited: map[process]bool{child: true}}.members(0), pid)

	earlier := readProcess(1).process
	earlier.pid = pid
	require.Contains(t, procTree{inherited: map[process]bool{earlier: true}}.members(0), pid)
}
