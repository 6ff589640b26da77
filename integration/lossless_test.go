package integration

import (
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
	"github.com/lock/lock/internal/redistest"
)

const (
	contenders = 4  // worker processes that compete for one name
	minGrants  = 10 // per worker, before and after each change

	// recoveryTimeout allows for a loaded machine, but is well below the minute
	// after which clients reload their state anyway.
	recoveryTimeout = 15 * time.Second
)

// scenario starts servers and workers, and changes the topology under them.
type scenario func(t *testing.T, c worker.Config) *world

// A topology change that loses no data must never produce a second holder.
func TestLosslessTopologyChange(t *testing.T) {
	running := make(chan struct{}, runtime.NumCPU()) // each row runs about seven processes
	for _, tc := range []struct {
		name string
		run  scenario
	}{
		{"CLUSTER FAILOVER on Redis 7", switchInCluster(redistest.Redis7)},
		{"CLUSTER FAILOVER on Redis 8", switchInCluster(redistest.Redis8)},
		{"CLUSTER FAILOVER on Valkey 9", switchInCluster(redistest.Valkey9)},
		{"standalone FAILOVER", switchBehindAddress(failoverCommand, failoverCommand)},
		{"manual switch", switchBehindAddress(manualSwitch, manualSwitch)},
		{"old primary detached", switchBehindAddress(detachingSwitch)},
		{"Sentinel with writes paused", switchBySentinel},
		{"slot migration", migrateSlot},
		{"atomic slot migration", migrateSlotAtomically},
		{"replica added and removed", addAndRemoveReplica},
		{"restart with data", restartWithData},
	} {
		for kind, permits := range map[string]int{"lock": 0, "semaphore": 2} {
			t.Run(tc.name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				running <- struct{}{}
				t.Cleanup(func() { <-running })
				w := tc.run(t, worker.Config{
					Names: []string{"a"}, Permits: permits, TTL: 2 * time.Second, Goroutines: 2,
					MaxHold: 20 * time.Millisecond, Seed: uint64(time.Now().UnixNano()), DrawClient: true,
				})
				events := w.finish()
				r := history.Check(events, w.conditions())
				t.Log(r)
				w.requireNoViolations(r, events)
				require.Zero(t, r.MaxOverlap, "wall clock steps: %v", w.conditions().Lossy)
				w.requireNoKeys()
			})
		}
	}
}

func switchInCluster(kind redistest.Kind) scenario {
	return func(t *testing.T, c worker.Config) *world {
		cluster := redistest.StartCluster(t, kind, 1)
		primary := cluster.Servers[0]
		replica := addReplica(t, cluster, primary)
		w := contendInCluster(t, c, cluster, replica)
		for range 2 {
			clusterFailover(t, primary, replica)
			primary, replica = replica, primary
			w.expectQueueHandoff(primary)
		}
		return w
	}
}

func switchBehindAddress(steps ...switchover) scenario {
	return func(t *testing.T, c worker.Config) *world {
		w := newWorld(t, c)
		primary, replica := w.server, startReplica(t, w.server)
		w.startContenders(primary)
		for _, step := range steps {
			step(t, primary, replica)
			primary, replica = replica, primary
			w.moveAddress(primary)
			w.expectQueueHandoff(primary)
		}
		return w
	}
}

// switchBySentinel pauses writes, because SENTINEL FAILOVER alone leaves the old
// primary writable for a while.
func switchBySentinel(t *testing.T, c worker.Config) *world {
	s := redistest.StartSentinel(t)
	// The pause blocks Sentinel's connection too, which must not count as an outage.
	ask(t, s.Sentinel, "SENTINEL", "SET", redistest.SentinelName,
		"down-after-milliseconds", adminTimeout.Milliseconds())
	c.Addr, c.Sentinel = s.Sentinel.Addr(), redistest.SentinelName
	w := worldOf(t, c, s.Client(t))
	old, next := s.Primary(t), s.Replica(t)
	w.startContenders(old)
	switchWhilePaused(t, old, next, func() { s.Failover(t) })
	w.expectQueueHandoff(next)
	return w
}

func migrateSlot(t *testing.T, c worker.Config) *world {
	cluster := redistest.StartCluster(t, redistest.Redis7, 2)
	w := contendInCluster(t, c, cluster)
	refused := func(s *redistest.Server) bool {
		return strings.Contains(ask(t, s, "INFO", "errorstats"), "TRYAGAIN")
	}
	moveSlot(t, cluster, w.contendedKey(), func() {
		require.True(t, pollUntil(recoveryTimeout, func() bool {
			return slices.ContainsFunc(cluster.Servers, refused)
		}), "no worker met the split keys")
	})
	w.expectQueueHandoff(serverOf(t, cluster, w.contendedKey()))
	return w
}

