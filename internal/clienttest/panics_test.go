package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// fuse is a hook that panics on some of the commands that match: before they
// are sent, or after.
type fuse struct {
	after bool
	match func(args []any) bool
	skip  atomic.Int64 // matching commands to let through first
	left  atomic.Int64 // remaining panics
	value *mine        // the panic value; nil selects runtime.Goexit
}

func (f *fuse) blow() {
	if f.value == nil {
		runtime.Goexit()
	}
	panic(f.value)
}

func (f *fuse) blows(cmds ...redis.Cmder) bool {
	for _, cmd := range cmds {
		if f.match(cmd.Args()) && f.left.Load() > 0 && f.skip.Add(-1) < 0 {
			f.left.Add(-1)
			return true
		}
	}
	return false
}

func (f *fuse) around(blows bool, send func() error) error {
	if blows && !f.after {
		f.blow()
	}
	err := send()
	if blows {
		f.blow()
	}
	return err
}

func (f *fuse) DialHook(next redis.DialHook) redis.DialHook { return next }

func (f *fuse) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		return f.around(f.blows(cmd), func() error { return next(ctx, cmd) })
	}
}

func (f *fuse) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		return f.around(f.blows(cmds...), func() error { return next(ctx, cmds) })
	}
}

func named(names ...string) func([]any) bool {
	return func(args []any) bool { return strings.Contains(strings.Join(names, " "), args[0].(string)) }
}

// exceptSetNX limits match to commands other than the first attempt of an acquire.
func exceptSetNX(match func([]any) bool) func([]any) bool {
	return func(args []any) bool { return match(args) && !testenv.IsSetNX(args) }
}

// withFuse runs f on both kinds of client, with a hook that panics before or
// after a matching command is sent. Setting the hook's left field arms it.
func withFuse(t *testing.T, match func([]any) bool, f func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse)) {
	for _, after := range []bool{false, true} {
		t.Run(fmt.Sprintf("after=%v", after), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				fu := &fuse{after: after, match: match, value: &mine{"hook"}}
				f(t, w, w.Hooked(t, fu), fu)
			})
		})
	}
}

// requireClean checks that background work, keys and subscriptions are gone
// well within a TTL.
func requireClean(t *testing.T, w *testenv.World, l *lock.Locker) {
	t.Helper()
	start := time.Now()
	testenv.Settle(t, l)
	require.LessOrEqual(t, time.Since(start), testenv.TTL/5)
	synctest.Wait()
	require.Empty(t, w.Mini.Keys())
	require.Empty(t, w.Mini.PubSubChannels("*"), "no subscriber is left")
}

func TestHookPanicDuringRelease(t *testing.T) {
	withFuse(t, exceptSetNX(named("evalsha", "eval")), func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse) {
		// other adds a local waiter whose different TTL rules out a handoff.
		for _, other := range []bool{false, true} {
			for what, end := range map[string]func(lk *lock.Lock){
				"Release": func(lk *lock.Lock) { _ = lk.Release(t.Context()) },
				"a dead context": func(lk *lock.Lock) {
					ctx, cancel := context.WithCancel(t.Context())
					cancel()
					_ = lk.Release(ctx)
				},
				"no end": func(lk *lock.Lock) { _ = lk.Release(context.Background()) },
			} {
				lk := testenv.Acquire(t, l, "n")
				var next *testenv.Waiter
				if other {
					next = testenv.Wait(t, l.With(lock.WithTTL(testenv.TTL/2)), "n")
				}
				fu.left.Store(1)
				require.PanicsWithValue(t, fu.value, func() { end(lk) }, what)
				require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrReleased)
				require.NoError(t, lk.Release(t.Context()), "it can be repeated")
				if other {
					start := time.Now()
					testenv.Release(t, next.Lock(t))
					require.LessOrEqual(t, time.Since(start), 2*time.Second)
				}
				requireClean(t, w, l)
			}
			fu.left.Store(1)
			ran := errors.New("ran")
			require.PanicsWithValue(t, fu.value, func() {
				_ = l.Do(t.Context(), "n", func(context.Context) error { return ran })
			})
			requireClean(t, w, l)
			require.NoError(t, l.Do(t.Context(), "n", func(context.Context) error { return nil }))
		}
	})
}

