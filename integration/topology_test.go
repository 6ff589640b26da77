package integration

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/internal/redistest"
)

// ask runs an admin command on one server, and returns the reply if it is a string.
func ask(t *testing.T, s *redistest.Server, args ...any) string {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: s.Addr(), ReadTimeout: adminTimeout})
	defer rdb.Close()
	v, err := rdb.Do(context.Background(), args...).Result()
	require.NoError(t, err, "%v", args)
	text, _ := v.(string)
	return text
}

// longTTL is so long that a failover completes within a third of it, before the holder's
// next renewal reveals the loss.
const longTTL = 15 * time.Second

const slowClusterRestart = "cluster: a primary restarts slowly, its replica takes over"

// clusterFaults runs the cases on a cluster of three primaries.
func clusterFaults(t *testing.T) {
	cases := []faultCase{
		{fault: "cluster: slots move (MOVED, ASK)"},
		{fault: "cluster: a primary killed, its replica takes over", overlap: true},
		{
			fault:   "cluster: the same, while leases last that the replica lacks",
			overlap: true, mustOverlap: true, wantErrors: []string{"release lock lost"},
		},
		{fault: slowClusterRestart, overlap: true},
	}
	for _, r := range cases {
		t.Run(r.fault, func(t *testing.T) {
			c := redistest.StartCluster(t, redistest.Redis7, 3)
			n := &nemesis{world: worldOf(t, r.config(), c.Client(t))}
			n.config.Addr, n.config.Cluster = c.Servers[0].Addr(), true
			r.inject = func(n *nemesis) {
				for range 3 {
					for _, name := range n.names() {
						moveSlot(t, c, "lock:"+name)
					}
				}
			}
			if r.fault == slowClusterRestart {
				r.inject = takeoverDuringLoad(n, c)
			} else if r.overlap {
				r.inject = takeover(n, c, r.mustOverlap)
			}
			n.runCase(r)
		})
	}
}

// takeover returns a fault that kills the primary of all Kept names. If lagging is set,
// its replica takes over without their locks.
func takeover(n *nemesis, c *redistest.Cluster, lagging bool) func(*nemesis) {
	t := n.t
	t.Helper()
	primary, replica := replicateKept(n, c)
	if lagging {
		separate(t, primary, replica)
	}
	return func(n *nemesis) {
		if lagging {
			requireLagging(t, primary, replica)
		}
		killed := history.Now()
		primary.Kill()
		awaitInfo(t, replica, "role:master")
		n.endLoss()
		if lagging {
			n.awaitNotified(killed)
		}
	}
}

// takeoverDuringLoad returns a fault that restarts the primary of all Kept names. They
// must be granted again while it is still loading.
func takeoverDuringLoad(n *nemesis, c *redistest.Cluster) func(*nemesis) {
	primary, replica := replicateKept(n, c)
	return func(n *nemesis) {
		finish := primary.RestartSlowly(n.t)
		awaitInfo(n.t, replica, "role:master")
		n.endLoss()
		promoted := history.Now()
		resumed := func(e history.Event) bool {
			return e.Kind == history.Acquired && e.At > promoted && slices.Contains(n.config.Kept, e.Name)
		}
		require.True(n.t, pollUntil(resumeLimit, func() bool { return len(n.countByWorker(resumed)) > 0 }),
			"no grant on the new primary")
		sleep(faultTTL)
		finish()
	}
}

// resumeLimit is how soon after a promotion calls must resume, apart from a grace period.
const resumeLimit = 2 * time.Second

// replicateKept puts all Kept names on one primary, and adds a replica to it.
func replicateKept(n *nemesis, c *redistest.Cluster) (primary, replica *redistest.Server) {
	n.t.Helper()
	n.config.Kept = []string{"{k}1", "{k}2"}
	primary = serverOf(n.t, c, "lock:{k}")
	if primary == c.Servers[0] { // the workers' seed node must survive
		n.config.Addr = c.Servers[1].Addr()
	}
	return primary, addReplica(n.t, c, primary)
}

// serverOf returns the primary of a key.
func serverOf(t *testing.T, c *redistest.Cluster, key string) *redistest.Server {
	t.Helper()
	node, err := c.Client(t).MasterForKey(context.Background(), key)
	require.NoError(t, err)
	for _, s := range c.Servers {
		if s.Addr() == node.Options().Addr {
			return s
		}
	}
	t.Fatalf("no server of %s", key)
	return nil
}

