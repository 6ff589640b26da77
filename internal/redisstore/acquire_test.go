package redisstore_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestStoreAcquireReportsNearlyExpiredLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := redistest.Mini(t)
		require.NoError(t, m.Set("lock:n", "another"))
		m.SetTTL("lock:n", 10*time.Millisecond)
		time.Sleep(10*time.Millisecond - 100*time.Microsecond)
		r := driver.AcquireRequest{Key: driver.Key{Lock: "lock:n"}, Token: "mine", TTL: time.Minute, WantHolder: true}
		reply, err := lock.NewStore(redistest.MiniClient(t, m)).Acquire(t.Context(), r)
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Equal(t, time.Millisecond, reply.Remaining)
	})
}

// A holder that passes for another library's makes its waiters poll.
func TestEnterClassifiesHolder(t *testing.T) {
	const token = "0b9d3c52-7a41-8e06-9f2d-5c8e1a7b4d30"
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for suffix, want := range map[string]driver.AcquireReply{
			"":                       {},
			" 1 api":                 {Owner: "api"},
			":kept 1 api":            {Kept: true},
			":broken":                {},
			":broken\n1 hung job":    {},
			":broken 1 api\nit hung": {Owner: "api"},
			":17":                    {IgnoresQueue: true},
		} {
			require.NoError(t, w.Mini.Set("lock:n", token+suffix))
			got, err := lock.NewStore(w.Client).Acquire(t.Context(), driver.AcquireRequest{
				Key: driver.Key{Lock: "lock:n", Queue: "queue"}, Token: "waiter", TTL: time.Second, Wait: true,
			})
			require.ErrorIs(t, err, driver.ErrHeld)
			require.Equal(t, want.IgnoresQueue, got.IgnoresQueue, "%q", suffix)
			require.Equal(t, want.Kept, got.Kept, "%q", suffix)
			require.Equal(t, want.Owner, got.Owner, "%q", suffix)
		}
	})
}
