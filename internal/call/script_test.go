package call_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/call"
)

// Probing takes time, so retries alternate between probing and not.
func TestWayOfOneAlternates(t *testing.T) {
	var ways []call.Way
	for unanswered := range 4 {
		ways = append(ways, call.WayOfOne(unanswered))
	}
	require.Equal(t, []call.Way{call.Pooled, call.Anew, call.Pooled, call.Anew}, ways)
}
