package guides

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
)

// These tests run each piece of advice in docs/usage.md, docs/recipes.md and docs/jobs.md
// beside the mistake that it prevents.

func TestWaitBeforeFreezeLeavesNameFree(t *testing.T) {
	for _, wait := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Proxy.Latency(10 * time.Millisecond)
			holder := testenv.Acquire(t, w.Direct(t), "n")
			handler := w.Locker(t, lock.WithMaxWait(500*time.Millisecond))
			require.ErrorIs(t, handler.Do(t.Context(), "n", succeed), lock.ErrHeld)
			if wait {
				require.NoError(t, handler.Wait(t.Context()))
			}
			w.Proxy.Silence() // to Redis, the process is frozen
			defer w.Proxy.Heal()

			testenv.Release(t, holder)
			err := w.Direct(t, lock.WithMaxWait(5*time.Second)).Do(t.Context(), "n", succeed)
			require.True(t, wait && err == nil || !wait && errors.Is(err, lock.ErrHeld), "wait=%v: %v", wait, err)
		})
	}
}

func TestMaxHoldLeavesTimeToStop(t *testing.T) {
	for overlaps, opts := range map[bool][]lock.Option{false: nil, true: {lock.WithTimeToStop(0)}} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			held := testenv.Acquire(t, w.Locker(t, opts...).With(lock.WithMaxHold(time.Minute)), "n")
			stopped, done := make(chan struct{}), make(chan error)
			go func() {
				done <- held.Do(func(ctx context.Context) error {
					defer close(stopped)
					<-ctx.Done()
					time.Sleep(500 * time.Millisecond) // the job is slow to stop
					return nil
				})
			}()
			require.NoError(t, w.Direct(t).Do(t.Context(), "n", func(context.Context) error {
				select {
				case <-stopped:
					require.False(t, overlaps, "the job stopped in time without a time to stop")
				default:
					require.True(t, overlaps, "the job was still running")
				}
				return nil
			}))
			require.ErrorIs(t, <-done, lock.ErrLost)
		})
	}
}

// The leader's own command fails in a restart of Redis, which its lock survives.
func TestStrictLeaderMustRetryItsOwnCommands(t *testing.T) {
	const period = 30 * time.Second
	for _, retries := range []bool{true, false} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			server, l := w.Replicate(t), w.Locker(t, lock.WithTTL(period), lock.WithGracePeriod(period))
			var restarted time.Time
			require.NoError(t, leader.Run(t.Context(), l, "n", func(ctx context.Context) error {
				if restarted.IsZero() {
					restarted = time.Now()
					w.Proxy.RefuseAll()
					server.ID.Add(1)
					time.AfterFunc(7*time.Second, w.Proxy.Heal)
				}
				for ; ; time.Sleep(time.Second) {
					if err := w.Client.Incr(ctx, "counter").Err(); err == nil || !retries || ctx.Err() != nil {
						return err
					}
				}
			}))
			require.Equal(t, retries, time.Since(restarted) < period, "work resumed after %v", time.Since(restarted))
		})
	}
}

// A holder relays an outbox, and is shut down while it sends the first message.
func TestResultMustBeRecordedWithoutCancel(t *testing.T) {
	for withoutCancel, want := range map[bool]int{true: 1, false: 2} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			require.NoError(t, w.Client.RPush(t.Context(), "outbox", "message").Err())
			running, shutDown := context.WithCancel(t.Context())
			defer shutDown()
			sent := 0
			relay := func(ctx context.Context) error {
				for ctx.Err() == nil && w.Client.LLen(ctx, "outbox").Val() > 0 {
					step, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
					defer cancel()
					sent++
					if shutDown(); !withoutCancel {
						step = ctx
					}
					if err := w.Client.LPop(step, "outbox").Err(); err != nil {
						return err
					}
				}
				return nil
			}
			require.Equal(t, withoutCancel, w.Locker(t).Do(running, "n", relay) == nil)
			require.NoError(t, w.Direct(t).Do(t.Context(), "n", relay))
			require.Equal(t, want, sent)
		})
	}
}

// usage.md warns that these parts of go-redis ignore a context that has ended.
func TestSomeWritesIgnoreEndedContext(t *testing.T) {
	rdb := redistest.Start(t, redistest.Redis7).Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = true })
	conn := rdb.Conn()
	defer conn.Close()
	auto, err := rdb.AutoPipeline()
	require.NoError(t, err)
	defer auto.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	require.NoError(t, conn.Ping(ctx).Err())
	require.NoError(t, rdb.Watch(ctx, func(tx *redis.Tx) error {
		cancel()
		return tx.Set(ctx, "watch", "", 0).Err()
	}, "other"))
	conn.Set(ctx, "conn", "", 0)
	auto.Set(ctx, "auto", "", 0)
	require.ErrorIs(t, rdb.Set(ctx, "plain", "", 0).Err(), context.Canceled)
	require.ElementsMatch(t, []string{"watch", "conn", "auto"}, rdb.Keys(t.Context(), "*").Val())
}
