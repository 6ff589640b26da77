package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

var withReplica = lock.WithReplicas(1)

// startReplicated starts a primary and its replica. They run Redis 8, where
// WAIT counts even a stalled replica if the connection has written nothing.
func startReplicated(t *testing.T) (primary, replica *redistest.Server) {
	t.Helper()
	primary = redistest.Start(t, redistest.Redis8)
	return primary, primary.StartReplica(t)
}

// acquireReplicated is testenv.Acquire with a time limit, because Acquire
// retries forever if WAIT goes to the wrong server.
func acquireReplicated(t *testing.T, l *lock.Locker, name string) *lock.Lock {
	t.Helper()
	lk, err := l.Acquire(testenv.Within(t), name)
	require.NoError(t, err)
	return lk
}

// awaitExtend retries until a renewal of lk is replicated.
func awaitExtend(t *testing.T, lk *lock.Lock) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		assert.NoError(c, lk.Extend(t.Context(), time.Minute))
	}, 8*time.Second, 10*time.Millisecond)
}

func requireNoKeys(t *testing.T, servers ...*redistest.Server) {
	t.Helper()
	for _, server := range servers {
		require.Empty(t, testenv.Must(server.Client(t).Keys(t.Context(), "*").Result()))
	}
}

// forEachLockKind runs f in parallel for a plain lock and for a semaphore with
// one permit. key is the lock key of the name "n".
func forEachLockKind(t *testing.T, f func(t *testing.T, newLocker lockerFactory, key string)) {
	t.Run("lock", func(t *testing.T) {
		t.Parallel()
		f(t, lock.New, "lock:n")
	})
	t.Run("semaphore", func(t *testing.T) {
		t.Parallel()
		f(t, func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
			return semaphore.New(rdb, 1, opts...)
		}, "semaphore:lock:n")
	})
	t.Run("writer", func(t *testing.T) {
		t.Parallel()
		f(t, func(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
			_, write := rwlock.New(rdb, opts...)
			return write
		}, "readwrite:lock:n")
	})
}

type lockerFactory func(redis.UniversalClient, ...lock.Option) *lock.Locker

// The retry runs on a new connection, which has written nothing. The first reply
// is replaced rather than dropped: after a broken connection the retry would
// depend on a probe, which may miss its one-second limit on a busy machine.
func TestReplicasStalledRetryFindsOwnToken(t *testing.T) {
	t.Parallel()
	primary, replica := startReplicated(t)
	proxy := redistest.ProxyTo(t, primary.Addr())
	admin := primary.Client(t)
	rdb := proxy.Client(t, func(o *redis.Options) { o.ConnMaxLifetime = time.Nanosecond })
	rdb.AddHook(testenv.Hook(func(ctx context.Context, cmd redis.Cmder, send func() error) error {
		if testenv.IsScript("acquire", cmd.Args()) {
			// As in a retry within the same millisecond, the TTL needs no raising.
			assert.True(t, admin.Expire(ctx, "lock:n", time.Hour).Val(), "the first try has set the key")
		}
		return send()
	}))
	testenv.LoadSetNX(t, admin)
	proxy.On(testenv.SetNX, redistest.ReplaceReply("ERR upstream request timeout")).Times(1)
	replica.Pause()
	l := lock.New(rdb, withReplica, lock.WithTTL(time.Minute)) // the rollback is retried for a TTL
	require.ErrorIs(t, l.TryDo(t.Context(), "n", succeed), lock.ErrNotReplicated)
	require.NotZero(t, proxy.Count(testenv.Runs("acquire")), "retries")
	// Locker.Wait would take the whole TTL, because the first try might still arrive.
	gone := func() bool { return admin.Exists(t.Context(), "lock:n").Val() == 0 }
	require.Eventually(t, gone, 30*time.Second, 10*time.Millisecond)
	requireNoKeys(t, primary)
}