func migrateSlotAtomically(t *testing.T, c worker.Config) *world {
	cluster := redistest.StartCluster(t, redistest.Valkey9, 2)
	w := contendInCluster(t, c, cluster)
	from, to := cluster.Servers[0], cluster.Servers[1]
	if serverOf(t, cluster, w.contendedKey()) == to {
		from, to = to, from
	}
	slot, err := from.Client(t).ClusterKeySlot(t.Context(), w.contendedKey()).Result()
	require.NoError(t, err)
	ask(t, from, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot,
		"NODE", ask(t, to, "CLUSTER", "MYID"))
	target := to.Client(t)
	require.True(t, pollUntil(adminTimeout, func() bool {
		return target.Exists(t.Context(), w.contendedKey()).Err() == nil // no longer MOVED
	}), "the slot did not move")
	w.expectQueueHandoff(to)
	return w
}

func addAndRemoveReplica(t *testing.T, c worker.Config) *world {
	w := newWorld(t, c)
	w.startContenders(w.server)
	replica := startReplica(t, w.server)
	w.expectQueueHandoff(w.server)
	replica.Kill()
	w.expectQueueHandoff(w.server)
	return w
}

func restartWithData(t *testing.T, c worker.Config) *world {
	w := newWorld(t, c)
	w.startContenders(w.server)
	admin := w.server.Client(t, func(o *redis.Options) {
		o.MaxRetries, o.ReadTimeout = -1, adminTimeout
	})
	require.NoError(t, admin.ShutdownSave(t.Context()).Err())
	w.server.Restart(t)
	w.expectQueueHandoff(w.server)
	return w
}

// contendInCluster starts workers on a cluster. It raises the node timeout, so
// that a slow machine cannot trigger an automatic, lossy failover.
func contendInCluster(
	t *testing.T, c worker.Config, cluster *redistest.Cluster, replicas ...*redistest.Server,
) *world {
	t.Helper()
	for _, s := range append(replicas, cluster.Servers...) {
		ask(t, s, "CONFIG", "SET", "cluster-node-timeout", adminTimeout.Milliseconds())
	}
	c.Addr, c.Cluster = cluster.Servers[0].Addr(), true
	w := worldOf(t, c, cluster.Client(t))
	w.startContenders(serverOf(t, cluster, w.contendedKey()))
	return w
}

func (w *world) contendedKey() string {
	if w.config.Permits > 0 {
		return "semaphore:lock:" + w.config.Names[0]
	}
	return "lock:" + w.config.Names[0]
}

// startContenders starts the workers and waits until all of them use the queue.
func (w *world) startContenders(primary *redistest.Server) {
	w.t.Helper()
	for range contenders {
		w.spawn()
	}
	w.expectQueueHandoff(primary)
}

// expectQueueHandoff waits until every worker is subscribed on the primary and
// receives published grants. A failure is not fatal, so that the history is
// still checked.
func (w *world) expectQueueHandoff(primary *redistest.Server) {
	w.t.Helper()
	rdb, began := primary.Client(w.t), time.Now()
	var channels []string
	if !pollUntil(recoveryTimeout, func() bool {
		var err error
		channels, err = rdb.PubSubShardChannels(w.t.Context(), w.contendedKey()+":{*}:*").Result()
		require.NoError(w.t, err)
		return len(channels) >= contenders
	}) {
		w.t.Errorf("%d of %d workers are subscribed on the primary", len(channels), contenders)
		return
	}
	w.t.Logf("all workers subscribed after %v", time.Since(began).Round(time.Millisecond))
	w.expectGrants("grants from the queue", func(e history.Event) bool { return e.Lasts > 0 })
}

// expectGrants waits until every worker has had minGrants more matching grants.
func (w *world) expectGrants(what string, match func(history.Event) bool) {
	w.t.Helper()
	since := history.Now()
	var counts map[int]int
	if !pollUntil(recoveryTimeout, func() bool {
		counts = w.countByWorker(func(e history.Event) bool {
			return e.Kind == history.Acquired && e.At > since && match(e)
		})
		for _, p := range w.workers {
			if counts[p.id] < minGrants {
				return false
			}
		}
		return true
	}) {
		w.t.Errorf("%s by worker: %v, want %d each", what, counts, minGrants)
	}
}
