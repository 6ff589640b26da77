package guides

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// These tests confirm the warnings of examples/transfer/README.md, and of
// "A value in Redis" in docs/fencing.md.

// incrementBoth moves 1 between two keys without reading them.
func incrementBoth(ctx context.Context, from, to string) func(*redis.Tx) error {
	return func(tx *redis.Tx) error {
		_, err := tx.TxPipelined(ctx, func(p redis.Pipeliner) error {
			p.IncrBy(ctx, from, -1)
			p.IncrBy(ctx, to, 1)
			return nil
		})
		return err
	}
}

func TestFailedCommandLeavesHalfOfTransaction(t *testing.T) {
	ctx, rdb := t.Context(), redistest.Start(t, redistest.Redis7).Client(t)
	require.NoError(t, rdb.HSet(ctx, "to", "field", 1).Err())
	require.ErrorContains(t, rdb.Watch(ctx, incrementBoth(ctx, "from", "to"), "from", "to"), "WRONGTYPE")
	require.Equal(t, "-1", rdb.Get(ctx, "from").Val())
}

func TestWatchKeepsConnection(t *testing.T) {
	ctx := t.Context()
	rdb := redistest.Start(t, redistest.Redis7).Client(t, func(o *redis.Options) {
		o.PoolSize, o.PoolTimeout = 1, 10*time.Millisecond
	})
	err := rdb.Watch(ctx, func(*redis.Tx) error { return rdb.Get(ctx, "other").Err() }, "key")
	require.ErrorIs(t, err, redis.ErrPoolTimeout)
}

func TestTransactionNeedsOneSlot(t *testing.T) {
	t.Parallel()
	ctx, rdb := t.Context(), redistest.StartCluster(t, redistest.Redis7, 1).Client(t)
	require.ErrorContains(t, rdb.Watch(ctx, incrementBoth(ctx, "a", "b"), "a", "b"), "same slot")
	require.ErrorContains(t, rdb.Watch(ctx, incrementBoth(ctx, "a", "b"), "a"), "CROSSSLOT")
	require.Zero(t, rdb.DBSize(ctx).Val())
	require.NoError(t, rdb.Watch(ctx, incrementBoth(ctx, "{x}a", "{x}b"), "{x}a", "{x}b"))
}

func TestFenceSetLeavesTwoPermanentKeys(t *testing.T) {
	ctx := t.Context()
	server, rdb := startMiniredis(t)
	require.NoError(t, rdb.Set(ctx, "balance:alice", 10, time.Hour).Err())
	require.NoError(t, lock.Fence(1).Set(ctx, rdb, "balance:alice", 20))
	server.FastForward(1000 * time.Hour)
	require.Len(t, rdb.Keys(ctx, "balance:*").Val(), 2)
}
