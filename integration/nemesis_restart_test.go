package integration

// This file restarts Redis without the append-only file, under basic Lockers. Their pause
// after a restart must leave one holder, so the checker is told of no loss.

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
)

// uptimeError is how far the uptime that Redis reports may be from the true one. A pause
// can last that much longer than the TTL, and a Locker counts as new for that long.
const uptimeError = time.Second

// restartFaults replace the faults that need the append-only file or a replica. Each lasts
// until its pause is over. Workers are replaced here, between the restarts, because a new
// Locker cannot tell an empty restart from a first start.
var restartFaults = map[string]serverFault{
	"client killed":           func(n *nemesis, _ time.Duration) { n.replaceRandomWorker() },
	"server killed, empty":    func(n *nemesis, d time.Duration) { n.restartEmpty(d / 4) },
	"server killed, snapshot": (*nemesis).restartFromSnapshot,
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
	config, err := n.admin.ConfigGet(n.t.Context(), "dir").Result()
	require.NoError(n.t, err)
	require.NoError(n.t, os.RemoveAll(filepath.Join(config["dir"], "dump.rdb")))
	n.awaitOldLockers()
	n.server.Kill()
	time.Sleep(d)
	n.server.Restart(n.t)
	n.outlastPause()
}

// awaitOldLockers returns once no worker's Lockers count as new. A command carries their age
// as of its sending, and a network fault may delay it. After a TTL, its grant would be useless.
func (n *nemesis) awaitOldLockers() {
	isNew := func(p *process) bool {
		first := time.Duration(p.firstCall.Load())
		return !p.killed.Load() && (first == 0 || history.Now() < first+uptimeError+n.config.LongestTTL())
	}
	allOld := func() bool { return !slices.ContainsFunc(n.workers, isNew) }
	require.True(n.t, pollUntil(adminTimeout, allOld), "a worker has finished no call")
}

// restartFromSnapshot kills the server, which returns with the data that it had d earlier.
func (n *nemesis) restartFromSnapshot(d time.Duration) {
	n.saveSnapshot(d)
	n.server.Restart(n.t)
	n.outlastPause()
}

// saveSnapshot saves a snapshot, and lets it age for d. It first waits for a fence counter, which
// never expires, because Redis reports a snapshot without keys like an empty start.
func (n *nemesis) saveSnapshot(d time.Duration) {
	require.True(n.t, pollUntil(adminTimeout, func() bool { return n.grantCount() > 0 }), "no grant")
	n.do("save")
	time.Sleep(d)
}

// outlastPause lets the pause of a server that has just started pass, and requires grants after it.
func (n *nemesis) outlastPause() {
	time.Sleep(n.config.LongestTTL() + uptimeError)
	n.awaitGrants()
}

// Redis loses locks in crashes, among the other random faults. The workers stay within what the
// pause covers: they have one TTL, and no claim outlasts it unless it is extended.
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
			withClockFencing(&w.config)
			newNemesis(w).run(*nemesisTime/3, 1, ofClients, ofServer)
		})
	}
}