// moveSlot moves the slot of a key to the next primary, key by key, while it is in use.
func moveSlot(t *testing.T, c *redistest.Cluster, key string, afterEachKey ...func()) {
	t.Helper()
	from := serverOf(t, c, key)
	to := c.Servers[0]
	for i, s := range c.Servers {
		if s == from {
			to = c.Servers[(i+1)%len(c.Servers)]
		}
	}
	rdb := redis.NewClient(&redis.Options{Addr: from.Addr()})
	defer rdb.Close()
	ctx := context.Background()
	slot := strconv.FormatInt(rdb.ClusterKeySlot(ctx, key).Val(), 10)
	host, port, _ := net.SplitHostPort(to.Addr())
	ask(t, to, "CLUSTER", "SETSLOT", slot, "IMPORTING", ask(t, from, "CLUSTER", "MYID"))
	ask(t, from, "CLUSTER", "SETSLOT", slot, "MIGRATING", ask(t, to, "CLUSTER", "MYID"))
	sleep(20 * time.Millisecond) // let commands hit the migrating slot
	n, _ := strconv.Atoi(slot)
	for {
		keys, err := rdb.ClusterGetKeysInSlot(ctx, n, 100).Result()
		require.NoError(t, err)
		if len(keys) == 0 {
			break
		}
		for _, k := range keys {
			_ = rdb.Do(ctx, "MIGRATE", host, port, k, 0, 5000).Err() // it may be gone by now
			for _, f := range afterEachKey {
				f()
			}
		}
	}
	for _, s := range []*redistest.Server{to, from} {
		ask(t, s, "CLUSTER", "SETSLOT", slot, "NODE", ask(t, to, "CLUSTER", "MYID"))
	}
}

// addReplica adds a replica to a primary, and waits until it has synced and all nodes
// know it.
func addReplica(t *testing.T, c *redistest.Cluster, primary *redistest.Server) *redistest.Server {
	t.Helper()
	r := redistest.StartNode(t, primary.Kind)
	for _, s := range append([]*redistest.Server{r}, c.Servers...) {
		// Nodes ping each other twice per timeout, so a short one spreads the news
		// sooner.
		ask(t, s, "CONFIG", "SET", "cluster-node-timeout", "500")
	}
	host, port, _ := net.SplitHostPort(primary.Addr())
	ask(t, r, "CLUSTER", "MEET", host, port, primary.BusPort())
	id := ask(t, primary, "CLUSTER", "MYID")
	rdb := redis.NewClient(&redis.Options{Addr: r.Addr()})
	defer rdb.Close()
	require.Eventually(t, func() bool { return rdb.Do(context.Background(), "CLUSTER", "REPLICATE", id).Err() == nil },
		20*time.Second, 50*time.Millisecond)
	awaitInfo(t, r, "master_link_status:up")
	for _, s := range c.Servers {
		require.Eventually(t, func() bool {
			return strings.Contains(ask(t, s, "CLUSTER", "NODES"), "slave "+id)
		}, 20*time.Second, 20*time.Millisecond)
	}
	return r
}

// awaitInfo waits until INFO replication contains text.
func awaitInfo(t *testing.T, s *redistest.Server, text string) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Contains(ask(t, s, "INFO", "replication"), text) },
		20*time.Second, 20*time.Millisecond)
}

// separate breaks replication permanently. The other nodes still see the replica as
// alive, so it can be promoted.
func separate(t *testing.T, primary, replica *redistest.Server) {
	t.Helper()
	ask(t, replica, "CONFIG", "SET", "masterauth", "wrong")
	rdb := redis.NewClient(&redis.Options{Addr: primary.Addr()})
	defer rdb.Close()
	require.NoError(t, rdb.Do(context.Background(), "CLIENT", "KILL", "TYPE", "replica").Err())
	awaitInfo(t, replica, "master_link_status:down")
}

