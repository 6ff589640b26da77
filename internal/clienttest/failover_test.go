package clienttest_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestLockSurvivesRestartWithData(t *testing.T) {
	// The locks must survive the crash, and with the default appendfsync a slow disk could lose them.
	server := redistest.Start(t, redistest.Redis7, "--appendonly", "yes", "--appendfsync", "always")
	l := lock.New(server.Client(t), lock.WithFencing(), lock.WithTTL(5*time.Second))
	lk := testenv.Acquire(t, l, "n")
	server.Kill()
	server.Restart(t)
	extended := func() bool { return lk.Extend(t.Context(), time.Minute) == nil }
	require.Eventually(t, extended, 10*time.Second, 50*time.Millisecond)
	require.NoError(t, lk.Release(t.Context()))
	next := testenv.Acquire(t, l, "n")
	require.Greater(t, next.Fence(), lk.Fence())
	testenv.Release(t, next)
}

func TestFailoverLosesUnreplicatedLock(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Redis7)
	follower := redistest.Start(t, redistest.Redis7) // a replica that has received nothing
	var current atomic.Pointer[redistest.Server]
	current.Store(primary)
	proxy := redistest.NewProxy(t, func(ctx context.Context) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "tcp", current.Load().Addr())
	})
	const TTL = 3 * time.Second
	l := lock.New(proxy.Client(t), lock.WithTTL(TTL), lock.WithFencing())
	lk := testenv.Acquire(t, l, "n")
	proxy.RefuseAll()
	current.Store(follower) // the failover
	proxy.Heal()
	other := testenv.Acquire(t, lock.New(follower.Client(t), lock.WithFencing()), "n")
	start := time.Now()
	<-lk.Context().Done()
	require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
	require.Less(t, time.Since(start), TTL, "noticed at the next renewal")
	require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	require.True(t, other.Valid(), "the new holder is unaffected")
	require.NoError(t, other.Extend(t.Context(), time.Minute))
	require.LessOrEqual(t, other.Fence(), lk.Fence(), "the counter is lost with the data")
	testenv.Release(t, other)
}

func TestReplicaReplyIsNotLoss(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Redis7)
	follower := primary.StartReplica(t)
	ctx := t.Context()
	direct := primary.Client(t)
	require.NoError(t, direct.Set(ctx, "lock:another", "another", time.Hour).Err())
	primary.AwaitReplica(t)

	behind := lock.NewStore(follower.Client(t))
	for _, name := range []string{"another", "missing"} {
		key := driver.Key{Lock: "lock:" + name}
		readOnly := func(err error) {
			t.Helper()
			require.ErrorContains(t, err, "READONLY", name)
			require.NotErrorIs(t, err, lock.ErrLost, name)
			require.NotErrorIs(t, err, lock.ErrHeld, name)
		}
		for _, keep := range []time.Duration{0, time.Minute} {
			_, err := behind.Release(ctx, driver.ReleaseRequest{Key: key, Token: "mine", TTL: time.Minute, Keep: keep})
			readOnly(err)
		}
		for _, grants := range []int{0, 1} {
			r := driver.RenewRequest{Key: key, Token: "mine", TTL: time.Minute, Grants: grants}
			behind.Renew(ctx, []driver.RenewRequest{r}, func(_ int, _ driver.RenewReply, err error) { readOnly(err) })
		}
		for _, again := range []bool{false, true} {
			r := driver.AcquireRequest{Key: key, Token: "mine", TTL: time.Minute, WantHolder: again}
			_, err := behind.Acquire(ctx, r)
			readOnly(err)
		}
	}
	require.Equal(t, "another", direct.Get(ctx, "lock:another").Val(), "the probe changed nothing")
	require.Greater(t, direct.PTTL(ctx, "lock:another").Val(), 50*time.Minute)

	ahead := lock.NewStore(direct)
	for _, name := range []string{"another", "missing"} {
		key := driver.Key{Lock: "lock:" + name}
		_, err := ahead.Release(ctx, driver.ReleaseRequest{Key: key, Token: "mine", TTL: time.Minute})
		require.ErrorIs(t, err, lock.ErrLost, name)
		for _, grants := range []int{0, 1} {
			r := driver.RenewRequest{Key: key, Token: "mine", TTL: time.Minute, Grants: grants}
			ahead.Renew(ctx, []driver.RenewRequest{r}, func(_ int, _ driver.RenewReply, err error) {
				require.ErrorIs(t, err, lock.ErrLost, name)
			})
		}
	}
	require.Equal(t, "another", direct.Get(ctx, "lock:another").Val())
	require.Greater(t, direct.PTTL(ctx, "lock:another").Val(), 50*time.Minute)
}

// A replica may lag behind a grant, whose deadline counts from the last check.
func TestEnterRefusedByReplica(t *testing.T) {
	t.Parallel()
	ctx, primary := t.Context(), redistest.Start(t, redistest.Redis7)
	follower, admin := primary.StartReplica(t), primary.Client(t)
	key := driver.Key{Lock: "lock:n", Queue: "queue"}
	entries := []string{"first 1000 0  0 0 channel", "second 1000 0  0 0 channel"}
	require.NoError(t, admin.Set(ctx, key.Lock, "holder", time.Hour).Err())
	require.NoError(t, admin.RPush(ctx, key.Queue, entries).Err())
	rdb := follower.Client(t)
	require.Eventually(t, func() bool { return rdb.LLen(ctx, key.Queue).Val() == 2 }, time.Minute, 5*time.Millisecond)
	for _, entry := range append(entries, "lost 1000 0  0 0 channel") {
		_, err := lock.NewStore(rdb).Acquire(ctx, driver.AcquireRequest{
			Key: key, Token: strings.Fields(entry)[0], TTL: time.Second, Wait: true, Entry: entry,
		})
		require.ErrorContains(t, err, "READONLY", entry)
	}
}
