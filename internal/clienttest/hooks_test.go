package clienttest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// requirePrefixedOnce checks that each key has the tenant prefix exactly once.
func requirePrefixedOnce(t *testing.T, w *testenv.World) {
	t.Helper()
	for _, key := range w.Mini.Keys() {
		require.True(t, strings.HasPrefix(key, "tenant:"), key)
		require.Equal(t, 1, strings.Count(key, "tenant:"), key)
	}
}

// Without the queue, a release wakes all waiters through a channel named after
// the key. Hooks do not see subscriptions, so the release must publish to the
// original name and not to the rewritten key.
func TestReleaseWakesUnqueuedWaitersWithPrefixHook(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Client.AddHook(testenv.Hook(tenant))
		a, b := testenv.WithoutQueue(t, w.Client), testenv.WithoutQueue(t, w.Client)
		lk := testenv.Acquire(t, a, "n")
		waiter := testenv.Wait(t, b, "n")
		start := testenv.SkipFairnessWindow()
		testenv.Release(t, lk)
		testenv.Release(t, waiter.Lock(t))
		require.LessOrEqual(t, time.Since(start), 10*time.Millisecond)
	})
}

func TestReleaseWakesWaitersWithPrefixHook(t *testing.T) {
	for _, opts := range [][]lock.Option{
		nil, {lock.WithFencing()}, {lock.WithClockFencing()}, {lock.WithMinHold(time.Millisecond)},
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			a, b := w.Hooked(t, testenv.Hook(tenant), opts...), w.Hooked(t, testenv.Hook(tenant), opts...)
			lk := testenv.Acquire(t, a, "n")
			first, second := testenv.Wait(t, b, "n"), testenv.Wait(t, b, "n")
			require.NoError(t, w.Client.ScriptFlush(t.Context()).Err()) // in mid-lease
			require.NoError(t, lk.Extend(t.Context(), time.Minute))
			require.NoError(t, w.Client.ScriptFlush(t.Context()).Err())
			time.Sleep(3 * testenv.TTL)
			require.True(t, lk.Valid())
			requirePrefixedOnce(t, w)
			require.NoError(t, w.Client.ScriptFlush(t.Context()).Err())
			start := testenv.SkipFairnessWindow()
			testenv.Release(t, lk)
			got := first.Lock(t)
			require.LessOrEqual(t, time.Since(start), 10*time.Millisecond)
			require.NoError(t, w.Client.ScriptFlush(t.Context()).Err())
			time.Sleep(3 * testenv.TTL) // runs "prolong", because a local waiter exists
			require.True(t, got.Valid())
			requirePrefixedOnce(t, w)
			testenv.Release(t, got)
			got = second.Lock(t)
			if opts != nil {
				require.GreaterOrEqual(t, got.Fence(), lk.Fence())
			}
			testenv.Release(t, got)
			time.Sleep(time.Second)
			requirePrefixedOnce(t, w)
			for _, key := range w.Mini.Keys() {
				require.NotContains(t, key, "tenant:lock:", "released")
			}
		})
	}
}

func TestRenewManyLeasesWithPrefixHook(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(time.Millisecond) // so that pipelines are used
		a, b := w.Hooked(t, testenv.Hook(tenant)), w.Hooked(t, testenv.Hook(tenant))
		var all sync.WaitGroup
		for i := range 60 {
			all.Go(func() {
				name := fmt.Sprint("n", i)
				require.NoError(t, a.Do(t.Context(), name, func(ctx context.Context) error {
					for range 3 {
						time.Sleep(testenv.TTL)
						if i == 0 {
							w.Client.ScriptFlush(ctx)
						}
						if _, err := b.TryAcquire(ctx, name); !errors.Is(err, lock.ErrHeld) {
							return fmt.Errorf("not held: %w", err)
						}
					}
					return ctx.Err()
				}))
			})
		}
		all.Wait()
		requirePrefixedOnce(t, w)
		require.Empty(t, w.Mini.Keys())
	})
}

