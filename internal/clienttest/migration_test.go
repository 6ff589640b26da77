package clienttest_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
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

// The release pops the last entry and so deletes the queue, which its script may
// then no longer touch.
func TestReleaseDuringMigrationEmptiesQueue(t *testing.T) {
	for _, kind := range []redistest.Kind{redistest.Redis7, redistest.Redis88, redistest.Valkey9} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			cluster := startCalmCluster(t, kind, 2)
			for prefix, newLocker := range map[string]func(...lock.Option) *lock.Locker{
				"": func(opts ...lock.Option) *lock.Locker { return lock.New(cluster.Client(t), opts...) },
				"semaphore:": func(opts ...lock.Option) *lock.Locker {
					return semaphore.New(cluster.Client(t), 1, opts...)
				},
			} {
				for _, tc := range []struct {
					waiter string
					holder []lock.Option
					entry  string // queued in place of a live waiter
				}{
					{waiter: "live"},
					{waiter: "fenced"},
					{waiter: "dead", entry: "token 1000 0  0 0 nobody"},
					{waiter: "early", holder: []lock.Option{lock.WithMinHold(time.Second)}},
				} {
					name := strings.TrimSuffix(prefix, ":") + tc.waiter
					t.Run(prefix+tc.waiter, func(t *testing.T) {
						holder, rdb := newLocker(tc.holder...), cluster.Client(t)
						key, queue := schema.LockAndQueueKeys(prefix, name)
						lk := testenv.Acquire(t, holder, name)
						done := make(chan error, 1)
						m := newMigration(t, cluster, key)
						if tc.entry != "" {
							require.NoError(t, rdb.RPush(t.Context(), queue, tc.entry).Err())
							done <- nil
						} else {
							waiter := newLocker()
							if tc.waiter == "fenced" {
								waiter = newLocker(lock.WithFencing())
							}
							go func() {
								done <- waiter.Do(testenv.Within(t), name, func(context.Context) error { return nil })
							}()
						}
						awaitQueued(t, holder, name)
						m.begin(t)
						testenv.Release(t, lk)
						if tc.waiter == "fenced" { // its missing counter keeps it out until the end
							m.finish(t)
						}
						require.NoError(t, <-done)
					})
				}
			}
		})
	}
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
