package clienttest_test

import (
	"context"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

func TestLockerPerCallSharesConnections(t *testing.T) {
	for name, newLocker := range map[string]func(redis.UniversalClient) *lock.Locker{
		"lock":      func(rdb redis.UniversalClient) *lock.Locker { return lock.New(rdb) },
		"semaphore": func(rdb redis.UniversalClient) *lock.Locker { return semaphore.New(rdb, 4) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := redistest.ProxyTo(t, redistest.Start(t, redistest.Redis7).Addr())
			rdb := p.Client(t, func(o *redis.Options) { o.PoolSize = 20 })
			work := func(context.Context) error {
				time.Sleep(2 * time.Millisecond)
				return nil
			}
			slowest(8, func(int) {
				for range 30 {
					assert.NoError(t, newLocker(rdb).Do(t.Context(), "n", work))
				}
			})
			require.Greater(t, p.Count(redistest.Cmd("SSUBSCRIBE")), 30, "many calls had to wait")
			require.LessOrEqual(t, p.Connections(), 20+1)
			testenv.Settle(t, newLocker(rdb))
		})
	}
}

func TestWaitIgnoresWaitersOfAnotherLocker(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t), "n")
		testenv.Settle(t, w.Locker(t))
		released := testenv.SkipFairnessWindow()
		testenv.Release(t, lk)
		testenv.Release(t, waiter.Lock(t))
		require.Zero(t, time.Since(released), "its subscription is intact")
	})
}

func TestSharedSubscriberDoesNotKeepClientAlive(t *testing.T) {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	lock.New(rdb)
	require.NoError(t, rdb.Close())
	client := weak.Make(rdb)
	require.Eventually(t, func() bool {
		runtime.GC()
		return client.Value() == nil
	}, 10*time.Second, 10*time.Millisecond)
}