// contextHooks use their context in each of the ways that real hooks do.
var contextHooks = map[string]testenv.Hook{
	"waits in a goroutine": func(ctx context.Context, _ redis.Cmder, send func() error) error {
		result := make(chan error, 1)
		go func() { result <- send() }()
		select {
		case err := <-result:
			return err
		case <-ctx.Done():
			<-result // else it would race with go-redis
			return ctx.Err()
		}
	},
	"observes cancellation": func(ctx context.Context, _ redis.Cmder, send func() error) error {
		var ended atomic.Bool
		stop := context.AfterFunc(ctx, func() { ended.Store(true) })
		defer stop()
		return send()
	},
	"derives a context": func(ctx context.Context, _ redis.Cmder, send func() error) error {
		derived, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		result := make(chan error, 1)
		go func() { result <- send() }()
		select {
		case err := <-result:
			return err
		case <-derived.Done():
			<-result
			return context.Cause(derived)
		}
	},
	"polls": func(ctx context.Context, _ redis.Cmder, send func() error) error {
		result := make(chan error, 1)
		go func() { result <- send() }()
		for ctx.Err() == nil {
			select {
			case err := <-result:
				return err
			case <-time.After(time.Millisecond):
			}
		}
		<-result
		return ctx.Err()
	},
}

// keeping returns a hook that retains each context after its command. It checks
// that Done closes by the deadline and that Err stays non-nil afterwards.
func keeping(t *testing.T, inner testenv.Hook) testenv.Hook {
	return func(ctx context.Context, cmd redis.Cmder, send func() error) error {
		// go-redis may still open a connection for a caller that has returned.
		if ctx.Err() == nil && ctx.Done() != nil {
			deadline, bounded := ctx.Deadline()
			go func() {
				<-ctx.Done()
				if bounded && time.Now().After(deadline) {
					t.Errorf("it ended %v after its deadline", time.Since(deadline))
				}
				for range 3 {
					if ctx.Err() == nil || context.Cause(ctx) == nil {
						t.Error("Done is closed, but Err is nil")
					}
					_ = ctx.Value("anything")
					time.Sleep(time.Second)
				}
			}()
		}
		return inner(ctx, cmd, send)
	}
}

func TestHookMayUseAndRetainContext(t *testing.T) {
	for name, inner := range contextHooks {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				t.Cleanup(func() { time.Sleep(time.Minute) }) // lets retained contexts end
				l := w.Hooked(t, keeping(t, inner))
				parents := map[string]func() (context.Context, context.CancelFunc){
					"bounded": func() (context.Context, context.CancelFunc) {
						return context.WithTimeout(context.Background(), 3*time.Second)
					},
					"short": func() (context.Context, context.CancelFunc) {
						return context.WithTimeout(context.Background(), time.Second/2)
					},
					"cancellable": func() (context.Context, context.CancelFunc) {
						return context.WithCancel(context.Background())
					},
					"without end": func() (context.Context, context.CancelFunc) {
						return context.Background(), func() {}
					},
					"has a reason": func() (context.Context, context.CancelFunc) {
						return context.WithTimeoutCause(context.Background(), time.Second/2, redis.Nil)
					},
				}
				for parent, of := range parents {
					ctx, cancel := of()
					require.NoError(t, l.Do(ctx, "n", func(context.Context) error { return nil }), parent)
					lk, err := l.TryAcquire(ctx, "n")
					require.NoError(t, err)
					cancel()
					time.Sleep(2 * testenv.TTL)
					require.True(t, lk.Valid())
					testenv.Release(t, lk)

					held := testenv.Acquire(t, l, "held")
					w.Proxy.Silence()
					ctx, cancel = of()
					start := time.Now()
					_, err = l.TryAcquire(ctx, "n")
					require.ErrorIs(t, err, lock.ErrUnknown, parent)
					require.NotErrorIs(t, err, lock.ErrHeld)
					require.LessOrEqual(t, time.Since(start), 2*time.Second+50*time.Millisecond, "two sends")
					start = time.Now()
					require.Error(t, held.Extend(ctx, time.Minute))
					require.LessOrEqual(t, time.Since(start), 2*time.Second+50*time.Millisecond)
					start = time.Now()
					require.Error(t, held.Release(ctx))
					require.LessOrEqual(t, time.Since(start), 3*time.Second)
					cancel()
					w.Proxy.Heal()
					testenv.Settle(t, l)
					require.Empty(t, w.Mini.Keys(), parent)
				}
			})
		})
	}
}

func TestDoMeetsDeadlineUnderLoadWithContextHooks(t *testing.T) {
	for name, inner := range contextHooks {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				t.Cleanup(func() { time.Sleep(time.Minute) })
				l := w.Hooked(t, keeping(t, inner))
				w.Proxy.Latency(time.Millisecond)
				for _, silent := range []bool{false, true, false} {
					if silent {
						w.Proxy.Silence()
					}
					var all sync.WaitGroup
					for i := range 40 {
						all.Go(func() {
							ctx, cancel := context.WithTimeout(t.Context(), time.Second)
							defer cancel()
							start := time.Now()
							err := l.Do(ctx, fmt.Sprint("n", i), func(context.Context) error { return nil })
							require.Equal(t, silent, err != nil, "%v", err)
							require.LessOrEqual(t, time.Since(start), time.Second+20*time.Millisecond)
						})
					}
					all.Wait()
					w.Proxy.Heal()
					testenv.Settle(t, l)
					require.Empty(t, w.Mini.Keys())
				}
			})
		})
	}
}

