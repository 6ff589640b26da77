package clienttest_test

import (
	"context"
	"crypto/fips140"
	"os"
	"os/exec"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// The mode is fixed when a process starts, so the test runs itself again. It needs real
// servers, because miniredis computes SHA-1 in the test's process.
func TestLockersWorkInFIPSOnlyMode(t *testing.T) {
	t.Parallel()
	if !fips140.Enforced() {
		testenv.SkipIfShort(t, "it needs real servers")
		child := exec.CommandContext(t.Context(), testenv.Must(os.Executable()), "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "GODEBUG=fips140=only")
		out, err := child.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return
	}
	nodes := make([]redis.UniversalClient, 3)
	for i := range nodes {
		nodes[i] = redistest.Start(t, redistest.Redis7).Client(t)
	}
	_, writer := rwlock.New(nodes[0])
	for name, l := range map[string]*lock.Locker{
		"lock": lock.New(nodes[0]), "semaphore": semaphore.New(nodes[0], 1), "writer": writer,
		"redlock": redlock.New(nodes),
	} {
		l = l.With(lock.WithFencing())
		require.NoError(t, l.Do(testenv.Within(t), name, func(ctx context.Context) error {
			_, err := l.TryAcquire(t.Context(), name)
			require.ErrorIs(t, err, lock.ErrHeld)
			require.NotEmpty(t, testenv.Must(l.Inspect(ctx, name)).Token, "the token's hash")
			held, _ := lock.FromContext(ctx)
			return held.Fence().Set(ctx, nodes[0], name, 1)
		}), name)
		testenv.Settle(t, l)
	}
}