func TestHookPanicDuringFirstAttempt(t *testing.T) {
	withFuse(t, testenv.IsSetNX, func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse) {
		for what, take := range map[string]func(){
			"Acquire":    func() { _, _ = l.Acquire(context.Background(), "n") },
			"TryAcquire": func() { _, _ = l.TryAcquire(t.Context(), "n") },
			"Do":         func() { _ = l.Do(t.Context(), "n", func(context.Context) error { panic("it ran") }) },
		} {
			fu.left.Store(1)
			require.PanicsWithValue(t, fu.value, take, what)
			requireClean(t, w, l)
		}

		// A waiter is queued behind the caller whose hook panics.
		// Connecting and one attempt still fit within the command timeout.
		w.Proxy.Latency(300 * time.Millisecond)
		fu.left.Store(1)
		panicked := make(chan any)
		go func() {
			defer func() { panicked <- recover() }()
			_, _ = l.Acquire(context.Background(), "n")
		}()
		synctest.Wait()
		var next *testenv.Waiter
		if fu.after { // otherwise the first caller has already panicked
			next = testenv.Wait(t, l, "n")
			require.Equal(t, 1, testenv.Waiting(l, "n"))
		}
		require.Equal(t, any(fu.value), <-panicked)
		if next != nil {
			testenv.Release(t, next.Lock(t))
		}
		w.Proxy.Latency(0)
		requireClean(t, w, l)
	})
}

func TestHookPanicWhileWaiting(t *testing.T) {
	withFuse(t, exceptSetNX(named("evalsha")), func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse) {
		for _, skip := range []int64{0, 1, 2} { // selects the attempt that panics
			holder := testenv.Acquire(t, w.Direct(t), "n")
			fu.skip.Store(skip)
			fu.left.Store(1)
			panicked := make(chan any)
			go func() {
				defer func() { panicked <- recover() }()
				_, _ = l.Acquire(context.Background(), "n")
			}()
			time.Sleep(time.Millisecond)
			second, third := testenv.Wait(t, l, "n"), testenv.Wait(t, l, "n")
			require.Equal(t, any(fu.value), <-panicked)
			require.False(t, second.Served() || third.Served())
			start := time.Now()
			testenv.Release(t, holder)
			testenv.Release(t, second.Lock(t))
			testenv.Release(t, third.Lock(t))
			require.LessOrEqual(t, time.Since(start), time.Second)
			if fu.after { // the command is in doubt, so cleanup continues for a TTL
				testenv.Settle(t, l)
			}
			requireClean(t, w, l)
		}
	})
}

func TestHookPanicDuringRenewal(t *testing.T) {
	withFuse(t, testenv.IsRenewal, func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse) {
		lk, fenced := testenv.Acquire(t, l, "n"), testenv.Acquire(t, l.With(lock.WithFencing()), "fenced")
		first := lk.Deadline()
		fu.left.Store(1000)
		time.Sleep(testenv.TTL * 2 / 3)
		require.Equal(t, first, lk.Deadline(), "no renewal is confirmed")
		require.Less(t, fu.left.Load(), int64(1000))
		fu.left.Store(0)
		time.Sleep(3 * testenv.TTL)
		require.True(t, lk.Valid())
		require.True(t, fenced.Valid())
		fu.left.Store(1)
		require.PanicsWithValue(t, fu.value, func() { _ = lk.Extend(t.Context(), time.Minute) })
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		testenv.Release(t, lk)
		testenv.Release(t, fenced)
		w.Mini.Del("fence:{lock:fenced}:fenced")
		requireClean(t, w, l)

		lost := testenv.Acquire(t, l, "n")
		fu.left.Store(1000)
		time.Sleep(2 * testenv.TTL)
		require.ErrorIs(t, context.Cause(lost.Context()), lock.ErrLost)
		require.ErrorIs(t, lost.Extend(t.Context(), testenv.TTL), lock.ErrLost,
			"another caller's panic must not propagate")
		require.ErrorIs(t, lost.Release(t.Context()), lock.ErrLost)
		require.ErrorIs(t, l.Do(t.Context(), "do", func(ctx context.Context) error {
			<-ctx.Done()
			return nil
		}), lock.ErrLost)
		fu.left.Store(0)
		requireClean(t, w, l)
	})
}

// A hook that calls t.FailNow exits its goroutine in this way.
func TestHookGoexitLeavesNoKeys(t *testing.T) {
	withFuse(t, named("set", "evalsha", "eval"), func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse) {
		fu.value = nil
		inGoroutine := func(f func()) {
			done := make(chan struct{})
			go func() {
				defer close(done)
				f()
			}()
			<-done
		}
		letGo := func(ctx context.Context, lk *lock.Lock, err error) {
			if err == nil {
				_ = lk.Release(ctx)
			}
		}
		for _, ctx := range []context.Context{context.Background(), t.Context()} {
			for what, f := range map[string]func(){
				"Acquire":    func() { lk, err := l.Acquire(ctx, "n"); letGo(ctx, lk, err) },
				"TryAcquire": func() { lk, err := l.TryAcquire(ctx, "n"); letGo(ctx, lk, err) },
				"Do":         func() { _ = l.Do(ctx, "n", func(context.Context) error { return nil }) },
			} {
				fu.left.Store(1)
				inGoroutine(f)
				require.Zero(t, fu.left.Load(), what)
				if !fu.after { // the command is in doubt, so cleanup continues for a TTL
					testenv.Settle(t, l)
				}
				requireClean(t, w, l)
			}

			lk := testenv.Acquire(t, l, "n")
			fu.left.Store(1)
			inGoroutine(func() { _ = lk.Release(ctx) })
			requireClean(t, w, l)
			require.NoError(t, lk.Release(t.Context()))

			for _, skip := range []int64{0, 1, 2} { // while it contends
				holder := testenv.Acquire(t, w.Direct(t), "n")
				fu.skip.Store(skip)
				fu.left.Store(1)
				inGoroutine(func() {
					short, cancel := context.WithTimeout(ctx, testenv.TTL/2)
					defer cancel()
					_, _ = l.Acquire(short, "n")
				})
				fu.left.Store(0)
				testenv.Release(t, holder)
				testenv.Settle(t, l)
				requireClean(t, w, l)
			}
		}
	})
}

