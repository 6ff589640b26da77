package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/refusal"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

const (
	notFromScript = "ERR This Redis command is not allowed from script"
	notAvailable  = "ERR Command is not available"
	noCluster     = "ERR This instance has cluster support disabled"
	channelDenied = "NOPERM No permissions to access a channel"
	slotMigrating = "TRYAGAIN Multiple keys request during rehashing of slot"
)

// refuseCommands makes the server refuse matching commands, also within
// scripts, until allow is called.
func refuseCommands(
	t *testing.T, w *testenv.World, reply string, match redistest.Match,
) (allow func()) {
	t.Helper()
	require.NoError(t, w.Client.Ping(t.Context()).Err()) // starts the server
	var allowed atomic.Bool
	uptime := redistest.UptimeOf(w.Mini)
	w.Mini.Server().SetPreHook(func(p *server.Peer, cmd string, args ...string) bool {
		if allowed.Load() || !match(append([]string{cmd}, args...)) {
			return uptime.Hook(p, cmd, args...)
		}
		p.WriteError(reply)
		return true
	})
	return func() { allowed.Store(true) }
}

// requireGrant releases held, and returns the lock that the release has to
// grant to the waiter through the queue, without delay.
func requireGrant(t *testing.T, held *lock.Lock, waiter *testenv.Waiter) *lock.Lock {
	t.Helper()
	start := testenv.SkipFairnessWindow()
	testenv.Release(t, held)
	lk := waiter.Lock(t)
	require.Zero(t, time.Since(start))
	require.EqualValues(t, 8, uuid.MustParse(testenv.Lease(lk).Token)[6]>>4, "queue-aware")
	return lk
}

func queueKey(name string) string {
	_, queue := schema.LockAndQueueKeys("", name)
	return queue
}

func TestAcquireServesWaitersWithoutTime(t *testing.T) {
	for _, reply := range []string{notFromScript, notAvailable} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			refuseCommands(t, w, reply, redistest.Cmd("TIME"))
			opts := []lock.Option{lock.WithOwner("worker"), lock.WithFencing()}
			lk := testenv.Acquire(t, w.Direct(t, opts...), "n")
			var waiters []*testenv.Waiter
			for range 12 {
				waiters = append(waiters, testenv.Wait(t, w.Direct(t, opts...), "n"))
			}
			for _, waiter := range waiters {
				lk = requireGrant(t, lk, waiter)
			}
			info := testenv.Must(w.Direct(t).Inspect(t.Context(), "n"))
			require.Equal(t, "worker", info.Owner)
			require.WithinDuration(t, w.Start, info.Since, time.Second)
			testenv.Release(t, lk)
		})
	}
}

// requireTimeFeaturesFail checks a server that refuses TIME with reason.
func requireTimeFeaturesFail(t *testing.T, rdb *redis.Client, reason string) {
	t.Helper()
	ctx := testenv.Within(t)
	held := testenv.Acquire(t, lock.New(rdb), "held")
	for _, name := range []string{"free", "held"} {
		_, err := lock.New(rdb, lock.WithClockFencing()).Acquire(ctx, name)
		require.ErrorContains(t, err, "TIME is required for clock fencing")
		require.ErrorContains(t, err, reason)
		require.NotErrorIs(t, err, lock.ErrUnknown)
	}
	_, err := semaphore.New(rdb, 2).Acquire(ctx, "n")
	require.ErrorContains(t, err, reason)
	require.NotErrorIs(t, err, lock.ErrUnknown)
	require.NoError(t, ctx.Err())
	testenv.Release(t, held)
	require.Empty(t, rdb.Keys(ctx, "*").Val())
}

func TestAcquireFailsAtOnceIfTimeIsRequired(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		refuseCommands(t, w, notFromScript, redistest.Cmd("TIME"))
		requireTimeFeaturesFail(t, w.Client, "not allowed from script")
		require.Zero(t, w.Elapsed())
	})
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			rdb := testenv.User(t, redistest.Start(t, kind), "u", "+@all", "~*", "-time")
			requireTimeFeaturesFail(t, rdb, " run th")
		})
	}
}