func TestReplicasStalledRenewalAfterLongerExtend(t *testing.T) {
	t.Parallel()
	forEachLockKind(t, func(t *testing.T, newLocker lockerFactory, key string) {
		primary, replica := startReplicated(t)
		ctx, admin := t.Context(), primary.Client(t)
		lk := acquireReplicated(t, newLocker(primary.Client(t), withReplica, lock.WithTTL(time.Minute)), "n")
		replica.Pause()
		deadline := lk.Deadline()
		require.ErrorIs(t, lk.Extend(ctx, time.Hour), lock.ErrNotReplicated)

		// The next renewal finds a long TTL that its connection has not written.
		require.NoError(t, admin.ClientKillByFilter(ctx, "TYPE", "normal").Err())
		require.ErrorIs(t, lk.Extend(ctx, 2*time.Minute), lock.ErrNotReplicated)
		require.Greater(t, admin.TTL(ctx, key).Val(), 2*time.Minute)
		require.Equal(t, deadline, lk.Deadline())
		testenv.Release(t, lk)
	})
}

func TestReplicasStalledQueueGrant(t *testing.T) {
	t.Parallel()
	forEachLockKind(t, func(t *testing.T, newLocker lockerFactory, key string) {
		primary, replica := startReplicated(t)
		ctx, admin, proxy := testenv.Within(t), primary.Client(t), redistest.ProxyTo(t, primary.Addr())
		holder, waiter := newLocker(admin, withReplica), newLocker(proxy.Client(t), withReplica)
		lk := acquireReplicated(t, holder, "n")
		done := make(chan error, 1)
		var entered atomic.Bool
		go func() {
			done <- waiter.Do(ctx, "n", func(context.Context) error { entered.Store(true); return nil })
		}()
		require.Eventually(t, func() bool {
			info, err := holder.Inspect(ctx, "n")
			return err == nil && info.Waiting == 1
		}, 30*time.Second, 5*time.Millisecond)

		confirmation := proxy.On(testenv.Runs("enter"), redistest.HoldRequest())
		rollback := proxy.On(testenv.Runs("pass"), redistest.Watch())
		primary.AwaitReplica(t)
		replica.Pause()
		testenv.Release(t, lk)
		// Leave the confirmation no TTL to raise, except that of a permit.
		require.NoError(t, admin.Expire(ctx, key, time.Hour).Err())
		confirmation.Off()
		rollback.Wait(t, 1)
		require.False(t, entered.Load(), "an unreplicated grant has counted")
		replica.Resume()
		require.NoError(t, <-done)
	})
}

// requireFollowsReplica checks that l acquires and renews name only while the
// replica runs.
func requireFollowsReplica(t *testing.T, l *lock.Locker, name string, replica *redistest.Server) {
	t.Helper()
	lk := acquireReplicated(t, l, name)
	awaitExtend(t, lk)
	replica.Pause()
	defer replica.Resume()
	require.ErrorIs(t, lk.Extend(t.Context(), time.Hour), lock.ErrNotReplicated)
	testenv.Release(t, lk)
	require.ErrorIs(t, l.TryDo(t.Context(), name, succeed), lock.ErrNotReplicated)
}

func TestReplicasSemaphoreRollsBackOnlyItsPermit(t *testing.T) {
	t.Parallel()
	primary, replica := startReplicated(t)
	l := semaphore.New(primary.Client(t), 2, withReplica, lock.WithTTL(time.Minute))
	other := acquireReplicated(t, l, "n")
	requireFollowsReplica(t, l, "n", replica)
	testenv.Release(t, other)
	requireNoKeys(t, primary)
}

func TestReplicasThroughWrappersAndHooks(t *testing.T) {
	t.Parallel()
	for name, wrap := range map[string]func(*redis.Client) redis.UniversalClient{
		"embedded pointer":   func(c *redis.Client) redis.UniversalClient { return &pointerClient{c} },
		"embedded interface": func(c *redis.Client) redis.UniversalClient { return &houseClient{c} },
		"key-rewriting hook": func(c *redis.Client) redis.UniversalClient {
			c.AddHook(testenv.Hook(tenant))
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			primary, replica := startReplicated(t)
			requireFollowsReplica(t, lock.New(wrap(primary.Client(t)), withReplica), "n", replica)
			requireNoKeys(t, primary)
		})
	}
}

