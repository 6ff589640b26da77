package integration

// This file holds the operator procedures that replace a primary without losing
// an acknowledged write.

import (
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// adminTimeout bounds one step of a procedure on an overloaded machine.
const adminTimeout = time.Minute

// switchover promotes next, a replica of old, and demotes old.
type switchover func(t *testing.T, old, next *redistest.Server)

// failoverCommand lets the servers coordinate the switch with FAILOVER.
func failoverCommand(t *testing.T, old, next *redistest.Server) {
	t.Helper()
	awaitSync(t, old, next)
	ask(t, old, "FAILOVER")
	awaitField(t, next, "role", "master")
	awaitField(t, old, "master_failover_state", "no-failover")
}

// manualSwitch promotes next with REPLICAOF while writes are paused.
func manualSwitch(t *testing.T, old, next *redistest.Server) {
	t.Helper()
	switchWhilePaused(t, old, next, func() { ask(t, next, "REPLICAOF", "NO", "ONE") })
}

// detachingSwitch leaves old read-only with stale data and no replication link,
// so that its subscribers stay connected but receive nothing.
func detachingSwitch(t *testing.T, old, next *redistest.Server) {
	t.Helper()
	ask(t, old, "CONFIG", "SET", "masterauth", "wrong")
	manualSwitch(t, old, next)
}

// switchWhilePaused makes a promotion lossless: old accepts no writes from
// before next catches up until it is a replica itself.
func switchWhilePaused(t *testing.T, old, next *redistest.Server, promote func()) {
	t.Helper()
	awaitSync(t, old, next) // keeps a full resync out of the pause
	ask(t, old, "CLIENT", "PAUSE", time.Hour.Milliseconds(), "WRITE")
	awaitSync(t, old, next)
	promote()
	replicate(t, next, old)
	ask(t, old, "CLIENT", "UNPAUSE")
}

// clusterFailover runs CLUSTER FAILOVER in a cluster of two nodes, and waits until they agree.
func clusterFailover(t *testing.T, old, next *redistest.Server) {
	t.Helper()
	redistest.PrepareSwitchover(t, old, next)
	awaitSync(t, old, next)
	// Redis abandons a manual failover after five seconds.
	require.True(t, pollUntil(adminTimeout, func() bool {
		ask(t, next, "CLUSTER", "FAILOVER")
		return pollUntil(6*time.Second, func() bool { return infoField(t, next, "role") == "master" })
	}), "the replica was not promoted")
	id := ask(t, next, "CLUSTER", "MYID")
	require.True(t, pollUntil(adminTimeout, func() bool {
		return strings.Contains(ask(t, next, "CLUSTER", "NODES"), "slave "+id)
	}), "the old primary was not demoted")
}

// startReplica starts a standalone replica and waits for its initial sync. The
// role is set at run time, so the server is a primary after a restart.
func startReplica(t *testing.T, primary *redistest.Server, args ...string) *redistest.Server {
	t.Helper()
	replica := redistest.Start(t, primary.Kind, args...)
	replicate(t, primary, replica)
	awaitSync(t, primary, replica)
	return replica
}

func replicate(t *testing.T, primary, replica *redistest.Server) {
	t.Helper()
	host, port, err := net.SplitHostPort(primary.Addr())
	require.NoError(t, err)
	ask(t, replica, "REPLICAOF", host, port)
}

// awaitSync waits until a primary's only replica has applied all writes so far.
func awaitSync(t *testing.T, primary, replica *redistest.Server) {
	t.Helper()
	offset := func(s *redistest.Server) int64 {
		n, err := strconv.ParseInt(infoField(t, s, "master_repl_offset"), 10, 64)
		require.NoError(t, err)
		return n
	}
	awaitField(t, primary, "slave0", "state=online")
	awaitField(t, replica, "master_replid", infoField(t, primary, "master_replid"))
	awaitField(t, replica, "master_link_status", "up")
	target := offset(primary)
	require.True(t, pollUntil(adminTimeout, func() bool { return offset(replica) >= target }),
		"the replica did not catch up")
}

// awaitField waits until a field of INFO contains want.
func awaitField(t *testing.T, s *redistest.Server, field, want string) {
	t.Helper()
	found := func() bool { return strings.Contains(infoField(t, s, field), want) }
	if !pollUntil(adminTimeout, found) {
		t.Fatalf("%s: %s is %q, want %q", s.Addr(), field, infoField(t, s, field), want)
	}
}

// infoField returns a field of INFO, or "" if it is absent.
func infoField(t *testing.T, s *redistest.Server, field string) string {
	t.Helper()
	_, rest, _ := strings.Cut(ask(t, s, "INFO"), "\n"+field+":")
	value, _, _ := strings.Cut(rest, "\r")
	return value
}

// pollUntil reports whether done returned true in time. Unlike require.Eventually
// it calls done on the caller's goroutine, so done may fail the test.
func pollUntil(timeout time.Duration, done func() bool) bool {
	for deadline := time.Now().Add(timeout); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}
