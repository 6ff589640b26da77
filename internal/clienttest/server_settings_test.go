package clienttest_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// docs/clients.md quotes the error, and gives the command that ends it.
func TestRedis6NeedsLuaReplicateCommands(t *testing.T) {
	t.Parallel()
	ctx, rdb := t.Context(), redistest.Start(t, redistest.Redis6).Client(t)
	_, write := rwlock.New(rdb)
	lockers := map[string]*lock.Locker{
		"clock fencing": lock.New(rdb, lock.WithClockFencing()),
		"semaphore":     semaphore.New(rdb, 2),
		"writer":        write,
	}

	require.NoError(t, rdb.ConfigSet(ctx, "lua-replicate-commands", "no").Err())
	for name, l := range lockers {
		_, err := l.TryAcquire(ctx, name)
		require.ErrorIs(t, err, lock.ErrUnknown, name)
		require.ErrorContains(t, err, "Write commands not allowed after non deterministic commands", name)
	}

	require.NoError(t, rdb.ConfigSet(ctx, "lua-replicate-commands", "yes").Err())
	for name, l := range lockers {
		testenv.Release(t, testenv.Acquire(t, l, name))
		testenv.Settle(t, l)
	}
}
