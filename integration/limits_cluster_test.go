package integration_test

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

const slot = 6805 // of the prefix

// startCluster returns a cluster of two primaries, the one that has the
// prefix's slot, and the other. Neither is declared failed on a busy machine.
func startCluster(t *testing.T) (cluster *redistest.Cluster, owner, other *redistest.Server) {
	t.Helper()
	cluster = redistest.StartCluster(t, redistest.Redis7, 2)
	for _, server := range cluster.Servers {
		do(t, server, "CONFIG", "SET", "cluster-node-timeout", period.Milliseconds())
	}
	return cluster, cluster.Servers[0], cluster.Servers[1]
}

// clusterClient returns a client that discovers the cluster through one node.
func clusterClient(t *testing.T, cluster *redistest.Cluster, seed *redistest.Server) *redis.ClusterClient {
	return cluster.Client(t, func(o *redis.ClusterOptions) { o.Addrs = []string{seed.Addr()} })
}

// beginMigration opens the prefix's slot on both nodes, and moves no key.
func beginMigration(t *testing.T, source, target *redistest.Server) {
	t.Helper()
	do(t, target, "CLUSTER", "SETSLOT", slot, "IMPORTING", do(t, source, "CLUSTER", "MYID"))
	do(t, source, "CLUSTER", "SETSLOT", slot, "MIGRATING", do(t, target, "CLUSTER", "MYID"))
}

func migrate(t *testing.T, source, target *redistest.Server, key string) {
	t.Helper()
	host, port, _ := net.SplitHostPort(target.Addr())
	require.Equal(t, "OK", do(t, source, "MIGRATE", host, port, key, 0, timeout.Milliseconds()))
}

// awaitFlag waits until observer lists the node with the given ID with a flag.
func awaitFlag(t *testing.T, observer *redistest.Server, id, flag string) {
	t.Helper()
	await(t, "the flag "+flag, func() bool {
		for line := range strings.Lines(do(t, observer, "CLUSTER", "NODES")) {
			if fields := strings.Fields(line); fields[0] == id {
				return strings.Contains(fields[2], flag)
			}
		}
		return false
	})
}

func TestSlotMigrationDelaysFreeLockWithGracePeriod(t *testing.T) {
	cluster, source, target := startCluster(t)
	skipGracePeriod(t, source)
	beginMigration(t, source, target)
	locker := newLocker(cluster.Client(t), lock.WithGracePeriod(3*time.Second))

	acquired := make(chan error, 1)
	go func() {
		_, err := locker.Acquire(t.Context(), "job")
		acquired <- err
	}()
	await(t, "a refusal", func() bool { return strings.Contains(do(t, source, "INFO", "errorstats"), "TRYAGAIN") })
	_, err := locker.TryAcquire(t.Context(), "other")
	require.ErrorContains(t, err, "TRYAGAIN")

	migrate(t, source, target, epochKey)
	for _, server := range []*redistest.Server{target, source} {
		do(t, server, "CLUSTER", "SETSLOT", slot, "NODE", do(t, target, "CLUSTER", "MYID"))
	}
	require.NoError(t, <-acquired)
}

func TestAbandonedSlotMigration(t *testing.T) {
	// interrupt moves the holder's key but not the epoch key. The target then
	// fails over to a replica that has not received the key, and rejoins.
	interrupt := func(t *testing.T) (source *redistest.Server, holder *lock.Lock, contender *lock.Locker) {
		cluster, source, target := startCluster(t)
		sourceReplica := cluster.StartReplica(t, source)
		replica := cluster.StartReplica(t, target)
		skipGracePeriod(t, source)
		holder = acquire(t, newLocker(cluster.Client(t), lock.WithReplicas(1)))

		do(t, replica, "CONFIG", "SET", "masterauth", "wrong") // keeps it from reconnecting
		do(t, replica, "CLIENT", "KILL", "TYPE", "master")
		beginMigration(t, source, target)
		migrate(t, source, target, lockKey)
		targetID, replicaID := do(t, target, "CLUSTER", "MYID"), do(t, replica, "CLUSTER", "MYID")
		target.Kill()
		do(t, replica, "CLUSTER", "FAILOVER", "TAKEOVER")
		awaitFlag(t, source, replicaID, "master")
		target.Restart(t)
		for _, observer := range []*redistest.Server{source, sourceReplica, target, replica} {
			awaitFlag(t, observer, replicaID, "master")
			awaitFlag(t, observer, targetID, "slave")
		}
		return source, holder, newLocker(clusterClient(t, cluster, source), lock.WithReplicas(1))
	}

	t.Run("admits a second holder", func(t *testing.T) {
		source, holder, contender := interrupt(t)
		redisCLI(t, "--cluster", "fix", source.Addr())
		requireSecondHolder(t, holder, contender)
	})
	t.Run("after deleting the epoch key starts a grace period", func(t *testing.T) {
		source, holder, contender := interrupt(t)
		require.Equal(t, "1", do(t, source, "DEL", epochKey))

		// While the slot is open, no client can start the period too early.
		_, err := contender.TryAcquire(t.Context(), "job")
		require.Error(t, err)
		require.Equal(t, "0", do(t, source, "CLUSTER", "COUNTKEYSINSLOT", slot))

		redisCLI(t, "--cluster", "fix", source.Addr())
		requireRefused(t, contender, lock.ErrGracePeriod)
		await(t, "the holder to restore its key", func() bool { return holder.Extend(t.Context(), period) == nil })
	})
}

func TestTakeoverByRestartedReplica(t *testing.T) {
	// crash loses a primary, whose address a new node takes, and restarts its
	// replica from a snapshot that lacks the holder's key.
	crash := func(t *testing.T, opts ...lock.Option) (*redistest.Server, *lock.Lock, *lock.Locker) {
		cluster, primary, _ := startCluster(t)
		replica := cluster.StartReplica(t, primary)
		skipGracePeriod(t, primary)
		primary.AwaitReplica(t)
		do(t, replica, "SAVE")
		holder := acquire(t, newLocker(cluster.Client(t), opts...))

		id := do(t, primary, "CLUSTER", "MYID")
		dir := primary.Client(t).ConfigGet(t.Context(), "dir").Val()["dir"]
		do(t, replica, "CONFIG", "SET", "masterauth", "wrong") // keeps it from copying the new node
		primary.Kill()
		require.NoError(t, os.Remove(filepath.Join(dir, "nodes.conf")))
		primary.Restart(t)
		awaitFlag(t, replica, id, "noaddr")
		do(t, replica, "CLUSTER", "SAVECONFIG")
		replica.Restart(t)
		do(t, replica, "CONFIG", "SET", "cluster-node-timeout", period.Milliseconds())
		return replica, holder, newLocker(clusterClient(t, cluster, replica), opts...)
	}

	t.Run("admits a second holder", func(t *testing.T) {
		replica, holder, contender := crash(t)
		require.Error(t, replica.Client(t).Del(t.Context(), epochKey).Err(), "a replica cannot start a grace period")
		do(t, replica, "CLUSTER", "FAILOVER", "TAKEOVER")
		requireSecondHolder(t, holder, contender)
	})
	t.Run("after a grace period finds no holder", func(t *testing.T) {
		const shortPeriod = 5 * time.Second
		replica, holder, contender := crash(t, lock.WithGracePeriod(shortPeriod))
		time.Sleep(shortPeriod) // the remedy
		require.False(t, holder.Valid())
		do(t, replica, "CLUSTER", "FAILOVER", "TAKEOVER")
		acquire(t, contender)
	})
}
