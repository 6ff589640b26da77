package compat

import (
	"bufio"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// lockRun returns a "lock run" of v with the given flags, for a shell script.
func (v version) lockRun(t *testing.T, flags, script string) *exec.Cmd {
	args := []string{"run", "--url", v.servers[0].Addr(), "--ttl", ttl.String(), lockName, "-c", script}
	cmd := exec.CommandContext(t.Context(), v.program, slices.Insert(args, 1, strings.Fields(flags)...)...)
	cmd.Stderr = t.Output()
	return cmd
}

func TestCommandsShareLocksWithRelease(t *testing.T) {
	const command = modulePath + "/cmd/lock"
	old, this := build(t, lastRelease(t), command), build(t, repoRoot, command)
	for _, c := range []struct {
		holder, rival string
		status        int
	}{
		{"", "", 75}, {"--fence", "--fence", 75}, {"--permits 1", "--permits 1", 75},
		{"-x", "-x", 75}, {"-x", "-s", 75}, {"-s", "-x", 75}, {"-s", "-s", 0},
		{"", "-s", 75}, {"", "-x", 75}, {"-s", "", 75}, {"-x", "", 75},
	} {
		for order, v := range map[string][2]version{"OldToNew": {old, this}, "NewToOld": {this, old}} {
			t.Run(c.holder+","+c.rival+"/"+order, func(t *testing.T) {
				server := redistest.Start(t, redistest.Redis7)
				holder := v[0].on(server).lockRun(t, c.holder, "echo running; cat")
				input, output := testenv.Must(holder.StdinPipe()), testenv.Must(holder.StdoutPipe())
				require.NoError(t, holder.Start())
				require.Equal(t, "running\n", testenv.Must(bufio.NewReader(output).ReadString('\n')))

				rival := v[1].on(server).lockRun(t, "-n "+c.rival, "true")
				_ = rival.Run()
				require.Equal(t, c.status, rival.ProcessState.ExitCode())

				require.NoError(t, input.Close())
				require.NoError(t, holder.Wait())
				require.NoError(t, v[1].on(server).lockRun(t, "-n "+c.rival, "true").Run())
			})
		}
	}
}