// impatient is a hook that times out and leaves the command running.
type impatient struct{ patience time.Duration }

func (impatient) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h impatient) within(send func() error) error {
	result := make(chan error, 1)
	go func() { result <- send() }()
	select {
	case err := <-result:
		return err
	case <-time.After(h.patience):
		return errors.New("the hook has lost its patience")
	}
}

func (h impatient) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		return h.within(func() error { return next(ctx, cmd) })
	}
}

func (h impatient) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		return h.within(func() error { return next(ctx, cmds) })
	}
}

func TestTryAcquireSendsNothingAfterHookTimeout(t *testing.T) {
	redistest.WithoutRace(t, "go-redis writes a command's error when a hook returns, and once more when the send does")
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, n := range []int{1, 40} {
			rdb := w.Proxy.Client(t, func(o *redis.Options) {
				o.ContextTimeoutEnabled = w.Inline
				dial := o.Dialer
				o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
					time.Sleep(time.Second / 2)
					return dial(ctx, network, addr)
				}
			})
			rdb.AddHook(impatient{100 * time.Millisecond})
			l := lock.New(rdb)
			var all sync.WaitGroup
			for i := range n {
				all.Go(func() {
					_, err := l.TryAcquire(t.Context(), fmt.Sprint("n", i))
					require.ErrorContains(t, err, "patience")
					require.NotErrorIs(t, err, lock.ErrUnknown, "it waits for a connection")
				})
			}
			all.Wait()
			testenv.Settle(t, l)
			time.Sleep(time.Second)
			require.Empty(t, w.Mini.Keys())
		}
	})
}

func TestLostReplyWithHookThatReplacesArguments(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Hooked(t, testenv.Hook(texts))
		testenv.Release(t, testenv.Acquire(t, l, "warm"))
		w.Proxy.On(redistest.Cmd("SET", "EVALSHA", "EVAL"), redistest.DropReply()).Times(2)
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrUnknown)
		testenv.Settle(t, l)
		require.Empty(t, w.Mini.Keys())
		lk := testenv.Acquire(t, l, "n")
		w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.DropReply()).Times(1)
		require.NoError(t, lk.Release(t.Context()), "the first delete has worked")
	})
}

func TestHookArgumentsMarshalAsSent(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var seen []byte
		l := w.Hooked(t, testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
			if testenv.IsSetNX(cmd.Args()) {
				seen, _ = json.Marshal(cmd.Args())
			}
			return send()
		}))
		lk := testenv.Acquire(t, l, "n")
		token, _ := w.Mini.Get("lock:n")
		commands := w.Proxy.Commands()
		sent := commands[len(commands)-1].Args
		require.JSONEq(t,
			fmt.Sprintf(`["evalsha",%q,1,"lock:n",%q,%d,%q]`, sent[1], token, testenv.TTL.Milliseconds(), sent[6]),
			string(seen))
		testenv.Release(t, lk)

		lk = testenv.Acquire(t, l.With(lock.WithGracePeriod(0)), "n")
		token, _ = w.Mini.Get("lock:n")
		require.JSONEq(t, fmt.Sprintf(`["set","lock:n",%q,"px",%d,"nx"]`, token, testenv.TTL.Milliseconds()),
			string(seen))
		testenv.Release(t, lk)
	})
}

func TestHookContextExpiresOnWrappedClient(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Client.AddHook(testenv.Hook(func(ctx context.Context, cmd redis.Cmder, send func() error) error {
			if testenv.IsSetNX(cmd.Args()) {
				<-ctx.Done()
				return ctx.Err()
			}
			return send()
		}))
		_, err := lock.New(&houseClient{w.Client}).TryAcquire(context.Background(), "n")
		require.Error(t, err)
		require.LessOrEqual(t, w.Elapsed(), 5*time.Second)
	})
}

