package locktest_test

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// Memory has no wait queue, and its suite runs in bubbles.
func TestMissingFeatureIsReportedAsSkip(t *testing.T) {
	const name = "TestConformanceOnMemory/processes_are_served_in_order_of_arrival"
	out, err := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run", name).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "--- SKIP: "+name)
	require.Contains(t, string(out), "Backend.Waiting is nil")
}
