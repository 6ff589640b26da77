package clienttest_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// migration moves one slot between the two primaries of a cluster, step by step.
type migration struct {
	slot           int
	source, target *redis.Client
}

// startCalmCluster returns a cluster whose nodes are not declared failed on a
// busy machine.
func startCalmCluster(t *testing.T, kind redistest.Kind, primaries int) *redistest.Cluster {
	t.Helper()
	cluster := redistest.StartCluster(t, kind, primaries)
	for _, server := range cluster.Servers {
		require.NoError(t, server.Client(t).ConfigSet(t.Context(), "cluster-node-timeout", "60000").Err())
	}
	return cluster
}

// newMigration prepares to move the slot of key, which has not moved before.
func newMigration(t *testing.T, cluster *redistest.Cluster, key string) *migration {
	t.Helper()
	m := &migration{source: cluster.Servers[0].Client(t), target: cluster.Servers[1].Client(t)}
	m.slot = int(testenv.Must(m.source.ClusterKeySlot(t.Context(), key).Result()))
	if m.source.Exists(t.Context(), key).Err() != nil { // MOVED
		m.source, m.target = m.target, m.source
	}
	return m
}

// begin opens the slot on both nodes, and moves no key.
func (m *migration) begin(t *testing.T) {
	t.Helper()
	ctx := t.Context()
	sourceID, targetID := m.source.ClusterMyID(ctx).Val(), m.target.ClusterMyID(ctx).Val()
	require.NoError(t, m.target.Do(ctx, "CLUSTER", "SETSLOT", m.slot, "IMPORTING", sourceID).Err())
	require.NoError(t, m.source.Do(ctx, "CLUSTER", "SETSLOT", m.slot, "MIGRATING", targetID).Err())
}

// move moves the slot's keys that contain text.
func (m *migration) move(t *testing.T, text string) {
	t.Helper()
	host, port, _ := net.SplitHostPort(m.target.Options().Addr)
	for _, key := range testenv.Must(m.source.ClusterGetKeysInSlot(t.Context(), m.slot, 100).Result()) {
		if strings.Contains(key, text) {
			require.NoError(t, m.source.Migrate(t.Context(), host, port, key, 0, time.Minute).Err())
		}
	}
}

// awaitQueued waits until one process is in the wait queue of name.
func awaitQueued(t *testing.T, l *lock.Locker, name string) {
	t.Helper()
	require.Eventually(t, func() bool {
		info, err := l.Inspect(t.Context(), name)
		return err == nil && info.Waiting == 1
	}, 30*time.Second, time.Millisecond)
}

// finish moves the remaining keys, and assigns the slot to the target.
func (m *migration) finish(t *testing.T) {
	t.Helper()
	m.move(t, "")
	targetID := m.target.ClusterMyID(t.Context()).Val()
	for _, node := range []*redis.Client{m.target, m.source} {
		require.NoError(t, node.Do(t.Context(), "CLUSTER", "SETSLOT", m.slot, "NODE", targetID).Err())
	}
}

// clusterKinds are the servers that tests of a cluster run on.
var clusterKinds = []redistest.Kind{redistest.Redis7, redistest.Redis88, redistest.Valkey9}

// onClusterKinds runs test in parallel on each kind of server.
func onClusterKinds(t *testing.T, test func(t *testing.T, kind redistest.Kind)) {
	for _, kind := range clusterKinds {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			test(t, kind)
		})
	}
}

// forbidAborts fails the test if a script of rdb touches a key that it may not.
// A retry would hide that from the caller.
func forbidAborts(t *testing.T, rdb *redis.ClusterClient) *redis.ClusterClient {
	rdb.AddHook(testenv.Hook(func(_ context.Context, _ redis.Cmder, send func() error) error {
		err := send()
		if err != nil && strings.Contains(err.Error(), "non local key") {
			t.Error(err)
		}
		return err
	}))
	return rdb
}

// The release pops the last entry and so deletes the queue, which its script may
// then no longer touch.
func TestReleaseDuringMigrationEmptiesQueue(t *testing.T) {
	onClusterKinds(t, func(t *testing.T, kind redistest.Kind) {
		cluster := startCalmCluster(t, kind, 2)
		for _, namespace := range []string{"", "semaphore:"} {
			for _, tc := range []lastWaiter{
				{name: "granted", granted: true},
				{name: "fenced", waiter: []lock.Option{lock.WithFencing()}},
				{name: "dead", entry: "token 1000 0  0 0 nobody"},
				{name: "early", holder: []lock.Option{lock.WithMinHold(time.Second)}},
			} {
				t.Run(namespace+tc.name, func(t *testing.T) { tc.run(t, cluster, namespace) })
			}
		}
	})
}

// lastWaiter describes the only waiter of a lock.
type lastWaiter struct {
	name           string
	holder, waiter []lock.Option
	entry          string // queued in place of a live waiter
	granted        bool   // the release itself grants it the lock
}

func (tc lastWaiter) run(t *testing.T, cluster *redistest.Cluster, namespace string) {
	newLocker := func(rdb *redis.ClusterClient, opts []lock.Option) *lock.Locker {
		if namespace != "" {
			return semaphore.New(rdb, 1, opts...)
		}
		return lock.New(rdb, opts...)
	}
	holder := newLocker(forbidAborts(t, cluster.Client(t)), tc.holder)
	key, queue := schema.LockAndQueueKeys(namespace, tc.name)
	m := newMigration(t, cluster, key)
	lk := testenv.Acquire(t, holder, tc.name)
	checked, done := make(chan struct{}), make(chan error, 1)
	if tc.entry != "" {
		done <- m.source.RPush(t.Context(), queue, tc.entry).Err()
	} else {
		go func() {
			done <- newLocker(cluster.Client(t), tc.waiter).Do(testenv.Within(t), tc.name,
				func(context.Context) error { <-checked; return nil })
		}()
	}
	awaitQueued(t, holder, tc.name)
	m.begin(t)
	testenv.Release(t, lk)
	if tc.granted {
		assert.EqualValues(t, 1, m.source.Exists(t.Context(), key).Val())
	}
	close(checked)
	m.finish(t)
	require.NoError(t, <-done)
}

// The waiter's departure deletes the queue, as a release's pop does.
func TestLastWaiterLeavesDuringMigration(t *testing.T) {
	t.Parallel()
	cluster := startCalmCluster(t, redistest.Redis7, 2)
	holder, waiter := lock.New(cluster.Client(t)), lock.New(forbidAborts(t, cluster.Client(t)))
	m := newMigration(t, cluster, holder.Key("n"))
	lk := testenv.Acquire(t, holder, "n")
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- waiter.Do(ctx, "n", noWork) }()
	awaitQueued(t, holder, "n")
	m.begin(t)
	cancel()
	require.ErrorIs(t, <-done, context.Canceled)
	testenv.Settle(t, waiter)
	testenv.Release(t, lk)
}
