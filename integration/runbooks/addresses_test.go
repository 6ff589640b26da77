package runbooks

// This file tests the script on sites where Sentinel lists more addresses than there are servers.

import (
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

const (
	twoAddresses = "lists one server as both"

	// hostName needs no DNS: glibc reads it as 127.0.0.1. localhost may resolve to ::1, where no server listens.
	hostName = "0x7f.0.0.1"
)

// announceHostName makes the given Sentinels list the first replica under a second address, which it returns.
func (s *site) announceHostName(sentinels ...*redistest.Server) string {
	s.t.Helper()
	for _, each := range sentinels {
		s.do(each, "SENTINEL", "CONFIG", "SET", "resolve-hostnames", "yes")
		s.do(each, "SENTINEL", "CONFIG", "SET", "announce-hostnames", "yes")
	}
	s.do(s.servers[1], "CONFIG", "SET", "replica-announce-ip", hostName)
	s.reconnectReplicas()
	return hostName + ":" + port(s.servers[1])
}

func (s *site) reconnectReplicas() {
	s.t.Helper()
	s.do(s.servers[0], "CLIENT", "KILL", "TYPE", "replica")
	s.awaitReplicas(s.servers[0])
}

// awaitEntry waits until a Sentinel lists a replica with a field that contains want, and returns that entry.
func (s *site) awaitEntry(sentinel *redistest.Server, address, field, want string) (found map[string]string) {
	s.t.Helper()
	s.await(func(c *assert.CollectT) {
		entries := redis.NewMapStringStringSliceCmd(s.t.Context(), "SENTINEL", "REPLICAS", redistest.SentinelName)
		require.NoError(c, s.admins[sentinel].Process(s.t.Context(), entries))
		for _, entry := range entries.Val() {
			if entry["name"] == address && strings.Contains(entry[field], want) {
				found = entry
			}
		}
		require.NotNil(c, found, "%v", entries)
	})
	return found
}

// resetSentinel returns once the Sentinel has found the other Sentinels and the given replicas again.
func (s *site) resetSentinel(sentinel *redistest.Server, replicas ...string) {
	s.t.Helper()
	s.do(sentinel, "SENTINEL", "RESET", redistest.SentinelName)
	for _, address := range replicas {
		s.awaitEntry(sentinel, address, "master-link-status", "ok")
	}
	s.await(func(c *assert.CollectT) { require.Contains(c, s.info(sentinel, "master0"), "sentinels=3") })
}

// useOperator gives the script its own user, so that a test can restrict that of the Sentinels.
func (s *site) useOperator() {
	s.t.Helper()
	for _, server := range s.servers {
		s.do(server, "ACL", "SETUSER", "operator", "on", ">secret", "+@all")
	}
	s.env = []string{"REDIS_CLI=redis-cli --user operator", "REDISCLI_AUTH=secret"}
}

func TestSwitchoverRefusesTwoAddressesUntilReset(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	second := s.announceHostName(s.sentinels...)
	for _, each := range s.sentinels {
		s.awaitEntry(each, second, "master-link-status", "ok")
	}
	out := s.run(sentinel.command, notSwitched)
	require.Contains(t, out, "replica-announce-ip")
	require.Contains(t, out, find(t, "../../docs/switchover.sh", `\n# (A .* two addresses)\n`))
	require.NotContains(t, out, "(was ", "a setting was changed")

	s.before("-h "+hostName, "exit 1") // only the Sentinels can resolve the name
	sentinel.requireRefusal(s, twoAddresses)
	s.env = nil

	for _, each := range s.sentinels {
		sentinel.requireRefusal(s, twoAddresses)
		s.resetSentinel(each, second, s.servers[2].Addr())
	}
	sentinel.requireSwitch(s)
}

// The replica replies to the operator, but not to Sentinel.
func TestSwitchoverRefusesTwoAddressesWithoutRunID(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	s.useOperator()
	s.do(s.servers[1], "ACL", "SETUSER", "default", "-info")
	second := s.announceHostName(s.sentinels[0])
	require.Empty(t, s.awaitEntry(s.sentinels[0], second, "flags", "slave")["runid"])
	sentinel.requireRefusal(s, twoAddresses)

	s.do(s.servers[1], "ACL", "SETUSER", "default", "-ping")
	s.awaitEntry(s.sentinels[0], second, "flags", "s_down")
	sentinel.requireRefusal(s, twoAddresses)
}

// Just after a switchover, Sentinel has yet to read the second address from the primary.
func TestSwitchoverRefusesTwoAddressesBeforeDiscovery(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	s.useOperator()
	s.resetSentinel(s.sentinels[0], s.announceHostName(s.sentinels[0]), s.servers[2].Addr())
	s.do(s.servers[0], "ACL", "SETUSER", "default", "-info")
	s.do(s.servers[1], "CONFIG", "SET", "replica-announce-ip", "")
	s.reconnectReplicas()
	sentinel.requireRefusal(s, twoAddresses)
}

// Without announce-hostnames, Sentinel lists only the IP address of a replica that announces a name.
func TestSwitchoverAcceptsResolvedAddresses(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	for _, each := range s.sentinels {
		s.do(each, "SENTINEL", "CONFIG", "SET", "resolve-hostnames", "yes")
	}
	s.do(s.servers[1], "CONFIG", "SET", "replica-announce-ip", hostName)
	s.reconnectReplicas()
	s.resetSentinel(s.sentinels[0], s.servers[1].Addr(), s.servers[2].Addr())
	sentinel.requireSwitch(s)
}

// Two addresses at which nothing replies are not one server, although both lack a run ID.
func TestSwitchoverAcceptsDeadAddressesOnOtherSentinel(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	var dead []string
	for _, replica := range s.servers[1:] {
		gone := redistest.Start(t, redistest.Redis7)
		gone.Kill()
		dead = append(dead, gone.Addr())
		s.do(replica, "CONFIG", "SET", "replica-announce-port", port(gone))
	}
	s.reconnectReplicas()
	for _, address := range dead {
		for _, each := range s.sentinels[:2] {
			require.Empty(t, s.awaitEntry(each, address, "flags", "slave")["runid"])
		}
	}
	for _, replica := range s.servers[1:] {
		s.do(replica, "CONFIG", "SET", "replica-announce-port", 0)
	}
	s.reconnectReplicas()
	sentinel.requireRefusal(s, "is unreachable or behind")

	s.resetSentinel(s.sentinels[0], s.servers[1].Addr(), s.servers[2].Addr())
	sentinel.requireSwitch(s)
}
