//go:build linux

package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCommandWorksInFIPSOnlyMode(t *testing.T) {
	s := newShell(t)
	s.env = append(s.env, "GODEBUG=fips140=only")
	_, addrs := startServers(t, 3)
	for _, urls := range []string{"", urlFlags("redis://", "", addrs...)} {
		out, err := s.command("lock run " + urls + " job -- lock show " + urls + " job").CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Contains(t, string(out), "held")
	}
}