func TestAcquireConfinesChannelDenialToItsLock(t *testing.T) {
	for _, reply := range []string{channelDenied, notAvailable} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			allow := refuseCommands(t, w, reply, func(args []string) bool {
				return redistest.Cmd("SUBSCRIBE", "PUBLISH")(args) &&
					strings.HasPrefix(args[1], "lock:denied")
			})
			a, b := w.Direct(t), w.Direct(t)
			testenv.Release(t, testenv.Acquire(t, a, "denied"))
			denied := testenv.Acquire(t, a, "denied")
			waiter := testenv.Wait(t, b, "denied")

			other := testenv.Acquire(t, a, "other")
			testenv.Release(t, requireGrant(t, other, testenv.Wait(t, b, "other")))

			allow()
			time.Sleep(refusal.Long + 10*time.Second)
			require.True(t, w.Mini.Exists(queueKey("denied")), "the waiter is queued")
			testenv.Release(t, requireGrant(t, denied, waiter))
		})
	}
}

func TestAcquireUsesClassicPubSubOnAnyRefusal(t *testing.T) {
	for _, reply := range []string{noCluster, notAvailable, "NOPERM no such right"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			refuseCommands(t, w, reply, func(args []string) bool {
				return redistest.Cmd("SSUBSCRIBE", "SPUBLISH")(args) ||
					slices.Contains(args, "SHARDNUMSUB")
			})
			lk := testenv.Acquire(t, w.Direct(t), "n")
			testenv.Release(t, requireGrant(t, lk, testenv.Wait(t, w.Direct(t), "n")))
		})
	}
}

func TestAcquireReturnsToQueueAfterMigration(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t), "n")
		rule := w.Proxy.On(testenv.Runs("enter"), redistest.ReplyError(slotMigrating))
		time.Sleep(10 * time.Second)
		require.False(t, w.Mini.Exists(queueKey("n")))
		require.LessOrEqual(t, rule.Hits(), 5)
		rule.Off()
		time.Sleep(4 * time.Second)
		require.True(t, w.Mini.Exists(queueKey("n")), "the waiter is queued")
		testenv.Release(t, requireGrant(t, lk, waiter))
	})
}

func TestAcquireAbandonsTokenIfScriptFailsAfterEnqueue(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var entry atomic.Pointer[string]
		refuseCommands(t, w, "ERR ACL failure in script: denied", func(args []string) bool {
			if args[0] == "RPUSH" {
				entry.Store(&args[2])
			}
			return args[0] == "PEXPIRE" && args[1] == queueKey("n")
		})
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t), "n")
		time.Sleep(time.Second)
		require.False(t, w.Mini.Exists(queueKey("n")), "the entry is removed")
		testenv.Release(t, lk)
		lk = waiter.Lock(t)
		require.NotContains(t, *entry.Load(), testenv.Lease(lk).Token)
		testenv.Release(t, lk)
	})
}

func TestAcquireAbandonsEntryIfAnotherCallWasRefused(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		store, key := lock.NewStore(w.Client), driver.Key{Lock: "lock:n", Queue: queueKey("n")}
		require.NoError(t, w.Mini.Set(key.Lock, "holder"))
		request := driver.AcquireRequest{Key: key, Token: "waiter", TTL: time.Minute, Wait: true}
		reply, err := store.Acquire(t.Context(), request)
		require.ErrorIs(t, err, driver.ErrHeld)

		w.Proxy.On(testenv.Runs("pass"), redistest.ReplyError(slotMigrating))
		_, err = store.Release(t.Context(), driver.ReleaseRequest{Key: key, Token: "holder"})
		require.NoError(t, err)

		request.Entry = reply.Entry
		reply, err = store.Acquire(t.Context(), request)
		require.ErrorContains(t, err, "TRYAGAIN")
		require.True(t, reply.EntryLost)
		require.False(t, w.Mini.Exists(key.Lock), "a queued token took the lock")
	})
}

func TestListenResumesAfterDenialExpires(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		key := driver.Key{Lock: "lock:n"}
		stop, err := lock.NewStore(w.Client).Listen(t.Context(), key, func(string) {})
		require.NoError(t, err)
		defer stop()
		w.Proxy.On(redistest.Cmd("SUBSCRIBE"), redistest.ReplyError(channelDenied)).Times(1)
		w.Proxy.Cut()
		time.Sleep(time.Second)
		require.Empty(t, w.Mini.PubSubChannels(""))
		time.Sleep(refusal.Long)
		synctest.Wait()
		require.Equal(t, []string{key.Lock}, w.Mini.PubSubChannels(""))
	})
}

