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

	"github.com/lock/lock/internal/redistest"
)

const (
	standaloneTTL = 3 * time.Second
	// failoverTTL lets a lease outlast an election and the sync of a new replica.
	failoverTTL = 6 * time.Second
)

// lossyFault starts the servers for one trial.
type lossyFault func(t *testing.T) *deployment

// deployment is a set of servers, and a fault that can be injected once.
type deployment struct {
	// before and after are the primaries before and after the fault.
	before, after *redistest.Server
	ttl           time.Duration // also the grace period

	connect       func() redis.UniversalClient
	connectHolder func() redis.UniversalClient // nil means connect

	// checkpoint, if set, fixes the state that survives the fault.
	checkpoint func()
	// inject returns once there is a primary again. It replaces a promoted
	// replica at once, or WithReplicas would be safe only by granting nothing.
	inject func()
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

func standalone(t *testing.T) *deployment {
	s := redistest.Start(t, randomKind(t, redistest.Kinds()...))
	return &deployment{
		before: s, after: s, ttl: standaloneTTL,
		connect: func() redis.UniversalClient { return s.Client(t) },
	}
}

func flushOnce(t *testing.T) *deployment {
	d := standalone(t)
	d.inject = func() { ask(t, d.before, "FLUSHALL") }
	return d
}

// flushTwice flushes a primary and its replica, and does so again during the
// grace period.
func flushTwice(t *testing.T) *deployment {
	d := standalone(t)
	startReplica(t, d.before)
	d.inject = func() {
		ask(t, d.before, "FLUSHALL")
		time.Sleep(rand.N(d.ttl))
		ask(t, d.before, "FLUSHALL")
	}
	return d
}

func restartEmpty(t *testing.T) *deployment {
	d := standalone(t)
	d.inject = func() { d.before.Restart(t) }
	return d
}

func restartFromSnapshot(t *testing.T) *deployment {
	d := restartEmpty(t)
	d.checkpoint = func() { ask(t, d.before, "SAVE") }
	return d
}

// crashSentinelPrimary makes Sentinel promote a replica that lags.
func crashSentinelPrimary(t *testing.T) *deployment {
	s := redistest.StartSentinel(t)
	old, next := s.Primary(t), s.Replica(t)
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
func crashClusterPrimary(t *testing.T) *deployment {
	kind := randomKind(t, redistest.Redis7, redistest.Redis8, redistest.Valkey9)
	c := redistest.StartCluster(t, kind, 3)
	old := serverOf(t, c, lossyPrefix)
	next := addReplica(t, c, old)
	// A busy machine must neither cause an early failover nor prevent the real one.
	ask(t, next, "CONFIG", "SET",
		"cluster-replica-no-failover", "yes", "cluster-replica-validity-factor", 0)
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

// partitionPrimary promotes the replica and moves all clients there, except the
// holder's. The old primary keeps accepting its writes.
func partitionPrimary(t *testing.T) *deployment {
	d := standalone(t)
	d.after, d.ttl = startReplica(t, d.before), failoverTTL
	spare := redistest.Start(t, d.before.Kind)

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
		replicate(t, d.after, spare)
		proxy.Heal()
	}
	return d
}

// stopReplication leaves replica with all earlier writes and no later ones.
func stopReplication(t *testing.T, primary, replica *redistest.Server) {
	t.Helper()
	awaitSync(t, primary, replica)
	separate(t, primary, replica)
}
