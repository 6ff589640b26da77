package transport_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/transport"
)

// Probing takes time, so retries alternate between probing and not.
func TestCommandRouteAlternates(t *testing.T) {
	var routes []transport.Route
	for unanswered := range 4 {
		routes = append(routes, transport.CommandRoute(unanswered))
	}
	require.Equal(t, []transport.Route{transport.Pooled, transport.Probed, transport.Pooled, transport.Probed}, routes)
}
