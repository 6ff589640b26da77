package compat

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// No release has claims, so this process makes them.
func TestClaimsShareLocksWithReleases(t *testing.T) {
	for _, commit := range []string{basicRelease, extendedRelease, durableRelease} {
		old := version{name: commit, program: buildPeer(t, commit)}
		for _, c := range []struct{ token, owner string }{{"", ""}, {"mine", ""}, {"mine", "host 1"}} {
			t.Run(commit+"/"+c.token+","+c.owner, func(t *testing.T) {
				old.servers = []*redistest.Server{redistest.Start(t, redistest.Redis7)}
				l := lock.New(old.servers[0].Client(t),
					lock.WithFencing(), lock.WithOwner(c.owner), lock.WithMaxWait(timeout))
				claimBesideRelease(t, l, c.token, old)
			})
		}
	}
}

func claimBesideRelease(t *testing.T, l *lock.Locker, token string, old version) {
	ctx, peer := t.Context(), old.start(t, config{Fencing: true})
	first, err := l.Claim(ctx, lockName, token, ttl)
	require.NoError(t, err)
	peer.do("TryAcquire", "ErrHeld")
	peer.send(request{Op: "Acquire"})
	require.NoError(t, l.ReleaseClaim(ctx, lockName, first.Token))
	fence := peer.receive().Fence
	require.Greater(t, fence, first.Fence)

	var second lock.Claim
	claimed := make(chan error, 1)
	go func() {
		var err error
		second, err = l.Claim(ctx, lockName, token, ttl)
		claimed <- err
	}()
	await(t, "the claim's queue entry", func() bool {
		info, err := l.Inspect(ctx, lockName)
		return err == nil && info.Waiting == 1
	})
	peer.do("Release")
	require.NoError(t, <-claimed)
	require.Greater(t, second.Fence, fence)
	peer.do("TryAcquire", "ErrHeld")

	if old.extended() {
		peer.do("BreakNow")
		_, err = l.ExtendClaim(ctx, lockName, second.Token, time.Minute)
		require.ErrorIs(t, err, lock.ErrLost)
	}
}
