package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/semaphore"
)

func TestNewWarnsWithoutPipelinePool(t *testing.T) {
	for size, want := range map[int]int{-1: 4, 0: 0} {
		var nodes []redis.UniversalClient
		for _, addr := range []string{"a:1", "b:1", "c:1"} { // labels; the dialer is in memory
			nodes = append(nodes, redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) {
				o.Addr, o.PipelinePoolSize = addr, size
			}))
		}
		var log testenv.LogBuffer
		logger := lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))
		lock.New(nodes[0], logger).With(lock.WithFencing())
		lock.New(&houseClient{nodes[0]}, logger)
		semaphore.New(nodes[0], 2, logger)
		redlock.New(nodes, logger)
		require.Equal(t, want, strings.Count(log.String(), "PipelinePoolSize"))
	}
}

// Real time, because go-redis shares its pool timers between synctest bubbles.
func TestRenewAfterPoolTimeout(t *testing.T) {
	testenv.SkipIfShort(t, "waits for seconds of real time")
	t.Parallel()
	const ttl = 3 * time.Second
	rdb := redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) {
		o.PoolSize, o.PoolTimeout = 1, 100*time.Millisecond
	})
	lk := testenv.Acquire(t, lock.New(rdb, lock.WithTTL(ttl)), "n")
	conn := rdb.Conn()
	require.NoError(t, conn.Ping(t.Context()).Err())
	select {
	case <-lk.Context().Done():
		t.Error(context.Cause(lk.Context()))
	case <-time.After(2 * ttl):
	}
	require.NoError(t, conn.Close())
	testenv.Release(t, lk)
}

func TestRenewWhileCallerBlocksOnlyConnection(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprint(inline), func(t *testing.T) {
			t.Parallel()
			rdb := server.Client(t, func(o *redis.Options) { o.PoolSize, o.ContextTimeoutEnabled = 1, inline })
			other := lock.New(server.Client(t))
			l := lock.New(rdb, lock.WithTTL(2*time.Second))
			name := fmt.Sprint("pool", inline)
			err := l.Do(t.Context(), name, func(ctx context.Context) error {
				// BLPOP occupies the only connection of the main pool.
				_, popped := rdb.BLPop(ctx, 3*time.Second, "nothing").Result()
				if err := ctx.Err(); err != nil {
					return err
				}
				require.ErrorIs(t, popped, redis.Nil)
				err := other.TryDo(context.Background(), name, func(context.Context) error { return nil })
				require.ErrorIs(t, err, lock.ErrHeld)
				return nil
			})
			require.NoError(t, err, "renewed meanwhile")
		})
	}
}

// exhaust blocks all connections of rdb's pool until the test ends, as consumers in BRPOP do.
func exhaust(t *testing.T, rdb *redis.Client) {
	t.Helper()
	for range rdb.Options().PoolSize {
		go rdb.BRPop(context.Background(), 0, "nothing")
	}
	require.Eventually(t, func() bool {
		s := rdb.PoolStats()
		return int(s.TotalConns) == rdb.Options().PoolSize && s.IdleConns == 0
	}, time.Minute, time.Millisecond)
}

