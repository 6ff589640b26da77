package clienttest_test

import (
	"net"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// adminLockers returns a lock, a semaphore and a writer, by the prefix of their keys.
func adminLockers(rdb redis.UniversalClient, opts ...lock.Option) map[string]*lock.Locker {
	_, write := rwlock.New(rdb, opts...)
	return map[string]*lock.Locker{
		"": lock.New(rdb, opts...), "semaphore:": semaphore.New(rdb, 1, opts...), "readwrite:": write,
	}
}

// requireAdministrable inspects, lists, breaks and frees a held lock. It
// returns the first result of Inspect.
func requireAdministrable(t *testing.T, l *lock.Locker, lk *lock.Lock) lock.Info {
	t.Helper()
	ctx, name := t.Context(), lk.Name()
	defer func() { _ = lk.Release(ctx) }()
	info, err := l.Inspect(ctx, name)
	require.NoError(t, err)
	require.True(t, info.Held)
	var listed []string
	for i, err := range l.List(ctx, name) {
		require.NoError(t, err)
		listed = append(listed, i.Name)
	}
	require.Equal(t, []string{name}, listed)
	require.NoError(t, l.Break(ctx, name, "hung"))
	require.Equal(t, "hung", testenv.Must(l.Inspect(ctx, name)).Reason)
	require.NoError(t, l.BreakNow(ctx, name))
	require.NotEqual(t, info.Token, testenv.Must(l.Inspect(ctx, name)).Token)
	return info
}

func TestAdminWithSingleKeyScriptsOnly(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		multiKey := func(args []string) bool { return len(args) > 2 && args[2] != "1" }
		w.Proxy.On(redistest.All(redistest.Cmd("EVAL", "EVALSHA"), multiKey),
			redistest.ReplyError("CROSSSLOT Keys in request don't hash to the same slot"))
		lk := testenv.Acquire(t, w.Direct(t, lock.WithFencing()), "n")
		waiter := testenv.Wait(t, w.Direct(t, lock.WithOwner("next")), "n")
		info := requireAdministrable(t, w.Locker(t), lk)
		testenv.Release(t, waiter.Lock(t))
		require.Less(t, w.Elapsed(), 2*time.Second)
		require.EqualValues(t, lk.Fence(), info.Fence)
		require.Equal(t, 1, info.Waiting)
		require.Equal(t, "next", info.Waiters[0].Owner)
	})
}

func TestAdminWithoutAccessToFenceOrQueue(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	for prefix, holder := range adminLockers(server.Client(t), lock.WithFencing()) {
		for _, also := range []string{"nothing", "fence", "queue"} {
			rdb := testenv.User(t, server, also, "+@all", "&*", "~"+prefix+"lock:*", "~"+prefix+also+":*")
			info := requireAdministrable(t, adminLockers(rdb)[prefix], testenv.Acquire(t, holder, "n"))
			require.Equal(t, also == "fence", info.Fence > 0)
		}
		testenv.Settle(t, holder)
	}
}

func TestAdminDuringSlotMigration(t *testing.T) {
	t.Parallel()
	ctx, cluster := t.Context(), redistest.StartCluster(t, redistest.Redis7, 2)
	for prefix, l := range adminLockers(cluster.Client(t), lock.WithFencing()) {
		for _, moved := range []string{"nothing", "lock", "fence"} {
			lk, slot := testenv.Acquire(t, l, moved), int(schema.Slot(l.Key(moved)))
			owner := 2 * slot / schema.Slots
			from, to := cluster.Servers[owner].Client(t), cluster.Servers[1-owner].Client(t)
			fromID, toID := from.ClusterMyID(ctx).Val(), to.ClusterMyID(ctx).Val()
			require.NoError(t, to.Do(ctx, "CLUSTER", "SETSLOT", slot, "IMPORTING", fromID).Err())
			require.NoError(t, from.Do(ctx, "CLUSTER", "SETSLOT", slot, "MIGRATING", toID).Err())
			movable := map[string]string{"lock": l.Key(moved), "fence": schema.FenceKey(prefix, moved)}
			if key, ok := movable[moved]; ok {
				host, port, _ := net.SplitHostPort(to.Options().Addr)
				require.Equal(t, "OK", from.Migrate(ctx, host, port, key, 0, 5*time.Second).Val())
			}
			require.EqualValues(t, lk.Fence(), requireAdministrable(t, l, lk).Fence)
		}
		testenv.Settle(t, l)
	}
}

func TestAdminWhileOutOfMemory(t *testing.T) {
	rdb := redistest.Start(t, redistest.Redis7).Client(t)
	for _, l := range adminLockers(rdb) {
		lk := testenv.Acquire(t, l, "n")
		require.NoError(t, rdb.ConfigSet(t.Context(), "maxmemory", "1").Err())
		requireAdministrable(t, l, lk)
		require.NoError(t, rdb.ConfigSet(t.Context(), "maxmemory", "0").Err())
		testenv.Settle(t, l)
	}
}

func TestAdminAfterClosedConnection(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t)
		lk := testenv.Acquire(t, w.Direct(t), "n")
		for _, command := range []redistest.Match{
			testenv.Runs("inspect"), testenv.Runs("break"), testenv.Runs("pass"), redistest.Cmd("SCAN"),
		} {
			w.Proxy.On(command, redistest.DropReply()).Times(1)
		}
		require.NoError(t, l.Break(ctx, "n", ""))
		var broken []bool
		for info, err := range l.List(ctx, "") {
			require.NoError(t, err)
			broken = append(broken, info.Broken)
		}
		require.Equal(t, []bool{true}, broken)
		require.NoError(t, l.BreakNow(ctx, "n"))
		require.ErrorIs(t, lk.Release(ctx), lock.ErrLost)
	})
}
