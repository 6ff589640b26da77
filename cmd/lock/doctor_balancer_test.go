//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

const severalPrimaries = "reach different primaries"

// balancerSamples is how many connections the check for a balancer makes.
const balancerSamples = 16

// firstSample is the number of the first connection that the check makes. The
// handshake and the other checks each make one before it.
const firstSample = 2

// midway is the number of a connection in the middle of the check.
const midway = firstSample + balancerSamples/2

// balancer returns a proxy that sends its nth connection, counted from 0, to pick(n).
func balancer(t *testing.T, pick func(n int) string) *redistest.Proxy {
	var connections atomic.Int64
	return redistest.NewProxy(t, func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", pick(int(connections.Add(1)-1)))
	})
}

// roundRobin returns an address that leads to each of addrs in turn.
func roundRobin(t *testing.T, addrs ...string) string {
	return balancer(t, func(n int) string { return addrs[n%len(addrs)] }).Listen(t)
}

func TestDoctorReportsSeveralPrimaries(t *testing.T) {
	s := newUnconnectedShell(t)
	servers, addrs := startServers(t, 3)
	a, b := addrs[0], addrs[1]
	refusing := redistest.ProxyTo(t, a)
	refusing.On(redistest.Cmd("INFO"), redistest.Refuse())
	failing := refusing.Listen(t)
	for _, url := range []string{
		roundRobin(t, a, b),
		roundRobin(t, addrs...),
		roundRobin(t, a, b) + "/1?pool_size=1&max_active_conns=1",
		roundRobin(t, a, a, failing, b),
		balancer(t, func(n int) string { // only the last but one
			if n == firstSample+balancerSamples-2 {
				return b
			}
			return a
		}).Listen(t),
	} {
		out := s.expect("lock doctor --probe -u '"+url+"'", exitFailure, "bad   new connections", "two holders")
		assert.Equal(t, 1, strings.Count(out, severalPrimaries))
	}
	for _, server := range servers {
		assert.Contains(t, server.Client(t).Info(t.Context()).Val(), "rdb_changes_since_last_save:0\r")
	}
}

func TestDoctorReportsSeveralPrimariesInJSON(t *testing.T) {
	s := newUnconnectedShell(t)
	var addrs []string
	for _, kind := range []redistest.Kind{redistest.Redis6, redistest.Valkey9} {
		addrs = append(addrs, redistest.Start(t, kind, "--requirepass", "secret").Addr())
	}
	out := s.expect("lock doctor --json -u :secret@"+roundRobin(t, addrs...), exitFailure)
	assert.NotContains(t, out, "secret")
	var last finding
	for line := range strings.Lines(out) {
		require.NoError(t, json.Unmarshal([]byte(line), &last))
	}
	assert.Equal(t, "bad", last.Level)
	assert.Contains(t, last.What, severalPrimaries)
}

func TestDoctorReportsRedlockNodeWithSeveralPrimaries(t *testing.T) {
	s := newUnconnectedShell(t)
	_, addrs := startServers(t, 4)
	out := s.expect("lock doctor"+urlFlags("", "", addrs[0], roundRobin(t, addrs[1:3]...), addrs[3]), exitFailure)
	assert.Regexp(t, "(?s)node 1:.*"+severalPrimaries+".*node 2:", out)
	assert.Equal(t, 1, strings.Count(out, severalPrimaries))
}

func TestDoctorAcceptsBalancerOverOneDeployment(t *testing.T) {
	t.Run("cluster", func(t *testing.T) {
		s := newUnconnectedShell(t)
		s.connect(roundRobin(t, redistest.SharedCluster(t).Addrs()...))
		s.expect("lock doctor --cluster", 0)
		assert.NotContains(t, s.expect("lock doctor", exitFailure, "Pass --cluster"), severalPrimaries)
	})
	t.Run("Sentinels", func(t *testing.T) {
		s := newUnconnectedShell(t)
		s.connect(roundRobin(t, redistest.StartSentinels(t, 3).Addrs()...))
		s.expect("lock doctor -u $ADDR?master_name=main", 0)
		assert.NotContains(t, s.expect("lock doctor", exitFailure, "is a Sentinel"), severalPrimaries)
	})
	t.Run("replica", func(t *testing.T) {
		s, primary := newUnconnectedShell(t), redistest.Start(t, redistest.Redis7)
		replica := primary.StartReplica(t)
		s.expect("lock doctor -u "+roundRobin(t, replica.Addr(), primary.Addr()), 0)
		out := s.expect("lock doctor -u "+roundRobin(t, primary.Addr(), replica.Addr()), exitFailure, "is a replica")
		assert.NotContains(t, out, severalPrimaries)
	})
}

func TestDoctorAcceptsChangeOfPrimary(t *testing.T) {
	// The balancer sends each connection to pick(n), and calls change before it does so for midway.
	for name, start := range map[string]func(t *testing.T) (pick func(n int) string, change func()){
		"restart": func(t *testing.T) (func(int) string, func()) {
			server := redistest.Start(t, redistest.Redis7)
			return func(int) string { return server.Addr() }, func() { server.Restart(t) }
		},
		"address moves": func(t *testing.T) (func(int) string, func()) {
			_, addrs := startServers(t, 2)
			return func(n int) string { return addrs[min(n/midway, 1)] }, func() {}
		},
		"roles swap": func(t *testing.T) (func(int) string, func()) {
			primary := redistest.Start(t, redistest.Redis7)
			replica := primary.StartReplica(t)
			addrs := []string{replica.Addr(), primary.Addr()}
			host, port, _ := net.SplitHostPort(replica.Addr())
			return func(n int) string { return addrs[n%2] }, func() {
				assert.NoError(t, replica.Client(t).Do(t.Context(), "replicaof", "no", "one").Err())
				assert.NoError(t, primary.Client(t).Do(t.Context(), "replicaof", host, port).Err())
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newUnconnectedShell(t)
			pick, change := start(t)
			var changed atomic.Bool
			s.connect(balancer(t, func(n int) string {
				if n == midway {
					change()
					changed.Store(true)
				}
				return pick(n)
			}).Listen(t))
			s.expect("lock doctor", 0)
			assert.True(t, changed.Load())
		})
	}
}

func TestDoctorAcceptsServerAtMaxclients(t *testing.T) {
	s, server := newUnconnectedShell(t), redistest.Start(t, redistest.Redis7)
	admin := server.Client(t)
	s.connect(balancer(t, func(n int) string {
		if n == firstSample {
			assert.NoError(t, admin.ConfigSet(t.Context(), "maxclients", "1").Err())
		}
		return server.Addr()
	}).Listen(t))
	s.expect("lock doctor", 0)
	assert.Contains(t, admin.Info(t.Context()).Val(), fmt.Sprintf("rejected_connections:%d\r", balancerSamples))
}

func TestDoctorSamplesNoServerWithoutInfo(t *testing.T) {
	s := newUnconnectedShell(t)
	p := redistest.ProxyTo(t, redistest.Start(t, redistest.Redis7, "--rename-command", "INFO", "").Addr())
	s.expect("lock doctor -u "+p.Listen(t), 0)
	assert.Equal(t, firstSample, p.Connections())
}
