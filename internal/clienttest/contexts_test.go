package clienttest_test

// This file checks that a caller's context is not read after its call has returned.

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/contexttest"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

type requestKey struct{}

// tracingHook reads the context before and after each command.
func tracingHook(t *testing.T) testenv.Hook {
	return func(ctx context.Context, _ redis.Cmder, send func() error) error {
		before := ctx.Value(requestKey{})
		err := send()
		assert.Equal(t, before, ctx.Value(requestKey{}))
		_, _ = ctx.Deadline()
		_ = context.Cause(ctx)
		return err
	}
}

// inRequest runs call with a context that must not be read afterwards.
func inRequest(t *testing.T, id string, limit time.Duration, call func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), requestKey{}, id), limit)
	defer cancel()
	contexttest.Call(ctx, t, func(ctx context.Context) { err = call(ctx) })
	return err
}

// underFaults runs f with each fault, for a caller that gives up before the
// library does and for one that does not. It then lets background work finish.
func underFaults(t *testing.T, f func(t *testing.T, w *testenv.World, fail func(), limit time.Duration)) {
	for fault, begin := range map[string]func(*redistest.Proxy){
		"silent":    (*redistest.Proxy).Silence,
		"half-open": (*redistest.Proxy).HalfOpen,
		"slow":      func(p *redistest.Proxy) { p.Latency(400 * time.Millisecond) },
	} {
		for _, limit := range []time.Duration{150 * time.Millisecond, 2500 * time.Millisecond} {
			t.Run(fmt.Sprint(fault, "/", limit), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					w.Client.AddHook(tracingHook(t))
					require.NoError(t, w.Client.Ping(t.Context()).Err())
					f(t, w, func() { begin(w.Proxy) }, limit)
					time.Sleep(7 * time.Second)
					w.Proxy.Heal()
					time.Sleep(time.Minute)
				})
			})
		}
	}
}

func TestContextNotReadAfterFirstCall(t *testing.T) {
	for name := range calls(redistest.MiniClient(t, redistest.Mini(t))) {
		t.Run(name, func(t *testing.T) {
			underFaults(t, func(t *testing.T, w *testenv.World, fail func(), limit time.Duration) {
				fail()
				_ = inRequest(t, name, limit, calls(w.Client)[name])
			})
		})
	}
}

// Callers share pipelines, and inherit each other's tokens.
func TestContextNotReadAfterConcurrentCalls(t *testing.T) {
	underFaults(t, func(t *testing.T, w *testenv.World, fail func(), limit time.Duration) {
		l := w.Locker(t, lock.WithMaxWait(2*time.Second))
		fail()
		names := 2*runtime.GOMAXPROCS(0) + 8 // the last ones are batched
		slowest(2*names, func(i int) {
			time.Sleep(time.Duration(i) * 100 * time.Microsecond)
			_ = inRequest(t, distinct(i), limit, func(ctx context.Context) error {
				return l.Do(ctx, distinct(i%names), noWork)
			})
		})
	})
}

// withTwoMore returns node and the clients of two healthy servers, which get hook.
func withTwoMore(t *testing.T, node *redis.Client, hook redis.Hook) []redis.UniversalClient {
	nodes := []redis.UniversalClient{node}
	for i := range 2 {
		rdb := redistest.MiniClient(t, redistest.Mini(t), func(o *redis.Options) { o.Addr += strconv.Itoa(i) })
		rdb.AddHook(hook)
		nodes = append(nodes, rdb)
	}
	return nodes
}

func TestContextNotReadAfterCallsOnHeldLock(t *testing.T) {
	for _, store := range []string{"one server", "Redlock"} {
		t.Run(store, func(t *testing.T) {
			underFaults(t, func(t *testing.T, w *testenv.World, fail func(), limit time.Duration) {
				l, rival := lock.New(w.Client), lock.New(w.Client)
				if store == "Redlock" {
					nodes := withTwoMore(t, w.Client, tracingHook(t))
					l, rival = redlock.New(nodes), redlock.New(nodes)
				}
				var lk *lock.Lock
				require.NoError(t, inRequest(t, "acquire", limit, func(ctx context.Context) (err error) {
					lk, err = l.Acquire(ctx, "n")
					return err
				}))
				fail()
				_ = inRequest(t, "extend", limit, func(ctx context.Context) error {
					return lk.Extend(ctx, time.Second)
				})
				_ = inRequest(t, "wait", limit, func(ctx context.Context) error { return rival.Do(ctx, "n", noWork) })
				_ = inRequest(t, "claim", limit, func(ctx context.Context) error {
					_, err := l.TryClaim(ctx, "claim", "", time.Minute)
					return err
				})
				_ = inRequest(t, "release", limit, lk.Release)
			})
		})
	}
}

func TestContextNotReadAfterReleaseCancelsIt(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		contexttest.Call(lk.Context(), t, func(ctx context.Context) { require.NoError(t, lk.Release(ctx)) })
	})
}

// The release reaches the slow node's hook only after Do has returned.
func TestSlowRedlockNodeGetsCallersValues(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		hook := testenv.Hook(func(ctx context.Context, cmd redis.Cmder, send func() error) error {
			assert.Equal(t, "tenant", ctx.Value(requestKey{}), cmd.Name())
			return send()
		})
		w.Client.AddHook(hook)
		w.Proxy.Latency(5 * time.Millisecond)
		l := redlock.New(withTwoMore(t, w.Client, hook))
		require.NoError(t, inRequest(t, "tenant", time.Minute, func(ctx context.Context) error {
			return l.Do(ctx, "n", noWork)
		}))
		require.Zero(t, w.Proxy.Count(testenv.Runs("pass")))
		testenv.Settle(t, l)
		require.Positive(t, w.Proxy.Count(testenv.Runs("pass")))
		require.False(t, w.Mini.Exists("lock:n"))
	})
}
