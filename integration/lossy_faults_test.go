package integration

// This file holds the faults that lose acknowledged writes.

import (
	"context"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

const (
	standaloneTTL = 3 * time.Second
	// failoverTTL lets a lease outlast an election and the sync of a new replica.
	failoverTTL = 6 * time.Second
)

// lossyFault starts the servers for one trial. The primary gets the given
// number of replicas, or one if that is zero and the fault needs one.
type lossyFault func(t *testing.T, replicas int) *deployment

// deployment is a set of servers, and a fault that can be injected once.
type deployment struct {
	// before and after are the primaries before and after the fault.
	before, after *redistest.Server
	ttl           time.Duration // also the grace period
	lockerAge     time.Duration // the least age of the Lockers at the fault

	connect       func() redis.UniversalClient
	connectHolder func() redis.UniversalClient // nil means connect

	// checkpoint, if set, fixes the state that survives the fault.
	checkpoint func()
	// inject returns once there is a primary again. It replaces a promoted
	// replica, or WithReplicas would be safe only by granting nothing.
	inject func()
	// finishLoad is set by an inject that leaves the old primary loading its data.
	finishLoad func()
}

// randomKind picks a server program, and logs it if the test fails.
func randomKind(t *testing.T, kinds ...redistest.Kind) redistest.Kind {
	kind := kinds[rand.N(len(kinds))]
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("server:", kind)
		}
	})
	return kind
}

func standalone(t *testing.T, replicas int) *deployment {
	s := redistest.Start(t, randomKind(t, redistest.Kinds()...))
	d := &deployment{
		before: s, after: s, ttl: standaloneTTL,
		connect: func() redis.UniversalClient { return s.Client(t) },
	}
	for range replicas {
		startReplica(t, s)
	}
	return d
}

func flushOnce(t *testing.T, replicas int) *deployment {
	d := standalone(t, replicas)
	d.inject = func() { ask(t, d.before, "FLUSHALL") }
	return d
}

// flushTwice flushes a primary and its replica, and does so again during the
// grace period.
func flushTwice(t *testing.T, replicas int) *deployment {
	d := standalone(t, max(replicas, 1))
	d.inject = func() {
		ask(t, d.before, "FLUSHALL")
		time.Sleep(rand.N(d.ttl))
		ask(t, d.before, "FLUSHALL")
	}
	return d
}

func restartEmpty(t *testing.T, replicas int) *deployment {
	d := standalone(t, replicas)
	if replicas > 0 {
		d.ttl = failoverTTL
	}
	d.lockerAge = uptimeError + time.Second // a command carries their age, and may take a second to arrive
	d.inject = func() { d.before.Restart(t) }
	return d
}

func restartFromSnapshot(t *testing.T, replicas int) *deployment {
	d := restartEmpty(t, replicas)
	if d.before.Kind != redistest.Redis6 { // it does not report a snapshot
		d.lockerAge = 0
	}
	d.checkpoint = func() { ask(t, d.before, "SAVE") }
	return d
}

// crashSentinelPrimary makes Sentinel promote a replica that lags.
func crashSentinelPrimary(t *testing.T, replicas int) *deployment {
	old := redistest.Start(t, redistest.Redis7)
	next := startReplica(t, old)
	all := []*redistest.Server{next}
	for range replicas - 1 { // these confirm the writes that next lacks
		all = append(all, startReplica(t, old, "--replica-priority", "0"))
	}
	s := redistest.Monitor(t, 1, old, all...)
	downAfter := func(d time.Duration) {
		ask(t, s.Sentinel, "SENTINEL", "SET", redistest.SentinelName,
			"down-after-milliseconds", d.Milliseconds())
	}
	downAfter(time.Hour) // a busy machine must not cause an early failover
	return &deployment{
		before: old, after: next, ttl: failoverTTL,
		connect:    func() redis.UniversalClient { return s.Client(t) },
		checkpoint: func() { stopReplication(t, old, next) },
		inject: func() {
			old.Kill()
			downAfter(time.Second)
			promoted := func() bool { return infoField(t, next, "role") == "master" }
			if !pollUntil(2*failoverTTL, promoted) {
				// Sentinel rejects a replica whose link failed more than ten
				// down-after periods before the primary did.
				t.Log("the machine stalled; requesting the failover")
				downAfter(time.Hour)
				sentinel := s.Sentinel.Client(t)
				pollUntil(adminTimeout, func() bool {
					sentinel.Do(t.Context(), "SENTINEL", "FAILOVER", redistest.SentinelName)
					return promoted()
				})
			}
			s.AwaitFailover(t, old)
			downAfter(time.Hour) // after a second failover, next could not replicate
			old.Restart(t)
			replicate(t, next, old) // Sentinel would take several seconds
		},
	}
}

