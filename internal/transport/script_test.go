package transport_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/transport"
)

// Probing takes time, so retries alternate between probing and not.
func TestWayOfOneAlternates(t *testing.T) {
	var ways []transport.Route
	for unanswered := range 4 {
		ways = append(ways, transport.CommandRoute(unanswered))
	}
	require.Equal(t, []transport.Route{transport.Pooled, transport.Anew, transport.Pooled, transport.Anew}, ways)
}
