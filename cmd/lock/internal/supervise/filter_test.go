//go:build linux

package supervise

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFilterIsReadyOnlyAfterZeroByte(t *testing.T) {
	for output, ready := range map[string]bool{`\0`: true, `hello\n`: false} {
		var f signalFilter
		f.startProcess(exec.Command("sh", "-c", "printf '"+output+"'; exec cat"))
		t.Cleanup(f.stop)
		require.Equal(t, ready, f.queries != nil, output)
	}
}
