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

// With this setting, a script may not write after INFO or TIME unless it asks to.
func TestRedis6WorksWithoutLuaReplicateCommands(t *testing.T) {
	t.Parallel()
	rdb := redistest.Start(t, redistest.Redis6, "--lua-replicate-commands", "no").Client(t)
	_, write := rwlock.New(rdb)
	for name, l := range map[string]*lock.Locker{
		"lock":          lock.New(rdb),
		"clock fencing": lock.New(rdb, lock.WithClockFencing()),
		"semaphore":     semaphore.New(rdb, 2),
		"writer":        write,
	} {
		lk := testenv.Acquire(t, l, name)
		require.NoError(t, lk.Extend(t.Context(), time.Hour), name)
		testenv.Release(t, lk)
		testenv.Settle(t, l)
	}
}
