package lock_test

import (
	"math/rand/v2"
	"slices"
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

func TestAcquireAcceptsAnyNonEmptyName(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithPrefix("p:"))
		_, err := l.Acquire(t.Context(), "")
		require.ErrorContains(t, err, "empty name")
		require.Zero(t, w.Proxy.Count(redistest.Any()))
		for _, name := range []string{
			"a", "a\x00b", "\xff", "\xfe", "é", "e\u0301", "a b", "a\r\nb", strings.Repeat("x", 1<<16),
		} {
			lk := testenv.Acquire(t, l, name)
			require.Equal(t, []string{"p:lock:" + name}, w.Mini.Keys())
			_, err := w.Direct(t, lock.WithPrefix("p:")).TryAcquire(t.Context(), name)
			require.ErrorIs(t, err, lock.ErrHeld)
			require.Less(t, len(err.Error()), 1000, "the error does not repeat all of a long name")
			require.NoError(t, lk.Extend(t.Context(), time.Minute))
			testenv.Release(t, lk)
		}
	})
}

func TestKeysShareClusterSlot(t *testing.T) {
	t.Parallel()
	cluster := redistest.SharedCluster(t)
	node := redis.NewClient(&redis.Options{Addr: cluster.Addrs()[0]})
	defer node.Close()
	var all []string
	for range 2000 {
		all = append(all, randomName())
	}
	pipe := node.Pipeline()
	var slots []*redis.IntCmd
	for i, name := range all {
		prefix := []string{"", "p:", "{t}:", "}"}[i%4]
		keys := []string{schema.LockKey(prefix, name), schema.FenceKey(prefix, name), name, schema.FenceMarkKey(name)}
		for _, key := range keys {
			slots = append(slots, pipe.ClusterKeySlot(t.Context(), key))
		}
	}
	_, err := pipe.Exec(t.Context())
	require.NoError(t, err)
	for i := 0; i < len(slots); i += 2 {
		require.Equal(t, slots[i].Val(), slots[i+1].Val(), "%q", slots[i].Args())
		require.EqualValues(t, slots[i].Val(), schema.Slot(slots[i].Args()[2].(string)))
	}
	l := lock.New(cluster.Client(t), lock.WithClockFencing())
	names := append(all[:100:100], "}", "}x", "{", "{}", "a}b{c", "{u1}:cart", "{{x}}")
	for _, name := range names {
		lk := testenv.Acquire(t, l, name)
		require.Positive(t, lk.Fence())
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		testenv.Release(t, lk)
	}
}

// randomName is short, and full of what could confuse a hash tag.
func randomName() string {
	parts := []string{"{", "}", "a", "lock:", "fence:", ":", "é", "\x00", "{}", "}{", "0", "xyz"}
	var b strings.Builder
	for range 1 + rand.N(6) {
		b.WriteString(parts[rand.N(len(parts))])
	}
	return b.String()
}

// requireNameRefused checks every call that takes a name.
func requireNameRefused(t *testing.T, l *lock.Locker, name, reason string) {
	t.Helper()
	ctx := testenv.Within(t)
	_, inspect := l.Inspect(ctx, name)
	for i, err := range []error{
		l.TryDo(ctx, name, succeed), l.DoAll(ctx, []string{"a", name}, succeed),
		l.Once(ctx, name, time.Hour, succeed), l.ReleaseTicket(ctx, "token:"+name),
		inspect, l.Break(ctx, name, ""), l.BreakNow(ctx, name), l.RaiseFence(ctx, name, 1),
	} {
		require.ErrorContains(t, err, reason, "call %d", i)
	}
}

func TestLimitsRefusedBeforeSending(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const over = "over the limit"
		l, longest := w.Locker(t), strings.Repeat("n", 64<<10)
		huge := strings.Repeat(longest, 3)
		requireNameRefused(t, l, longest+"n", over)
		requireNameRefused(t, l.With(lock.WithPrefix(huge)), "n", over)
		requireNameRefused(t, l.With(lock.WithKey(func(string) string { return huge })), "n", over)
		require.ErrorContains(t, lock.Fence(1).Set(t.Context(), w.Client, huge, 1), over)
		require.ErrorContains(t, lock.Fence(1).Get(t.Context(), w.Client, huge).Err(), over)
		var listed error
		for _, listed = range l.List(t.Context(), huge) {
		}
		require.ErrorContains(t, listed, over)
		names := slices.Repeat([]string{"n"}, 100_001)
		require.ErrorContains(t, l.DoAll(t.Context(), names, succeed), over)
		require.Empty(t, w.Proxy.Commands())

		require.NoError(t, l.Do(t.Context(), longest, succeed))
		require.NoError(t, l.DoAll(t.Context(), names[1:], succeed))
	})
}

func TestWithKeyRefusesReservedKeys(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing(), lock.WithKey(func(n string) string { return "{app}:" + n }))
		require.NoError(t, l.Do(t.Context(), "a", succeed))
		for _, name := range []string{"a:fence", "a:queue", "a:queue:places"} {
			requireNameRefused(t, l, name, "of another lock")
		}
		require.Equal(t, "1", testenv.Must(w.Mini.Get("{app}:a:fence")))
		require.NoError(t, w.Locker(t, lock.WithPrefix("{app}:")).Do(t.Context(), "a:fence", succeed))
	})
}
