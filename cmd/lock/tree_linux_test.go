package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMembersIncludesReusedID(t *testing.T) {
	pid := newShell(t).start(`read`).cmd.Process.Pid
	child := readProcess(pid).process
	require.NotContains(t, procTree{map[process]bool{child: true}}.members(), pid)

	earlier := readProcess(1).process
	earlier.pid = pid
	require.Contains(t, procTree{map[process]bool{earlier: true}}.members(), pid)
}