func TestErrorNamesFullPool(t *testing.T) {
	t.Parallel()
	server := redistest.StartTLS(t, redistest.Redis7)
	for _, secure := range []bool{false, true} {
		for _, inline := range []bool{false, true} {
			t.Run(fmt.Sprintf("TLS=%v,ContextTimeoutEnabled=%v", secure, inline), func(t *testing.T) {
				t.Parallel()
				rdb := server.Client(t, func(o *redis.Options) {
					if o.PoolSize, o.ContextTimeoutEnabled = 4, inline; secure {
						server.UseTLS(o)
					}
				})
				exhaust(t, rdb)
				all := calls(rdb)
				all["WithMaxWait"] = func(ctx context.Context) error {
					return lock.New(rdb, lock.WithMaxWait(300*time.Millisecond)).Do(ctx, "n", noWork)
				}
				for name, timeout := range map[string]time.Duration{
					"TryDo": time.Minute, "Fence.Get": time.Minute, "Fence.Set": time.Minute, "Inspect": time.Minute,
					"Do": 300 * time.Millisecond, "RaiseFence": 300 * time.Millisecond, "WithMaxWait": time.Minute,
				} {
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					err := all[name](ctx)
					cancel()
					require.ErrorContains(t, err, "the client's pool is full; its size is 4", name)
					require.NotContains(t, err.Error(), "TLS", name)
					require.True(t, os.IsTimeout(err), "%s: %v", name, err)
					require.NotErrorIs(t, err, lock.ErrUnknown, name)
				}
			})
		}
	}
}

func TestExtendNamesFullPool(t *testing.T) {
	t.Parallel()
	rdb := redistest.Start(t, redistest.Redis7).Client(t, func(o *redis.Options) { o.PoolSize = 4 })
	lk := testenv.Acquire(t, lock.New(rdb, lock.WithTTL(time.Minute)), "n")
	exhaust(t, rdb)
	require.ErrorContains(t, lk.Extend(t.Context(), time.Minute), "the client's pool is full")
	require.NoError(t, rdb.Close())
	require.ErrorIs(t, lk.Release(t.Context()), redis.ErrClosed)
}

// The server freezes with the pool's only connection in use by one of our commands.
func TestErrorDoesNotBlamePoolForFrozenServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	tryDo := calls(server.Client(t, func(o *redis.Options) { o.PoolSize, o.MinIdleConns = 1, 1 }))["TryDo"]
	require.NoError(t, tryDo(t.Context()))
	server.Pause()
	defer server.Resume()
	require.ErrorIs(t, tryDo(t.Context()), lock.ErrUnknown)
	err := tryDo(t.Context())
	require.ErrorContains(t, err, "not sent to Redis")
	require.NotContains(t, err.Error(), "pool")
}

// The pool is exhausted for 600 ms. Callers time out after 100 ms, before their
// commands are sent. The commands must not be sent later, when no cleanup would
// delete the keys.
func TestTryAcquireSendsNothingAfterTimeout(t *testing.T) {
	t.Parallel()
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprint(inline), func(t *testing.T) {
			s := redistest.Start(t, redistest.Redis7)
			rdb := s.Client(t, func(o *redis.Options) {
				o.PoolSize, o.PipelinePoolSize, o.ContextTimeoutEnabled = 3, -1, inline
			})
			other := s.Client(t)
			l := lock.New(rdb, lock.WithTTL(300*time.Millisecond))
			var block sync.WaitGroup
			for range 3 {
				block.Go(func() { rdb.BLPop(context.Background(), 600*time.Millisecond, "nothing") })
			}
			require.Eventually(t, func() bool {
				s := rdb.PoolStats()
				return s.TotalConns == 3 && s.IdleConns == 0
			}, time.Minute, time.Millisecond)
			var wg sync.WaitGroup
			var unknown atomic.Int64
			start := time.Now()
			for i := range 50 {
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
					defer cancel()
					if _, err := l.TryAcquire(ctx, fmt.Sprint("n", i)); errors.Is(err, lock.ErrUnknown) {
						unknown.Add(1)
					}
				})
			}
			wg.Wait()
			t.Logf("all left after %v, %d of unknown outcome", time.Since(start), unknown.Load())
			worst, at := 0, time.Duration(0)
			for time.Since(start) < 1500*time.Millisecond {
				ks, _ := other.Keys(context.Background(), "lock:*").Result()
				if len(ks) > worst {
					worst, at = len(ks), time.Since(start)
				}
				time.Sleep(5 * time.Millisecond)
			}
			t.Logf("%d keys without a holder, at %v", worst, at)
			block.Wait()
			require.Zero(t, worst)
		})
	}
}
