package transport_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/transport"
)

func TestCommandRouteProbesForMostRetries(t *testing.T) {
	var unprobed []int
	for unanswered := range 13 {
		if transport.CommandRoute(unanswered) != transport.Probed {
			unprobed = append(unprobed, unanswered)
		}
	}
	require.Equal(t, []int{0, 6, 12}, unprobed)
}
