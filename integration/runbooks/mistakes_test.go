package runbooks

// This file tests that the script refuses to start what it cannot finish.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// requireRefusal requires that the script names a cause and changes nothing.
func (p procedure) requireRefusal(s *site, cause string) {
	s.t.Helper()
	settings := s.settings()
	require.Contains(s.t, s.run(p.command, notSwitched), cause)
	require.Equal(s.t, settings, s.settings())
	s.do(s.servers[0], "SET", "writable", "")
}

func TestSwitchoverRefusesWrongProcedure(t *testing.T) {
	t.Parallel()
	standalone.requireRefusal(sentinelSite(t, redistest.Redis7), "Sentinel monitors")
}