func TestHookRewritesArgumentsOnce(t *testing.T) {
	for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			process := func() (*lock.Locker, *redis.Client) {
				rdb := w.Proxy.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = w.Inline })
				rdb.AddHook(testenv.Hook(tenant))
				l := lock.New(rdb, opts...)
				t.Cleanup(func() { testenv.Settle(t, l) })
				return l, rdb
			}
			a, rdb := process()
			b, _ := process()
			for range 2 { // the script cache is empty at first, and again in mid-lease
				lk := testenv.Acquire(t, a, "n")
				_, err := b.TryAcquire(t.Context(), "n")
				require.ErrorIs(t, err, lock.ErrHeld)
				require.NoError(t, w.Client.ScriptFlush(t.Context()).Err())
				time.Sleep(2 * testenv.TTL)
				require.True(t, lk.Valid())
				testenv.Release(t, lk)
				require.NoError(t, w.Client.ScriptFlush(t.Context()).Err())
				require.NoError(t, a.Do(t.Context(), "alone", func(context.Context) error { return nil }))
			}
			require.NoError(t, w.Client.ScriptFlush(t.Context()).Err())
			require.NoError(t, lock.Fence(1).Set(t.Context(), rdb, "value", "x"))
			require.Equal(t, "x", lock.Fence(1).Get(t.Context(), rdb, "value").Val())
			var many sync.WaitGroup
			for i := range 60 {
				many.Go(func() {
					require.NoError(t, a.Do(t.Context(), fmt.Sprint("many", i), succeed))
				})
			}
			many.Wait()
			for _, key := range w.Mini.Keys() {
				require.Equal(t, 1, strings.Count(key, "tenant:"), key)
				require.NotContains(t, key, "tenant:lock:", "it was released")
			}
		})
	}
}

func TestHookContextFollowsContextContract(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		type key struct{}
		var kept []context.Context
		var mu sync.Mutex
		w.Client.AddHook(testenv.Hook(func(ctx context.Context, cmd redis.Cmder, send func() error) error {
			if !testenv.IsSetNX(cmd.Args()) {
				return send()
			}
			require.Equal(t, "v", ctx.Value(key{}))
			deadline, ok := ctx.Deadline()
			derived, cancel := context.WithCancel(ctx)
			defer cancel()
			after := make(chan struct{})
			context.AfterFunc(ctx, func() { close(after) })
			select {
			case <-ctx.Done(): // a limiter that lets nothing through
			case <-time.After(time.Minute):
				t.Error("it hangs")
				return errors.New("hangs")
			}
			<-derived.Done()
			<-after
			require.Error(t, ctx.Err())
			if ok {
				require.False(t, time.Now().Before(deadline))
			}
			mu.Lock()
			defer mu.Unlock()
			kept = append(kept, ctx)
			go func() { _, _ = ctx.Err(), ctx.Value(key{}) }() // used after the hook returns
			return ctx.Err()
		}))
		l := w.Locker(t)
		for _, within := range []time.Duration{100 * time.Millisecond, time.Hour} {
			ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), key{}, "v"), within)
			start := time.Now()
			_, err := l.TryAcquire(ctx, "n")
			cancel()
			require.Error(t, err)
			require.NotErrorIs(t, err, lock.ErrUnknown, "nothing was sent")
			require.LessOrEqual(t, time.Since(start), min(within, time.Second)+20*time.Millisecond)
		}
		testenv.Must(l.Inspect(t.Context(), "n")) // after a quick reply, the next command runs inline
		_, err := l.TryAcquire(context.WithValue(context.Background(), key{}, "v"), "n")
		require.Error(t, err)
		require.LessOrEqual(t, w.Elapsed(), 3*time.Second)
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		require.NotEmpty(t, kept)
	})
}

type argsHook struct{}

func (argsHook) DialHook(n redis.DialHook) redis.DialHook { return n }

func (argsHook) ProcessHook(n redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, c redis.Cmder) error { _ = c.Args(); return n(ctx, c) }
}

func (argsHook) ProcessPipelineHook(n redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cs []redis.Cmder) error {
		for _, c := range cs {
			_ = c.Args()
		}
		return n(ctx, cs)
	}
}

