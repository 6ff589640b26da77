package integration

// This file restarts or replaces Redis without the append-only file, under basic Lockers.
// Their pause must leave one holder, so the checker is told of no loss.

import (
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/internal/redistest"
)

// uptimeError is how far the uptime that Redis reports may be from the true one. A pause
// can last that much longer than the TTL, and a client on loopback counts as new for that long.
const uptimeError = time.Second

// restartFaults replace the faults that need the append-only file or a replica. Each lasts
// until its pause is over. Workers are replaced here, and so never during a rollout, in which
// the pause does not cover a new process.
var restartFaults = map[string]serverFault{
	"client killed":                     func(n *nemesis, _ time.Duration) { n.replaceRandomWorker() },
	"server killed, empty":              func(n *nemesis, d time.Duration) { n.restartEmpty(d / 4) },
	"server killed, snapshot":           (*nemesis).restartFromSnapshot,
	"server rolled out":                 (*nemesis).rollOut,
	"server killed, empty, new clients": (*nemesis).restartBeforeNewWorkers,
	"server killed, snapshot, client killed": func(n *nemesis, d time.Duration) {
		n.saveSnapshot(d)
		n.server.Restart(n.t)
		n.replaceRandomWorker()
		n.outlastPause()
	},
	"server killed, snapshot, slow restart": func(n *nemesis, d time.Duration) {
		n.saveSnapshot(d)
		n.restartSlowly(d)
		n.outlastPause()
	},
	"server killed, snapshot, again in the pause": func(n *nemesis, d time.Duration) {
		n.saveSnapshot(d)
		n.server.Restart(n.t)
		time.Sleep(3 * d)
		n.server.Restart(n.t)
		n.outlastPause()
	},
}

func (n *nemesis) replaceRandomWorker() {
	n.replace(n.randomWorker(rand.New(rand.NewPCG(n.config.Seed, uint64(n.grantCount())))))
}

// restartEmpty kills the server, which returns after d without any data.
func (n *nemesis) restartEmpty(d time.Duration) {
	n.deleteSnapshot()
	if !n.config.Remote { // only an older client pauses, and a command that carries its age may be delayed
		time.Sleep(uptimeError + n.config.LongestTTL())
	}
	n.server.Kill()
	time.Sleep(d)
	n.server.Restart(n.t)
	n.outlastPause()
}

// restartBeforeNewWorkers restarts the server without any data, and then replaces two workers.
// The others meanwhile lose their network, so that they use their leases to the end.
func (n *nemesis) restartBeforeNewWorkers(d time.Duration) {
	n.deleteSnapshot()
	n.awaitServed()
	onAllProxies((*redistest.Proxy).Silence)(n)
	n.server.Restart(n.t)
	n.replaceRandomWorker()
	time.Sleep(d)
	n.replaceRandomWorker()
	time.Sleep(n.config.LongestTTL() / 2)
	onAllProxies((*redistest.Proxy).Heal)(n)
	n.outlastPause()
}

func (n *nemesis) deleteSnapshot() {
	config, err := n.admin.ConfigGet(n.t.Context(), "dir").Result()
	require.NoError(n.t, err)
	require.NoError(n.t, os.RemoveAll(filepath.Join(config["dir"], "dump.rdb")))
}

// rollOut replaces the server with an empty one, which has run for longer than a pause by then.
//
// The pause covers a worker that is older than the new server, and has had a reply since that
// server's latest possible start. The worker computes that start from a reply, so it seems later
// by as much as faults delay that reply. The old server must not serve once a worker has reached
// the new one, so it stops just before the address moves.
func (n *nemesis) rollOut(d time.Duration) {
	const delayByFaults = 2 * time.Second // three of the longest in a row
	n.awaitServed()
	next := redistest.Start(n.t, n.server.Kind, nemesisArgs...)
	time.Sleep(uptimeError + max(n.config.LongestTTL(), delayByFaults) + d)
	n.awaitServed()
	n.server.Kill()
	n.moveAddress(next)
	_ = n.admin.Close()
	n.connectAdmin()
	n.outlastPause()
}

// awaitServed returns once every worker has had a reply to an acquire that it sent after this call.
func (n *nemesis) awaitServed() {
	since := history.Now()
	isIdle := func(p *process) bool { return !p.killed.Load() && time.Duration(p.lastServed.Load()) < since }
	allServed := func() bool { return !slices.ContainsFunc(n.workers, isIdle) }
	require.True(n.t, pollUntil(adminTimeout, allServed), "a worker was granted no lock")
}

// restartFromSnapshot kills the server, which returns with the data that it had d earlier.
func (n *nemesis) restartFromSnapshot(d time.Duration) {
	n.saveSnapshot(d)
	n.server.Restart(n.t)
	n.outlastPause()
}

// saveSnapshot saves a snapshot, and lets it age for d.
func (n *nemesis) saveSnapshot(d time.Duration) {
	n.do("save")
	time.Sleep(d)
}

// outlastPause lets the pause of a server that has just started pass, and requires grants after it.
func (n *nemesis) outlastPause() {
	time.Sleep(n.config.LongestTTL() + uptimeError)
	n.awaitGrants()
}

// Redis loses locks in crashes and rollouts, among the other random faults. The workers stay within
// what the pause covers: their address is not loopback, they have one TTL, and no claim outlasts it
// unless it is extended.
func TestNemesisOfRestarts(t *testing.T) {
	ofClients, ofServer := maps.Clone(clientFaults), maps.Clone(serverFaults)
	delete(ofClients, "client killed")
	for _, kind := range []string{
		"server killed, appendonly", "server killed, slow restart", "switchover by FAILOVER", "switchover by REPLICAOF",
	} {
		require.Contains(t, ofServer, kind)
		delete(ofServer, kind)
	}
	maps.Copy(ofServer, restartFaults)
	for name, permits := range map[string]int{"lock": 0, "semaphore": 3} {
		t.Run(name, func(t *testing.T) {
			w := nemesisWorld(t, permits, nemesisArgs)
			w.config.TTL, w.ttls = time.Second, []time.Duration{time.Second}
			w.config.Remote = true
			withClockFencing(&w.config)
			newNemesis(w).run(*nemesisTime/3, 1, ofClients, ofServer)
		})
	}
}
