package clienttest_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

// sleeper starts a waiter in real time, and returns once one of the servers
// shows a subscription or queue entry for name.
func sleeper(t *testing.T, l *lock.Locker, name string, servers ...*redistest.Server) *testenv.Waiter {
	t.Helper()
	w := &testenv.Waiter{Result: make(chan *lock.Lock, 1)}
	w.Context, w.Cancel = context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(w.Cancel)
	go func() {
		var lk *lock.Lock
		lk, w.Err = l.Acquire(w.Context, name)
		w.Result <- lk
	}()
	awaitListener(t, name, servers...)
	return w
}

func awaitListener(t *testing.T, name string, servers ...*redistest.Server) {
	t.Helper()
	require.Eventually(t, func() bool {
		for _, s := range servers {
			c := redis.NewClient(&redis.Options{Addr: s.Addr()})
			_, queue := schema.LockAndQueueKeys("", name)
			n := c.PubSubShardNumSub(t.Context(), "lock:"+name).Val()["lock:"+name] + c.LLen(t.Context(), queue).Val()
			_ = c.Close()
			if n > 0 {
				return true
			}
		}
		return false
	}, 30*time.Second, 5*time.Millisecond, "no subscriber for %s", name)
}

// owner returns the node that has a lock's slot.
func owner(t *testing.T, cluster *redistest.Cluster, name string) *redistest.Server {
	t.Helper()
	slot := schema.Slot("lock:" + name)
	shards, err := cluster.Servers[0].Client(t).ClusterShards(t.Context()).Result()
	require.NoError(t, err)
	for _, shard := range shards {
		for _, r := range shard.Slots {
			if int(r.Start) > slot || slot > int(r.End) {
				continue
			}
			for _, s := range cluster.Servers {
				if strings.HasSuffix(s.Addr(), fmt.Sprint(":", shard.Nodes[0].Port)) {
					return s
				}
			}
		}
	}
	t.Fatal("no owner of the slot")
	return nil
}