// requireLagging checks that the primary has locks and the replica has none.
func requireLagging(t *testing.T, primary, replica *redistest.Server) {
	t.Helper()
	held := func(s *redistest.Server) int {
		rdb := redis.NewClient(&redis.Options{Addr: s.Addr()})
		defer rdb.Close()
		return len(rdb.Keys(context.Background(), "lock:*k*").Val())
	}
	require.NotZero(t, held(primary))
	require.Zero(t, held(replica))
}

// awaitNotified waits until everyone who held one of Kept at the given time has been
// notified of the loss or has released the lock.
func (n *nemesis) awaitNotified(since time.Duration) {
	n.t.Helper()
	require.Eventually(n.t, func() bool { return n.holders(since) == 0 }, longTTL+time.Second, 50*time.Millisecond)
}

// holders counts the holders of Kept from before then that still consider their locks
// valid.
func (n *nemesis) holders(then time.Duration) int {
	n.world.mu.Lock()
	defer n.world.mu.Unlock()
	type id struct{ worker, grant int }
	held := map[id]bool{}
	for _, e := range slices.Concat(n.events...) {
		switch {
		case e.Kind == history.Acquired && e.At < then && slices.Contains(n.config.Kept, e.Name):
			held[id{e.Worker, e.Grant}] = true
		case e.Kind == history.Lost || e.Kind == history.Release:
			delete(held, id{e.Worker, e.Grant})
		}
	}
	return len(held)
}

// sentinelFaults runs failovers that lose locks. Either the primary is paused and returns
// as a replica, or it is killed while it has leases that the replica lacks.
func sentinelFaults(t *testing.T) {
	cases := []faultCase{
		{fault: "Sentinel: failover, the lock on the lost side", overlap: true},
		{
			fault:   "Sentinel: failover, while leases last that the replica lacks",
			overlap: true, mustOverlap: true, wantErrors: []string{"release lock lost"},
		},
	}
	for _, r := range cases {
		t.Run(r.fault, func(t *testing.T) {
			s := redistest.StartSentinel(t)
			config := r.config()
			config.Addr, config.Sentinel = s.Sentinel.Addr(), redistest.SentinelName
			n := &nemesis{world: worldOf(t, config, s.Client(t))}
			old, replica := s.Primary(t), s.Replica(t)
			if r.mustOverlap {
				ask(t, s.Sentinel, "SENTINEL", "SET", redistest.SentinelName, "down-after-milliseconds", "500")
				separate(t, old, replica)
				r.inject = func(*nemesis) {
					requireLagging(t, old, replica)
					killed := history.Now()
					old.Kill()
					s.AwaitFailover(t, old)
					n.endLoss()
					n.awaitNotified(killed)
				}
			} else {
				r.inject = func(*nemesis) {
					ask(t, replica, "CONFIG", "SET", "repl-timeout", "3600")
					old.Pause()
					s.AwaitFailover(t, old)
					old.Resume()
					sleep(time.Second)
				}
			}
			n.runCase(r)
		})
	}
}

// When a lock's primary dies, the lock is renewed on the promoted replica. On its own,
// go-redis would keep sending to the dead node for a minute.
func TestRenewAfterClusterFailover(t *testing.T) {
	const ttl = 8 * time.Second
	c := redistest.StartCluster(t, redistest.Redis7, 3)
	primary := serverOf(t, c, "lock:n")
	replica := addReplica(t, c, primary)
	rdb := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs:                 []string{c.Servers[0].Addr(), c.Servers[1].Addr(), c.Servers[2].Addr()},
		ContextTimeoutEnabled: true,
	})
	defer rdb.Close()
	l := lock.New(rdb, lock.WithTTL(ttl))
	lk, err := l.Acquire(t.Context(), "n")
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		return strings.Contains(ask(t, replica, "INFO", "keyspace"), "keys=1,")
	}, ttl/4, 10*time.Millisecond)
	deadline := lk.Deadline()
	primary.Kill()
	awaitInfo(t, replica, "role:master")
	require.Eventually(t, func() bool { return lk.Deadline().After(deadline) },
		time.Until(deadline), 10*time.Millisecond, "the lock was not renewed")
	next, err := l.Acquire(t.Context(), "another{lock:n}")
	require.NoError(t, err)
	require.NoError(t, next.Release(t.Context()))
	require.NoError(t, lk.Release(t.Context()))
	require.NoError(t, l.Wait(t.Context()))
}
