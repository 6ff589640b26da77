package clienttest_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
)

// The probe that follows a lost reply must not take slow connections for dead
// ones, at any latency at which a command can succeed.
func TestAcquireAfterLostReplyOnSlowNetwork(t *testing.T) {
	for _, ms := range []time.Duration{100, 260, 400, 600, 900} {
		for _, idle := range []int{1, 2, 10} {
			rtt := ms * time.Millisecond
			t.Run(fmt.Sprintf("rtt=%v/idle=%d", rtt, idle), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					l := w.Wrapped(t)
					if w.Inline {
						l = lock.New(&pointerClient{w.Client})
					}
					warm(t, w, idle)
					w.Proxy.Latency(rtt)
					w.Proxy.On(testenv.SetNX, redistest.SwallowReply()).Times(1)
					ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
					defer cancel()

					start := time.Now()
					lk, err := l.Acquire(ctx, "n")
					took := time.Since(start)
					w.Proxy.Latency(0)
					require.NoError(t, err)
					testenv.Release(t, lk)
					testenv.Settle(t, l)

					want := sched.Timeout + 2*rtt + 100*time.Millisecond // probe, retry, backoff
					if idle < 10 {
						// The scheduler decides which probe gets an idle
						// connection. If the evicting one does, the retry has
						// to connect, and may time out too.
						want += 2 * (2*sched.Timeout + 4*rtt)
					}
					require.LessOrEqual(t, took, want)
				})
			})
		}
	}
}

// A cluster client that may not run COMMAND must not ask for it again at the
// expense of the caller's deadline.
func TestAcquireDeadlineOnClusterWithCommandDenied(t *testing.T) {
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v", inline), func(t *testing.T) {
			t.Parallel()
			cluster := redistest.StartCluster(t, redistest.Redis7, 1)
			server := cluster.Servers[0]
			testenv.User(t, server, "app", "~*", "&*", "+@all", "-command")
			l := lock.New(cluster.Client(t, func(o *redis.ClusterOptions) {
				o.Username, o.Password, o.ContextTimeoutEnabled = "app", "secret", inline
			}))
			testenv.Release(t, testenv.Acquire(t, l, "warm"))
			server.Pause()
			defer server.Resume()

			for i := range 3 {
				ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				start := time.Now()
				_, err := l.Acquire(ctx, fmt.Sprint("n", i))
				cancel()
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Less(t, time.Since(start), 2*time.Second, "go-redis waits 5 s for COMMAND")
			}
		})
	}
}
