package compat

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

// This process writes the owners, because the JSON for a peer cannot carry invalid UTF-8.
func TestReleaseReadsAnyOwner(t *testing.T) {
	kinds := map[string]struct {
		config
		nodes int
	}{
		"Lock":      {config{}, 1},
		"Semaphore": {config{Permits: 1}, 1},
		"Writer":    {config{Side: "write"}, 1},
		"Redlock":   {config{}, 3},
	}
	old, _ := versions(t)
	for name, kind := range kinds {
		t.Run(name, func(t *testing.T) {
			old, cfg := old, kind.config
			for range kind.nodes {
				server := redistest.Start(t, redistest.Redis7)
				old.servers, cfg.Addrs = append(old.servers, server), append(cfg.Addrs, server.Addr())
			}
			reader, this := old.start(t, kind.config), newPeer(cfg)
			for _, node := range this.nodes {
				defer node.Close()
			}
			for _, text := range testenv.Texts(60) {
				shareOwner(t, this, reader, text)
			}
		})
	}
}

// shareOwner has the old process read text as a waiter, a holder and a reason.
func shareOwner(t *testing.T, this *peer, old *process, text string) {
	ctx, owner := t.Context(), schema.CleanText(text)
	l := this.locker.With(lock.WithLogger(slog.New(slog.DiscardHandler)))
	old.do("Acquire")
	for _, node := range this.nodes { // on Redlock, a waiter need not queue if one node is free
		await(t, "the key on every node", func() bool {
			old.do("Extend")
			return node.Exists(ctx, l.Key(lockName)).Val() == 1
		})
	}
	var lk *lock.Lock
	acquired := make(chan error, 1)
	go func() {
		var err error
		lk, err = l.With(lock.WithOwner(text), lock.WithMaxWait(timeout)).Acquire(ctx, lockName)
		acquired <- err
	}()
	await(t, "the queue entry", func() bool { return slices.Equal([]string{owner}, old.do("Inspect").Info.Waiters) })
	old.do("Release")
	require.NoError(t, <-acquired)
	require.Equal(t, info{Held: true, Owner: owner}, old.do("Inspect").Info)
	old.do("TryAcquire", "ErrHeld")

	require.NoError(t, l.Break(ctx, lockName, owner))
	require.Equal(t, info{Held: true, Owner: owner, Broken: true, Reason: owner}, old.do("Inspect").Info)
	require.ErrorIs(t, lk.Extend(ctx, 2*ttl), lock.ErrBroken)
	require.ErrorIs(t, lk.Release(ctx), lock.ErrBroken)
	require.NoError(t, l.Wait(ctx))
}
