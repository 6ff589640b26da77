package clienttest_test

import (
	"context"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// prefixingClient is a wrapper that prefixes keys in the methods that other lock
// libraries call. docs/clients.md warns that a Locker bypasses them.
type prefixingClient struct{ redis.UniversalClient }

func withAppPrefix(key string) string { return "app:" + key }

func allWithAppPrefix(keys []string) []string {
	prefixed := make([]string, len(keys))
	for i, key := range keys {
		prefixed[i] = withAppPrefix(key)
	}
	return prefixed
}

func (c *prefixingClient) SetNX(ctx context.Context, key string, value any, ttl time.Duration) *redis.BoolCmd {
	return c.UniversalClient.SetNX(ctx, withAppPrefix(key), value, ttl)
}

func (c *prefixingClient) Eval(ctx context.Context, script string, keys []string, args ...any) *redis.Cmd {
	return c.UniversalClient.Eval(ctx, script, allWithAppPrefix(keys), args...)
}

func (c *prefixingClient) EvalSha(ctx context.Context, sha string, keys []string, args ...any) *redis.Cmd {
	return c.UniversalClient.EvalSha(ctx, sha, allWithAppPrefix(keys), args...)
}

func TestLockerBypassesCommandMethodsOfWrapper(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		rdb := &prefixingClient{w.Client}
		require.True(t, rdb.SetNX(t.Context(), "n", "old", time.Minute).Val())

		l := lock.New(rdb, lock.WithKey(func(name string) string { return name }))
		lk, err := l.TryAcquire(t.Context(), "n")
		require.NoError(t, err)
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		require.ElementsMatch(t, []string{"app:n", "n"}, w.Mini.Keys())
		testenv.Release(t, lk)
		require.Equal(t, []string{"app:n"}, w.Mini.Keys())
	})
}

func TestWithKeySharesKeyOfPrefixingWrapper(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		rdb := &prefixingClient{w.Client}
		l := lock.New(rdb, lock.WithKey(withAppPrefix))

		lk := testenv.Acquire(t, l, "n")
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		require.False(t, rdb.SetNX(t.Context(), "n", "old", time.Minute).Val())
		testenv.Release(t, lk)

		require.True(t, rdb.SetNX(t.Context(), "n", "old", time.Minute).Val())
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
	})
}

// A batch would bypass the wrapper's Process, and lock a different key under load.
func TestAcquireUsesProcessOfWrapperUnderLoad(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(time.Millisecond)
		l := lock.New(&namespaced{w.Proxy.Client(t)})
		testenv.Release(t, testenv.Acquire(t, l, "first"))
		locks := make([]*lock.Lock, 4*runtime.GOMAXPROCS(0)+10)
		var all sync.WaitGroup
		for i := range locks {
			all.Go(func() { locks[i] = testenv.Must(l.TryAcquire(t.Context(), strconv.Itoa(i))) })
		}
		all.Wait()
		keys := w.Mini.Keys()
		for _, lk := range locks {
			testenv.Release(t, lk)
		}
		require.Len(t, keys, len(locks))
		for _, key := range keys {
			require.False(t, strings.HasPrefix(key, "lock:"), "%s was not rewritten", key)
		}
	})
}
