package main

import (
	"context"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
)

// These tests check what docs/migration.md says about porting old code.

func TestMigrationOfCheckForLostLock(t *testing.T) {
	ctx, rdb := t.Context(), redistest.Start(t, redistest.Redis7).Client(t)
	bsm := must(redislock.Obtain(ctx, rdb, "bsm", time.Minute, nil))
	mutex := redsync.New(goredis.NewPool(rdb)).NewMutex("redsync", redsync.WithExpiry(time.Minute))
	require.NoError(t, mutex.TryLock())
	held := must(lock.New(rdb).Acquire(ctx, "new"))
	require.NoError(t, rdb.MSet(ctx, "bsm", "other", "redsync", "other", "lock:new", "other").Err())

	require.ErrorIs(t, bsm.Refresh(ctx, time.Minute, nil), redislock.ErrNotObtained)
	require.ErrorIs(t, bsm.Release(ctx), redislock.ErrLockNotHeld)
	for _, call := range []func() (bool, error){mutex.Extend, mutex.Unlock} {
		_, err := call()
		require.ErrorAs(t, err, new(*redsync.ErrTaken))
	}
	for _, err := range []error{held.Extend(ctx, time.Minute), held.Release(ctx)} {
		require.ErrorIs(t, err, lock.ErrLost)
		require.NotErrorIs(t, err, lock.ErrHeld)
	}
}

func TestMigrationOfReadWriteLock(t *testing.T) {
	ctx, rdb := t.Context(), redistest.Start(t, redistest.Redis7).Client(t)
	oldWriter := func() (*redislock.Lock, error) { return redislock.Obtain(ctx, rdb, sharedKey, time.Minute, nil) }
	_, write := rwlock.New(rdb)
	_, otherWrite := rwlock.New(rdb)
	nothing := func(context.Context) error { return nil }

	old := must(oldWriter())
	require.NoError(t, write.TryDo(ctx, sharedKey, nothing), "the old lock alone excludes no new writer")
	require.NoError(t, write.Do(ctx, sharedKey, func(context.Context) error { // holds both
		_, err := oldWriter()
		require.ErrorIs(t, err, redislock.ErrNotObtained)
		require.ErrorIs(t, otherWrite.TryDo(ctx, sharedKey, nothing), lock.ErrHeld)
		return nil
	}))
	require.NoError(t, old.Release(ctx))
}

func TestMigrationFromEvenNumberOfNodes(t *testing.T) {
	var nodes []redis.UniversalClient
	var pools []redsyncredis.Pool
	for range 4 {
		rdb := redistest.Start(t, redistest.Redis7).Client(t)
		nodes, pools = append(nodes, rdb), append(pools, goredis.NewPool(rdb))
	}
	ctx := t.Context()
	require.Panics(t, func() { redlock.New(nodes) })
	l := redlock.New(nodes[:3], lock.WithKey(func(name string) string { return name }))

	// Each side gets its smallest majority, so that the two share one node.
	mutex := redsync.New(pools...).NewMutex(sharedKey, redsync.WithExpiry(time.Minute))
	require.NoError(t, mutex.TryLock())
	require.NoError(t, nodes[0].Del(ctx, sharedKey).Err())
	_, err := l.TryAcquire(ctx, sharedKey)
	require.ErrorIs(t, err, lock.ErrHeld)
	require.NoError(t, l.Wait(ctx)) // until the failed vote is rolled back
	require.True(t, must(mutex.Unlock()))

	require.NoError(t, l.Do(ctx, sharedKey, func(context.Context) error {
		for _, node := range nodes[:3] { // Do starts as soon as a majority has voted
			require.Eventually(t, func() bool { return node.Exists(ctx, sharedKey).Val() == 1 },
				5*time.Second, time.Millisecond)
		}
		require.NoError(t, nodes[0].Del(ctx, sharedKey).Err())
		require.Error(t, mutex.TryLock())
		return nil
	}))
}
