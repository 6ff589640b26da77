package clienttest_test

import (
	"testing"
	"time"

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
	const refusal = "Write commands not allowed after non deterministic commands"
	for _, name := range []string{"clock fencing", "semaphore"} {
		_, err := lockers[name].With(lock.WithGracePeriod(0)).TryAcquire(ctx, name)
		require.ErrorIs(t, err, lock.ErrUnknown, name)
		require.ErrorContains(t, err, refusal, name)
	}
	// A script that includes the restart check overrides the setting, so a later call fails instead.
	var held lock.Locks
	for name, l := range lockers {
		lk := testenv.Acquire(t, l.With(lock.WithTTL(time.Minute)), "held "+name)
		held = append(held, lk)
		err := lk.Extend(ctx, time.Hour)
		require.ErrorIs(t, err, lock.ErrUnknown, name)
		require.ErrorContains(t, err, refusal, name)
	}

	require.NoError(t, rdb.ConfigSet(ctx, "lua-replicate-commands", "yes").Err())
	require.NoError(t, held.Release(ctx))
	for name, l := range lockers {
		testenv.Release(t, testenv.Acquire(t, l, name))
		testenv.Settle(t, l)
	}
}
