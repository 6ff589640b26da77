package guides

// These tests call the functions that the guides declare.

import (
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// use gives the guides' code another client and Locker until the test ends.
func use(t *testing.T, client *redis.Client, opts ...lock.Option) {
	oldClient, oldLocker := rdb, locker
	rdb, locker = client, lock.New(client, opts...)
	t.Cleanup(func() {
		testenv.Settle(t, locker)
		rdb, locker = oldClient, oldLocker
	})
}

func balance(account string) string { return "{bank}:balance:" + account }

func TestMoveAppliesEachIDOnce(t *testing.T) {
	ctx, direct, proxy := t.Context(), rdb, redistest.ProxyTo(t, addr)
	use(t, proxy.Client(t, func(o *redis.Options) { o.PoolSize = 1 })) // a read that bypasses tx gets no connection
	require.NoError(t, direct.Set(ctx, balance("alice"), 100, time.Hour).Err())
	require.NoError(t, direct.Set(ctx, balance("bob"), 0, time.Hour).Err())

	proxy.On(redistest.Cmd("EXEC"), redistest.DropReply()).Times(1)
	outcome, err := move(ctx, "lost reply", "alice", "bob", 10)
	require.Error(t, err)
	require.Empty(t, outcome)
	require.Equal(t, "applied", testenv.Must(move(ctx, "lost reply", "alice", "bob", 10)))

	require.Equal(t, idLifetime, direct.TTL(ctx, "{bank}:outcome:lost reply").Val().Round(time.Hour))

	// Someone else changes a key just before the write.
	for id, key := range map[string]string{"x": "{bank}:outcome:x", "y": balance("alice"), "z": balance("bob")} {
		write := proxy.On(redistest.Cmd("MULTI"), redistest.HoldRequest()).Times(1)
		var first sync.WaitGroup
		first.Go(func() {
			_, err := move(ctx, id, "alice", "bob", 20)
			assert.ErrorIs(t, err, redis.TxFailedErr, key)
		})
		write.Wait(t, 1)
		require.NoError(t, direct.IncrBy(ctx, key, 0).Err())
		require.NoError(t, direct.Del(ctx, "{bank}:outcome:"+id).Err())
		write.Release()
		first.Wait()
		require.Equal(t, "applied", testenv.Must(move(ctx, id, "alice", "bob", 20)))
	}

	for account, want := range map[string]string{"alice": "30", "bob": "70"} {
		require.Equal(t, want, direct.Get(ctx, balance(account)).Val())
		require.Positive(t, direct.TTL(ctx, balance(account)).Val())
	}
}

func TestMoveRefusesForGood(t *testing.T) {
	ctx := t.Context()
	for i, c := range []struct {
		from, to string
		amount   int64
	}{
		{"a", "b", 11}, {"a", "a", 1}, {"a", "b", 0}, {"a", "b", -1},
		{"a", "full", 1}, {"a", "none", 1}, {"none", "a", 1},
	} {
		require.NoError(t, rdb.Del(ctx, balance("none")).Err())
		require.NoError(t, rdb.MSet(ctx, balance("a"), 10, balance("b"), 10, balance("full"), math.MaxInt64).Err())
		require.Equal(t, "refused", testenv.Must(move(ctx, fmt.Sprint(i), c.from, c.to, c.amount)), c)
		require.Equal(t, "10", rdb.Get(ctx, balance("a")).Val())
		require.NoError(t, rdb.MSet(ctx, balance("a"), 20, balance("full"), 20, balance("none"), 20).Err())
		require.Equal(t, "refused", testenv.Must(move(ctx, fmt.Sprint(i), c.from, c.to, c.amount)), c)
	}
}

// The first attempt has used another connection, whose writes WAIT does not cover.
func TestAwaitReplicasCoversRepeat(t *testing.T) {
	t.Parallel()
	ctx, primary := t.Context(), redistest.Start(t, redistest.Redis88)
	replica := primary.StartReplica(t)
	replica.Pause()
	require.NoError(t, primary.Client(t).Set(ctx, "outcome", "applied", time.Hour).Err())
	require.NoError(t, primary.Client(t).Watch(ctx, func(tx *redis.Tx) error {
		require.EqualValues(t, 1, tx.Wait(ctx, 1, 50*time.Millisecond).Val(), "although the replica lacks it")
		require.ErrorContains(t, awaitReplicas(ctx, tx, "outcome", 1, time.Hour), "only 0 of 1")
		replica.Resume()
		confirmed := func() bool { return awaitReplicas(ctx, tx, "outcome", 1, time.Hour) == nil }
		require.Eventually(t, confirmed, time.Minute, time.Millisecond)
		return nil
	}, "outcome"))
}

func TestAwaitReplicasKeepsLifetimeOfID(t *testing.T) {
	const key = "outcome:kept"
	ctx := t.Context()
	for _, lifetime := range []time.Duration{time.Hour, 30 * 24 * time.Hour} {
		require.NoError(t, rdb.Set(ctx, key, "applied", lifetime).Err())
		await := func(tx *redis.Tx) error { return awaitReplicas(ctx, tx, key, 0, lifetime) }
		require.NoError(t, rdb.Watch(ctx, await, key))
		require.Equal(t, lifetime, rdb.TTL(ctx, key).Val().Round(time.Hour))
	}
}
