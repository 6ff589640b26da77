package clienttest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// A default client has only socket timeouts, which cover neither hooks nor
// cancellation, and restart for each reply of a handshake.
func TestShortDeadlineHoldsOnDefaultClient(t *testing.T) {
	const ms, lifetime = time.Millisecond, 50 * time.Millisecond
	for _, cause := range []string{"handshake", "hook", "cancellation"} {
		t.Run(cause, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				rdb := w.Proxy.Client(t, func(o *redis.Options) {
					o.ContextTimeoutEnabled, o.ConnMaxLifetime = false, lifetime
				})
				l := lock.New(rdb)
				testenv.Release(t, testenv.Acquire(t, l, "warm"))
				ctx, cancel := context.WithTimeout(t.Context(), 300*ms)
				defer cancel()
				end, _ := ctx.Deadline()
				switch cause {
				case "handshake": // the expired connection still counts as idle
					time.Sleep(lifetime + ms)
					w.Proxy.Latency(200 * ms)
				case "hook":
					rdb.AddHook(testenv.Hook(func(_ context.Context, _ redis.Cmder, send func() error) error {
						time.Sleep(600 * ms)
						return send()
					}))
				case "cancellation":
					w.Proxy.Silence()
					end = time.Now().Add(50 * ms)
					time.AfterFunc(50*ms, cancel)
				}
				_, err := l.Acquire(ctx, "n")
				require.ErrorIs(t, err, ctx.Err())
				require.WithinRange(t, time.Now(), end, end.Add(20*ms))
				w.Proxy.Heal()
				time.Sleep(time.Minute) // the workers and the cleanup end
			})
		})
	}
}

// A default client ignores the context while it reads a cluster's slot map.
func TestExtendClaimKeepsDeadlineWithoutSlotMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := testenv.NewWorld(t, false)
		claim := testenv.Must(w.Locker(t).TryClaim(t.Context(), "n", "", time.Hour))
		w.Proxy.On(redistest.Any(), redistest.HoldRequest())
		rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:1"}, Dialer: w.Proxy.Dial})
		defer time.Sleep(time.Minute) // lets abandoned workers finish
		defer rdb.Close()
		l := lock.NewWithStore(&struct{ lock.Store }{lock.NewStore(rdb)}) // so that it calls Store.Renew

		const deadline = 300 * time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		defer cancel()
		start := time.Now()
		_, err := l.ExtendClaim(ctx, "n", claim.Token, time.Hour)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, deadline, time.Since(start))
	})
}