func TestReplicasRefuseHiddenClient(t *testing.T) {
	t.Parallel()
	type hidden = redis.UniversalClient
	rdb := &struct{ hidden }{redistest.Shared(t, redistest.Redis7).Client(t)}
	err := lock.New(rdb, withReplica).Do(testenv.Within(t), t.Name(), succeed)
	require.ErrorIs(t, err, errors.ErrUnsupported)
	require.ErrorContains(t, err, "exported field")
}

func TestReplicasWaitEndsBeforeReadTimeout(t *testing.T) {
	t.Parallel()
	primary, replica := startReplicated(t)
	// An idle server ends a WAIT up to 1/hz seconds late.
	require.NoError(t, primary.Client(t).ConfigSet(t.Context(), "hz", "100").Err())
	rdb := primary.Client(t, func(o *redis.Options) { o.ReadTimeout = 450 * time.Millisecond })
	requireFollowsReplica(t, lock.New(rdb, withReplica), "n", replica)
	requireNoKeys(t, primary)
}

func TestReplicasWaitDeniedOrRenamed(t *testing.T) {
	t.Parallel()
	denied := redistest.Start(t, redistest.Redis8)
	renamed := redistest.Start(t, redistest.Redis8, "--rename-command", "WAIT", "HIDDEN")
	for cause, rdb := range map[string]*redis.Client{
		"NOPERM":              testenv.User(t, denied, "app", "~*", "&*", "+@all", "-wait"),
		"ERR unknown command": renamed.Client(t),
	} {
		ctx, held := testenv.Within(t), testenv.Acquire(t, lock.New(rdb), "held")
		for _, l := range []*lock.Locker{lock.New(rdb, withReplica), semaphore.New(rdb, 2, withReplica)} {
			for _, names := range [][]string{{"free"}, {"held"}, {"a", "b"}} {
				err := l.DoAll(ctx, names, succeed)
				require.ErrorIs(t, err, errors.ErrUnsupported)
				require.ErrorContains(t, err, "WithReplicas: WAIT: "+cause)
			}
			testenv.Settle(t, l)
		}
		require.NoError(t, ctx.Err(), "a refusal is not retried")
		testenv.Release(t, held)
	}
	requireNoKeys(t, denied, renamed)
}

func TestReplicasConcurrentAcquiresShareWaits(t *testing.T) {
	t.Parallel()
	primary, _ := startReplicated(t)
	proxy := redistest.ProxyTo(t, primary.Addr())
	for _, rdb := range []redis.UniversalClient{proxy.Client(t), &houseClient{proxy.Client(t)}} {
		requireSharedWaits(t, rdb, "", proxy)
	}
}

// requireSharedWaits acquires many names with the given prefix at once, and
// counts the WAITs that pass through proxy.
func requireSharedWaits(t *testing.T, rdb redis.UniversalClient, prefix string, proxy *redistest.Proxy) {
	t.Helper()
	proxy.Latency(50 * time.Millisecond) // so that the acquires overlap
	l, ctx := lock.New(rdb, withReplica), testenv.Within(t)
	require.NoError(t, l.Do(ctx, prefix+"first", succeed)) // a cluster client loads its slot map
	before := proxy.Count(redistest.Cmd("WAIT"))
	var wg sync.WaitGroup
	callers := 50 * runtime.GOMAXPROCS(0)
	for i := range callers {
		wg.Go(func() { assert.NoError(t, l.Do(ctx, fmt.Sprint(prefix, i), succeed)) })
	}
	wg.Wait()
	waits := proxy.Count(redistest.Cmd("WAIT")) - before
	require.Positive(t, waits)
	require.Less(t, waits, callers/2, "%T", rdb)
}
