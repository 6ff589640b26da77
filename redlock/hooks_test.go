package redlock_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

// panicHook panics in every command while it is on.
type panicHook struct{ on atomic.Bool }

func (*panicHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (f *panicHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if f.on.Load() {
			panic("a faulty hook")
		}
		return next(ctx, cmd)
	}
}

func (f *panicHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if f.on.Load() {
			panic("a faulty hook")
		}
		return next(ctx, cmds)
	}
}

// The other two nodes form a quorum, so no caller sees the panic.
func TestHookPanicOnOneNodeIsLogged(t *testing.T) {
	for _, step := range []string{"acquire", "renew", "release"} {
		t.Run(step, func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				hook := new(panicHook)
				nodes := make([]redis.UniversalClient, 3)
				for i, p := range w.proxies {
					p.Latency(time.Millisecond)
					rdb := p.Client(t, withAddr(i))
					if i == 0 {
						rdb.AddHook(hook)
					}
					nodes[i] = rdb
				}
				var log bytes.Buffer
				l := w.newLocker(t, nodes, []lock.Option{lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))})
				hook.on.Store(step == "acquire")
				lk := testenv.Acquire(t, l, "n")
				hook.on.Store(step == "renew")
				time.Sleep(ttl)
				hook.on.Store(step == "release")
				testenv.Release(t, lk)
				hook.on.Store(false)
				synctest.Wait()
				require.Contains(t, log.String(), "Redis client hook panicked")
			})
		})
	}
}

// opaqueClient hides the address of a client, which all miniredis servers share.
type opaqueClient struct{ redis.UniversalClient }

// One node's hook panics, and WithMaxWait ends the acquire before the slow nodes reply.
func TestHookPanicReachesCallerAfterMaxWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		var nodes []redis.UniversalClient
		for i := range 3 {
			w := testenv.NewWorld(t, true)
			if i == 0 {
				w.Client.AddHook(testenv.Hook(func(context.Context, redis.Cmder, func() error) error { panic("hook") }))
			} else {
				w.Proxy.Latency(time.Second)
			}
			nodes = append(nodes, &opaqueClient{w.Client})
		}
		l := redlock.New(nodes, lock.WithMaxWait(100*time.Millisecond))
		require.PanicsWithValue(t, "hook", func() { _, _ = l.Acquire(context.Background(), "n") })
		require.NoError(t, l.Wait(context.Background()))
	})
}

func TestHookGoexitOnOneNodeBlocksNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		var nodes []redis.UniversalClient
		for i := range 3 {
			rdb := testenv.NewWorld(t, true).Proxy.Client(t, func(o *redis.Options) {
				o.ContextTimeoutEnabled = true // so that hooks run in the vote's goroutine
				o.Addr = fmt.Sprint("127.0.0.1:", 7000+i)
			})
			if i == 0 {
				rdb.AddHook(testenv.Hook(func(context.Context, redis.Cmder, func() error) error {
					runtime.Goexit()
					return nil
				}))
			}
			nodes = append(nodes, rdb)
		}
		l := redlock.New(nodes)
		for range 3 {
			lk, err := l.Acquire(t.Context(), "n")
			require.NoError(t, err)
			time.Sleep(testenv.TTL) // covers renewals
			require.NoError(t, lk.Release(t.Context()))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, l.Wait(ctx))
	})
}
