package redlock_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestBreakSparesMinorityToken(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l, other := w.locker(t), w.setToken(t, "", 0)
		w.setToken(t, "", 1, 2)
		require.NoError(t, l.Break(t.Context(), "n", ""))
		require.True(t, testenv.Must(l.Inspect(t.Context(), "n")).Broken)
		require.NoError(t, l.BreakNow(t.Context(), "n"))
		require.Equal(t, 1, w.nodesHolding("n"))
		require.Equal(t, other, testenv.Must(w.minis[0].Get("lock:n")))
	})
}

func TestBreakNowSparesSuccessorOnSlowNode(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		w.setToken(t, "", 0, 1)
		waiter := testenv.Wait(t, w.direct(t), "n")
		w.proxies[2].Latency(50 * time.Millisecond)
		require.NoError(t, w.locker(t).BreakNow(t.Context(), "n"))
		defer testenv.Release(t, waiter.Lock(t))
		require.True(t, w.minis[2].Exists("lock:n"))
	})
}

func TestBreakNowClearsSplitVoteBesideSilentNode(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		w.setToken(t, "", 0)
		w.setToken(t, "", 1)
		w.proxies[2].Silence()
		defer w.proxies[2].Heal()
		require.NoError(t, w.locker(t).BreakNow(timeout(t, 200*time.Millisecond), "n"))
		require.Zero(t, w.nodesHolding("n"))
	})
}

func TestInspectIgnoresMinorityMark(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		token, rdb := w.setToken(t, "", 1, 2), redistest.MiniClient(t, w.minis[0])
		require.NoError(t, rdb.Set(t.Context(), "lock:n", token+":done", 2*time.Hour).Err())
		info := testenv.Must(w.locker(t).Inspect(t.Context(), "n"))
		require.True(t, info.Held)
		require.False(t, info.Kept)
	})
}
