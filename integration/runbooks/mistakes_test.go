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

func TestSwitchoverRefusesSecondRun(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	settings := s.settings()
	s.before("CLIENT PAUSE",
		"REDIS_CLI= bash switchover.sh sentinel "+s.sentinels[1].Addr()+" "+redistest.SentinelName)
	require.Contains(t, s.run(sentinel.command, switched), "not switched: another run is in progress")
	s.awaitNewPrimary()
	require.Equal(t, settings, s.settings())
}
