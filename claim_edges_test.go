package lock_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// These tests show the rare cases that the comments of the claim methods describe.

func TestClaimReportsRaisedFence(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t, lock.WithFencing())
		require.EqualValues(t, 1, testenv.Must(l.Claim(ctx, "n", "mine", time.Minute)).Fence)
		require.NoError(t, l.RaiseFence(ctx, "n", 100))

		require.EqualValues(t, 100, testenv.Must(l.ExtendClaim(ctx, "n", "mine", time.Minute)).Fence)
		require.EqualValues(t, 100, testenv.Must(l.Claim(ctx, "n", "mine", time.Minute)).Fence)

		require.NoError(t, l.ReleaseClaim(ctx, "n", "mine"))
		require.EqualValues(t, 101, testenv.Must(l.Claim(ctx, "n", "next", time.Minute)).Fence)
	})
}

func TestExtendClaimGivesTTLToKeyWithoutExpiry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, w.Mini.Set("lock:n", "theirs"))
		testenv.Must(w.Locker(t).ExtendClaim(t.Context(), "n", "theirs", time.Minute))
		require.Equal(t, time.Minute, w.Mini.TTL("lock:n"))
	})
}

func TestExtendClaimNeedsTTLAboveRoundTrip(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t)
		testenv.Must(l.Claim(ctx, "n", "mine", time.Minute))
		w.Proxy.Latency(20 * time.Millisecond)

		_, err := l.ExtendClaim(ctx, "n", "mine", 10*time.Millisecond)
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.Greater(t, w.Mini.TTL("lock:n"), 50*time.Second, "the previous deadline stands")

		_, err = l.ExtendClaim(ctx, "n", "mine", time.Second)
		require.NoError(t, err)
	})
}

func TestClaimLastsAtMostTenYears(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const tenYears = 3650 * 24 * time.Hour
		ctx, l := t.Context(), w.Locker(t)
		_, err := l.Claim(ctx, "n", "mine", tenYears+time.Millisecond)
		require.ErrorContains(t, err, "is not between 10ms and 87600h")
		require.Zero(t, w.Commands())

		testenv.Must(l.Claim(ctx, "n", "mine", tenYears))
		_, err = l.ExtendClaim(ctx, "n", "mine", tenYears+time.Millisecond)
		require.ErrorContains(t, err, "is not between 10ms and 87600h")
	})
}
