package clienttest_test

// This file checks servers that are out of memory or cannot save.

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

// Valkey reports either fault before it says that it is a replica.
func TestUnhealthyReplicaGivesNoVerdict(t *testing.T) {
	t.Parallel()
	ctx, server := t.Context(), redistest.Start(t, redistest.Valkey9)
	primary := server.Client(t)
	configure := func(rdb *redis.Client, name, value string) {
		require.NoError(t, rdb.ConfigSet(ctx, name, value).Err())
	}
	configure(primary, "repl-diskless-sync-delay", "0")
	replica := server.StartReplica(t).Client(t)
	l, stale := lock.New(primary), lock.New(replica)
	testenv.Must(l.Claim(ctx, "free", "token", time.Hour))
	require.Eventually(t, func() bool {
		return replica.Exists(ctx, "lock:free").Val() == 1
	}, time.Minute, time.Millisecond)
	configure(replica, "masterauth", "wrong")
	require.NoError(t, primary.ClientKillByFilter(ctx, "TYPE", "replica").Err())
	require.NoError(t, l.ReleaseClaim(ctx, "free", "token"))
	testenv.Must(l.Claim(ctx, "held", "token", time.Hour))

	configure(replica, "replica-ignore-maxmemory", "no")
	configure(replica, "maxmemory", "1")
	require.ErrorContains(t, errorOf(stale.TryClaim(ctx, "free", "other", time.Hour)), "READONLY")
	configure(replica, "maxmemory", "0")

	config := replica.ConfigGet(ctx, "d*").Val()
	snapshot := filepath.Join(config["dir"], config["dbfilename"])
	_ = os.Remove(snapshot)
	require.NoError(t, os.Mkdir(snapshot, 0o755)) // so that saving fails
	configure(replica, "save", "3600 1")
	require.NoError(t, replica.BgSave(ctx).Err())
	require.Eventually(t, func() bool {
		return redis.HasErrorPrefix(replica.Ping(ctx).Err(), "MISCONF")
	}, time.Minute, time.Millisecond)
	err := stale.ReleaseClaim(ctx, "held", "token")
	require.Error(t, err)
	requireNoVerdict(t, err, "ReleaseClaim")
}

func TestRedlockHolderFinishesOnFullServers(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	var nodes []redis.UniversalClient
	for range 3 {
		nodes = append(nodes, redistest.Start(t, redistest.Redis7).Client(t))
	}
	l := redlock.New(nodes, lock.WithFencing(), lock.WithTTL(time.Minute))
	claim, lk := testenv.Must(l.Claim(ctx, "claim", "", time.Minute)), testenv.Acquire(t, l, "lock")
	for _, node := range nodes {
		require.NoError(t, node.ConfigSet(ctx, "maxmemory", "1").Err())
	}
	require.NoError(t, errorOf(l.ExtendClaim(ctx, "claim", claim.Token, time.Hour)))
	require.NoError(t, l.ReleaseClaim(ctx, "claim", claim.Token))
	require.NoError(t, lk.Extend(ctx, time.Hour))
	require.NoError(t, lk.Release(ctx))
	testenv.Settle(t, l)
}

func TestRefusedResumeLeavesKeyWithoutExpiry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		require.NoError(t, l.TryDo(t.Context(), "n", noWork))
		require.NoError(t, w.Mini.Set(w.Mini.Keys()[0], "not a counter"))
		require.NoError(t, w.Mini.Set("lock:n", someToken))
		require.Error(t, errorOf(l.Resume(t.Context(), someToken+":n")))
		require.True(t, w.Mini.Exists("lock:n"))
		require.Zero(t, w.Mini.TTL("lock:n"))
	})
}

func TestOutOfMemoryRefusesNewLockKeepsHeld(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	l := lock.New(server.Client(t), lock.WithFencing(), lock.WithTTL(time.Second))
	held, kept := testenv.Acquire(t, l, "held"), testenv.Acquire(t, l.With(lock.WithMinHold(time.Minute)), "kept")
	require.NoError(t, rdb.ConfigSet(t.Context(), "maxmemory", "1").Err())
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err := l.Acquire(ctx, "new")
	require.ErrorContains(t, err, "OOM")
	require.NotErrorIs(t, err, lock.ErrHeld)
	require.NoError(t, held.Extend(t.Context(), time.Minute))
	testenv.Release(t, held)
	testenv.Release(t, kept)
	require.Zero(t, rdb.Exists(t.Context(), "lock:new", "lock:held").Val())
	require.Greater(t, rdb.PTTL(t.Context(), "lock:kept").Val(), 50*time.Second, "WithMinHold still applies")
}

func TestOnceMarksDoneWhenOutOfMemory(t *testing.T) {
	t.Parallel()
	rdb := redistest.Start(t, redistest.Redis7).Client(t)
	l := lock.New(rdb)
	require.NoError(t, l.Once(t.Context(), "n", time.Hour, func(ctx context.Context) error {
		return rdb.ConfigSet(ctx, "maxmemory", "1").Err()
	}))
	require.NoError(t, rdb.ConfigSet(t.Context(), "maxmemory", "0").Err())
	err := lock.New(rdb).TryOnce(t.Context(), "n", time.Hour, func(context.Context) error { return nil })
	require.ErrorIs(t, err, lock.ErrDone)
}