// crashClusterPrimary makes a cluster elect a replica that lags.
func crashClusterPrimary(t *testing.T, replicas int) *deployment {
	kind := randomKind(t, redistest.Redis7, redistest.Redis8, redistest.Valkey9)
	c := redistest.StartCluster(t, kind, 3)
	old := serverOf(t, c, lossyPrefix)
	next := addReplica(t, c, old)
	// A busy machine must neither cause an early failover nor prevent the real one.
	ask(t, next, "CONFIG", "SET",
		"cluster-replica-no-failover", "yes", "cluster-replica-validity-factor", 0)
	for range replicas - 1 { // these confirm the writes that next lacks
		ask(t, c.StartReplica(t, old), "CONFIG", "SET",
			"cluster-replica-no-failover", "yes", "cluster-node-timeout", 500)
	}
	return &deployment{
		before: old, after: next, ttl: failoverTTL,
		connect:    func() redis.UniversalClient { return c.Client(t) },
		checkpoint: func() { stopReplication(t, old, next) },
		inject: func() {
			old.Kill()
			ask(t, next, "CONFIG", "SET", "cluster-replica-no-failover", "no")
			awaitField(t, next, "role", "master")
			old.Restart(t) // rejoins as a replica
			ask(t, old, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
		},
	}
}

// restartClusterPrimarySlowly is crashClusterPrimary, but the old primary returns at once,
// and loads its data for the rest of the trial. So it cannot replace the promoted replica.
func restartClusterPrimarySlowly(t *testing.T, replicas int) *deployment {
	d := crashClusterPrimary(t, replicas)
	d.inject = func() {
		d.finishLoad = d.before.RestartSlowly(t)
		ask(t, d.after, "CONFIG", "SET", "cluster-replica-no-failover", "no")
		awaitField(t, d.after, "role", "master")
		if replicas > 1 { // a majority's grace period begins only then
			d.after.AwaitReplica(t)
		}
	}
	return d
}

// partitionPrimary promotes the replica and moves all clients there, except the
// holder's. The old primary keeps accepting its writes.
func partitionPrimary(t *testing.T, replicas int) *deployment {
	return promoteReplica(t, replicas, func(*deployment) {})
}

// moveReplicaLate is partitionPrimary, but the other replica confirms the
// holder's renewals on the old primary for two more periods.
func moveReplicaLate(t *testing.T, _ int) *deployment {
	return promoteReplica(t, 2, func(d *deployment) { time.Sleep(2 * d.ttl) })
}

// moveReplicaAfterGrant is moveReplicaLate, but a Locker that has only
// WithGracePeriod first starts a period on the new primary, and waits it out.
func moveReplicaAfterGrant(t *testing.T, _ int) *deployment {
	return promoteReplica(t, 2, func(d *deployment) {
		other := lock.New(d.after.Client(t), lock.WithPrefix(lossyPrefix),
			lock.WithTTL(d.ttl), lock.WithGracePeriod(d.ttl), lock.WithMaxWait(adminTimeout))
		require.NoError(t, other.Do(t.Context(), "other", func(context.Context) error { return nil }))
		time.Sleep(d.ttl)
	})
}

// promoteReplica implements the partitions. The new primary has no replica
// until meanwhile returns.
func promoteReplica(t *testing.T, replicas int, meanwhile func(*deployment)) *deployment {
	d := standalone(t, 0)
	d.after, d.ttl = startReplica(t, d.before), failoverTTL
	third := redistest.Start(t, d.before.Kind)
	if replicas > 1 {
		replicate(t, d.before, third)
		awaitSync(t, d.before, third)
	}

	var primary atomic.Pointer[redistest.Server]
	primary.Store(d.before)
	proxy := redistest.NewProxy(t, func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", primary.Load().Addr())
	})
	d.connectHolder = d.connect
	d.connect = func() redis.UniversalClient { return proxy.Client(t) }
	d.checkpoint = func() { stopReplication(t, d.before, d.after) }
	d.inject = func() {
		proxy.RefuseAll()
		primary.Store(d.after)
		ask(t, d.after, "REPLICAOF", "NO", "ONE")
		proxy.Heal()
		meanwhile(d)
		replicate(t, d.after, third)
	}
	return d
}

// stopReplication leaves replica with all earlier writes and no later ones.
func stopReplication(t *testing.T, primary, replica *redistest.Server) {
	t.Helper()
	awaitSync(t, primary, replica)
	separate(t, primary, replica)
}