// grantArrives queues a waiter for the free lock "n" behind dead ones, and
// reports whether a single release grants it the lock and delivers the message.
func grantArrives(t *testing.T, admin *redis.Client, store lock.Store, dead int) bool {
	t.Helper()
	ctx, key := testenv.Within(t), driver.Key{Lock: "lock:n", Queue: queueKey("n")}
	grants := make(chan string, 1)
	stop, err := store.(driver.Queuer).ListenForGrants(ctx, key, false, func(g driver.Grant) {
		if g.Token != "" {
			grants <- g.Token
		}
	})
	if err != nil { // the connection is being replaced
		return false
	}
	defer stop()
	const holder = "00000000-0000-8000-8000-000000000000"
	require.NoError(t, admin.Set(ctx, key.Lock, holder, time.Minute).Err())
	require.NoError(t, admin.Del(ctx, key.Queue).Err())
	for i := range dead {
		entry := fmt.Sprintf("dead%d 1600 0  0 0 %s", i, schema.GrantChannel(key.Lock, "dead"))
		require.NoError(t, admin.RPush(ctx, key.Queue, entry).Err())
	}
	request := driver.AcquireRequest{Key: key, Token: "waiter", TTL: time.Minute, Wait: true}
	queued, err := store.Acquire(ctx, request)
	require.ErrorIs(t, err, driver.ErrHeld)
	released, err := store.Release(ctx, driver.ReleaseRequest{Key: key, Token: holder})
	require.NoError(t, err)
	if !released.Passed { // refused, or a fairness window: check the entry as a waiter does
		request.Entry = queued.Entry
		require.NoError(t, admin.Set(ctx, key.Lock, holder, time.Minute).Err())
		_, err = store.Acquire(ctx, request)
		require.ErrorIs(t, err, driver.ErrHeld)
		return false
	}
	require.Equal(t, request.Token, admin.Get(ctx, key.Lock).Val())
	select {
	case <-grants:
	case <-ctx.Done():
		t.Fatal("the grant was not delivered")
	}
	return true
}

// awaitGrant repeats grantArrives until it succeeds.
func awaitGrant(t *testing.T, admin, rdb *redis.Client, dead int) {
	t.Helper()
	store, deadline := lock.NewStore(rdb), time.Now().Add(10*time.Second)
	for !grantArrives(t, admin, store, dead) {
		require.True(t, time.Now().Before(deadline), "no release granted the lock")
	}
	require.NoError(t, store.Wait(testenv.Within(t)))
}

func TestReleaseGrantsDespiteDeniedCommands(t *testing.T) {
	t.Parallel()
	for _, denied := range []string{
		"-time", "-ssubscribe", "-spublish", "-ssubscribe -spublish", "-subscribe -publish",
		"-pubsub|shardnumsub", "-pubsub -ssubscribe", "-pubsub -spublish",
		"-pubsub -ssubscribe -spublish",
	} {
		t.Run(denied, func(t *testing.T) {
			s := redistest.Start(t, redistest.Redis7)
			rdb := testenv.User(t, s, "u", strings.Fields("+@all ~* &* "+denied)...)
			awaitGrant(t, s.Client(t), rdb, 1)
		})
	}
}

func TestReleaseWakesClassicListenerWithoutQueue(t *testing.T) {
	t.Parallel()
	s, key := redistest.Start(t, redistest.Redis7), driver.Key{Lock: "lock:n"}
	rdb := testenv.User(t, s, "u", "+@all", "~*", "&*", "-ssubscribe")
	store := lock.NewStore(rdb)
	stop, err := store.Listen(t.Context(), key, func(string) {})
	for ctx := testenv.Within(t); errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil; {
		stop, err = store.Listen(ctx, key, func(string) {}) // as a waiter does after Listen's time limit
	}
	require.NoError(t, err)
	defer stop()
	require.NoError(t, rdb.Set(t.Context(), key.Lock, "holder", 0).Err())
	reply, err := store.Release(t.Context(), driver.ReleaseRequest{Key: key, Token: "holder"})
	require.NoError(t, err)
	require.Equal(t, 1, reply.Listeners)
}

func TestReleaseSkipsDeadWaitersDespitePatternSubscriber(t *testing.T) {
	t.Parallel()
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			rdb := redistest.Start(t, kind).Client(t)
			monitor := rdb.PSubscribe(t.Context(), "*")
			defer monitor.Close()
			testenv.Must(monitor.Receive(t.Context()))
			awaitGrant(t, rdb, rdb, 3)
		})
	}
}