func TestHookPanicReachesEachBatchedCaller(t *testing.T) {
	withFuse(t, testenv.IsSetNX, func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse) {
		w.Proxy.Latency(time.Millisecond)
		fu.left.Store(1000)
		var all sync.WaitGroup
		for i := range 40 {
			all.Go(func() {
				require.PanicsWithValue(t, fu.value, func() {
					_ = l.Do(t.Context(), fmt.Sprint("n", i), func(context.Context) error { panic("it ran") })
				})
			})
		}
		all.Wait()
		fu.left.Store(0)
		w.Proxy.Latency(0)
		requireClean(t, w, l)
	})
}

// Hooks see the handshake of the subscriber connection, which is opened in the
// background.
func TestHookPanicDuringSubscribe(t *testing.T) {
	withFuse(t, named("hello"), func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse) {
		// Open the command connection first.
		require.NoError(t, l.Do(t.Context(), "n", func(context.Context) error { return nil }))
		for _, panics := range []int64{1, 1000} {
			holder := testenv.Acquire(t, w.Direct(t), "n")
			fu.left.Store(panics)
			first, second := testenv.Wait(t, l, "n"), testenv.Wait(t, l, "n")
			time.Sleep(time.Second)
			require.Less(t, fu.left.Load(), panics)
			start := testenv.SkipFairnessWindow()
			testenv.Release(t, holder)
			testenv.Release(t, first.Lock(t))
			testenv.Release(t, second.Lock(t))
			require.LessOrEqual(t, time.Since(start), time.Second+10*time.Millisecond, "waiters fall back to polling")
			fu.left.Store(0)
			requireClean(t, w, l)
		}
	})
}

func TestHookPanicDuringFencedWrite(t *testing.T) {
	withFuse(t, named("evalsha", "eval"), func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse) {
		fu.left.Store(1)
		require.PanicsWithValue(t, fu.value, func() { _ = l.RaiseFence(t.Context(), "n", 7) })
		w.Client.AddHook(fu)
		fu.left.Store(1)
		require.PanicsWithValue(t, fu.value, func() { _ = lock.Fence(1).Set(t.Context(), w.Client, "value", "x") })
		fu.left.Store(1)
		require.PanicsWithValue(t, fu.value, func() { lock.Fence(1).Get(t.Context(), w.Client, "value") })
	})
}

type panicHook struct{ argsHook }

func (h panicHook) ProcessHook(n redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, c redis.Cmder) error { time.Sleep(5 * time.Millisecond); panic("hook") }
}

func (h panicHook) ProcessPipelineHook(n redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cs []redis.Cmder) error { time.Sleep(5 * time.Millisecond); panic("hook") }
}

func TestHookPanicReachesEveryConcurrentCaller(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Hooked(t, panicHook{})
		const callers = 50
		var recovered atomic.Int64
		var wg sync.WaitGroup
		for i := range callers {
			wg.Go(func() {
				defer func() {
					if recover() == "hook" {
						recovered.Add(1)
					}
				}()
				t.Log("no panic:", l.TryDo(t.Context(), fmt.Sprint("n", i), noWork))
			})
		}
		wg.Wait()
		require.EqualValues(t, callers, recovered.Load())
	})
}

func TestHookPanicInBackgroundIsLogged(t *testing.T) {
	for _, what := range []string{"renewal", "delete"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			var log testenv.LogBuffer
			fu := &fuse{match: testenv.IsRenewal, value: &mine{"hook"}}
			l := w.Hooked(t, fu, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			lk := testenv.Acquire(t, l, "n")
			fu.left.Store(3)
			if what == "delete" {
				fu.match = named("evalsha", "eval")
				func() {
					defer func() { require.Equal(t, any(fu.value), recover()) }()
					_ = lk.Release(t.Context())
				}()
			}
			time.Sleep(testenv.TTL)
			require.Equal(t, 1, strings.Count(log.String(), "Redis client hook panicked"), log.String())
			if what == "renewal" {
				testenv.Release(t, lk)
			}
			requireClean(t, w, l)
		})
	}
}

// mine is a hook's panic value, which must reach the caller unchanged.
type mine struct{ what string }
