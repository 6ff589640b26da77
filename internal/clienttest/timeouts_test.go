package clienttest_test

import (
	"context"
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

func TestFrozenServerCausesTimeoutErrors(t *testing.T) {
	for _, name := range []string{
		"TryDo", "RaiseFence", "Fence.Get", "Fence.Set", "Resize", "Inspect", "List", "Extend", "Release",
		"WithMaxWait", "Redlock",
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := w.Locker(t, lock.WithMaxWait(1500*time.Millisecond), lock.WithTTL(time.Minute))
				lk := testenv.Acquire(t, l, "held")
				quorum := redlock.New([]redis.UniversalClient{w.Client, w.Proxy.Client(t, func(o *redis.Options) {
					o.Addr = "second:6379"
				}), w.Proxy.Client(t, func(o *redis.Options) { o.Addr = "third:6379" })})
				all := calls(w.Client)
				all["Extend"] = func(ctx context.Context) error { return lk.Extend(ctx, time.Minute) }
				all["Release"] = lk.Release
				all["WithMaxWait"] = func(ctx context.Context) error { return l.Do(ctx, "n", noWork) }
				all["Redlock"] = func(ctx context.Context) error { return quorum.TryDo(ctx, "n", noWork) }
				w.Proxy.Silence()
				for range 3 { // only the first call has a connection to send on
					err := all[name](t.Context())
					require.ErrorIs(t, err, os.ErrDeadlineExceeded)
					require.NotErrorIs(t, err, context.DeadlineExceeded)
					timeout, ok := errors.AsType[net.Error](err)
					require.True(t, ok && timeout.Timeout(), err)
					if _, ok := err.(*lock.Error); ok {
						require.True(t, os.IsTimeout(err), err)
					}
				}
				w.Proxy.Heal()
				_ = lk.Release(t.Context())
				time.Sleep(time.Minute)
			})
		})
	}
}

func TestHeldLockIsNoTimeout(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
		err := w.Locker(t, lock.WithMaxWait(time.Second)).Do(t.Context(), "n", noWork)
		require.ErrorIs(t, err, lock.ErrHeld)
		require.False(t, os.IsTimeout(err))
	})
}