// go-redis reports a failed handshake only for the pipeline as a whole. A hook
// that reads the arguments must not make the commands count as sent.
func TestTryAcquireWrongPasswordWithHookThatReadsArguments(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Client = w.Proxy.Client(t, func(o *redis.Options) { o.Password, o.ContextTimeoutEnabled = "wrong", w.Inline })
		w.Mini.RequireAuth("secret")
		w.Client.AddHook(argsHook{})
		l := w.Locker(t)
		var mu sync.Mutex
		outcomes := map[string]int{}
		var wg sync.WaitGroup
		for i := range 50 {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				start := time.Now()
				_, err := l.TryAcquire(ctx, fmt.Sprint("n", i))
				mu.Lock()
				defer mu.Unlock()
				outcomes[fmt.Sprintf("unknown=%v permanent=%v after %v: %v", errors.Is(err, lock.ErrUnknown),
					driver.IsPermanent(err), time.Since(start).Round(time.Second), errors.Unwrap(err))]++
			})
		}
		wg.Wait()
		for k, n := range outcomes {
			t.Log(n, k)
		}
		for k := range outcomes {
			require.NotContains(t, k, "unknown=true")
		}
	})
}

type valueHook struct {
	argsHook
	with, without atomic.Int64
}

type valueKey struct{}

func (h *valueHook) ProcessHook(n redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, c redis.Cmder) error { h.count(ctx, c); return n(ctx, c) }
}

func (h *valueHook) count(ctx context.Context, c redis.Cmder) {
	if !testenv.IsSetNX(c.Args()) {
		return
	}
	if ctx.Value(valueKey{}) != nil {
		h.with.Add(1)
	} else {
		h.without.Add(1)
	}
}

func (h *valueHook) ProcessPipelineHook(n redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cs []redis.Cmder) error {
		for _, c := range cs {
			h.count(ctx, c)
		}
		return n(ctx, cs)
	}
}

// A command sent alone carries its caller's context values. A batched command
// carries none; see TestHookSeesCorrectCallerAndArguments.
func TestHookSeesContextValues(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		h := &valueHook{}
		w.Client.AddHook(h)
		l := w.Locker(t)
		for i := range 50 {
			ctx := context.WithValue(t.Context(), valueKey{}, 1)
			require.NoError(t, l.TryDo(ctx, fmt.Sprint("n", i), func(context.Context) error { return nil }))
		}
		require.EqualValues(t, 50, h.with.Load())
		require.Zero(t, h.without.Load())
	})
}

// spans returns a tracing hook that passes each command's caller and arguments
// to seen.
func spans(seen func(caller any, args []any)) testenv.Hook {
	return func(ctx context.Context, cmd redis.Cmder, send func() error) error {
		seen(ctx.Value(callerKey{}), cmd.Args())
		return send()
	}
}

func TestHookSeesCorrectCallerAndArguments(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(time.Millisecond) // so that pipelines are used
		var mu sync.Mutex
		var wrong []string
		l := w.Hooked(t, spans(func(caller any, args []any) {
			text := fmt.Sprintln(args...)
			if name, ok := args[0].(string); !ok || name == "hello" || name == "client" {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			key := fmt.Sprint("lock:", caller)
			if caller != nil && !strings.Contains(text, key+" ") && !strings.Contains(text, key+"}") {
				wrong = append(wrong, fmt.Sprint(caller, " had: ", text))
			}
			if strings.Contains(text, "0xc0") || strings.Contains(text, "&{") {
				wrong = append(wrong, text)
			}
		}), lock.WithFencing())
		var all sync.WaitGroup
		for i := range 100 {
			all.Go(func() {
				name := fmt.Sprint("caller", i)
				ctx := context.WithValue(t.Context(), callerKey{}, name)
				for range 3 {
					require.NoError(t, l.Do(ctx, name, func(context.Context) error { return nil }))
				}
				require.NoError(t, l.With(lock.WithTTL(time.Second)).Do(ctx, name, func(context.Context) error {
					time.Sleep(3 * time.Second)
					return nil
				}))
			})
		}
		all.Wait()
		require.Empty(t, wrong)
	})
}

// houseClient is an application's client wrapper. It hides every method outside
// the interface.
type houseClient struct{ redis.UniversalClient }

// texts is a hook that replaces each argument with its string form, as an
// encrypting or normalising hook would.
func texts(_ context.Context, cmd redis.Cmder, send func() error) error {
	args := cmd.Args()
	for i := range args {
		args[i] = fmt.Sprint(args[i])
	}
	return send()
}

// tenant is a hook that prefixes each key. Applications write such hooks
// because go-redis has no prefix option.
func tenant(_ context.Context, cmd redis.Cmder, send func() error) error {
	args := cmd.Args()
	switch first, n := 1, 1; cmd.Name() {
	case "evalsha", "eval":
		first, n = 3, args[2].(int)
		fallthrough
	case "set", "del", "llen":
		for i := first; i < first+n; i++ {
			args[i] = "tenant:" + args[i].(string)
		}
	}
	return send()
}
