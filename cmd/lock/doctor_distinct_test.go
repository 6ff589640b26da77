//go:build linux

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// urlFlags returns a --url for each address, with the same text before and after it.
func urlFlags(before, after string, addrs ...string) (flags string) {
	for _, addr := range addrs {
		flags += " -u '" + before + addr + after + "'"
	}
	return flags
}

func startServers(t *testing.T, n int) (servers []*redistest.Server, addrs []string) {
	for i := range n {
		servers = append(servers, redistest.Start(t, redistest.Redis7))
		addrs = append(addrs, servers[i].Addr())
	}
	return servers, addrs
}

// threeAddresses returns three addresses of one server, so that every majority counts it twice. With an
// independent server among them, a lock can rightly be granted before the second address has replied.
func threeAddresses(t *testing.T, addr string) []string {
	return []string{addr, redistest.ProxyTo(t, addr).Listen(t), redistest.ProxyTo(t, addr).Listen(t)}
}

func TestDoctorAndRunRefuseOneServerAsSeveralNodes(t *testing.T) {
	for name, start := range map[string]func(t *testing.T) (flags string){
		"Sentinels": func(t *testing.T) string {
			return urlFlags("", "?master_name=main", redistest.StartSentinels(t, 3).Addrs()...)
		},
		"cluster nodes": func(t *testing.T) string {
			return " --cluster" + urlFlags("", "", redistest.SharedCluster(t).Addrs()[:3]...)
		},
		"proxies": func(t *testing.T) string {
			return urlFlags("", "", threeAddresses(t, redistest.Start(t, redistest.Redis7).Addr())...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			flags := start(t)
			s.expect("lock"+flags+" doctor", exitFailure, "node 0 and node 2 are the same server", "addr=HOST:PORT")
			s.expect("lock"+flags+" run -n j true", exitUnreachable, "are the same server")
		})
	}
}

func TestDoctorNamesOnlyNodesThatAreOneServer(t *testing.T) {
	s := newShell(t)
	_, addrs := startServers(t, 2)
	flags := urlFlags("", "", addrs[0], addrs[1], redistest.ProxyTo(t, addrs[0]).Listen(t))
	out := s.expect("lock"+flags+" doctor", exitFailure, "node 0 and node 2 are the same server")
	require.Equal(t, 1, strings.Count(out, "are the same server"))
}

func TestDoctorAcceptsIndependentNodesAndWritesNothing(t *testing.T) {
	s := newShell(t)
	servers, addrs := startServers(t, 3)
	out := s.expect("lock"+urlFlags("", "", addrs...)+" doctor", 0, "node 2:")
	require.NotRegexp(t, "same server|another node", out)
	for _, server := range servers {
		require.Contains(t, server.Client(t).Info(t.Context()).Val(), "rdb_changes_since_last_save:0\r")
	}
}

// The library cannot detect this, because the databases share no keys.
func TestDoctorRefusesDatabasesOfOneServer(t *testing.T) {
	s := newShell(t)
	second, third := redistest.ProxyTo(t, s.addr).Listen(t), redistest.ProxyTo(t, s.addr).Listen(t)
	s.expect("lock"+urlFlags("", "", s.addr, second+"/1", third+"/2")+" doctor", exitFailure,
		"node 0 and node 1 are the same server")
}

func TestDoctorWithoutInfoNeedsProbeToCompareNodes(t *testing.T) {
	s := newShell(t)
	server := redistest.Start(t, redistest.Redis7)
	testenv.User(t, server, "noinfo", "+@all", "~*", "&*", "-info")
	addrs := threeAddresses(t, server.Addr())
	flags := urlFlags("noinfo:secret@", "", addrs...)
	s.expect("lock"+flags+" doctor", 0, "also another node", "Pass --probe")
	out := s.expect("lock"+flags+" doctor --probe", exitFailure, "are the same server")
	require.NotContains(t, out, "Pass --probe")
	require.NotContains(t, s.expect("lock"+urlFlags("noinfo:secret@", "", addrs[0])+" doctor", 0), "another node")
}
