package redistest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

func TestVirtualTimeDoesNotLookLikeARestart(t *testing.T) {
	addr := redistest.Start(t, redistest.Redis7).Addr()
	synctest.Test(t, func(t *testing.T) {
		const ttl = time.Minute
		l := lock.New(redistest.ProxyInBubble(t, addr, ttl).Client(t), lock.WithTTL(ttl))
		time.Sleep(time.Hour)
		lk, err := l.TryAcquire(t.Context(), "n")
		require.NoError(t, err)
		require.NoError(t, lk.Release(t.Context()))
		require.NoError(t, l.Wait(t.Context()))
	})
}
