package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

var several = []string{"a", "b", "c", "d", "e"}

func acquireAll(t *testing.T, l *lock.Locker, names ...string) lock.Locks {
	t.Helper()
	all, err := l.AcquireAll(context.Background(), names)
	require.NoError(t, err)
	return all
}

func TestAcquireAllAndReleaseTakeOneRoundTripEach(t *testing.T) {
	for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}, {lock.WithOwner("me")}} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, opts...)
			for range 2 { // opens connections and loads the scripts
				require.NoError(t, acquireAll(t, l, several...).Release(t.Context()))
			}
			w.Proxy.Latency(time.Second / 4)
			start, n := testenv.SkipFairnessWindow(), w.Commands()
			all := acquireAll(t, l, several...)
			require.Equal(t, time.Second/4, time.Since(start))
			require.Equal(t, len(several), w.Commands()-n)
			for _, lk := range all {
				require.Equal(t, start.Add(testenv.Validity(testenv.TTL)), lk.Deadline())
			}
			n = w.Commands()
			require.NoError(t, all.Release(t.Context()))
			require.Equal(t, time.Second/2, time.Since(start))
			require.Equal(t, 1, w.Commands()-n)
			w.Proxy.Latency(0)
		})
	}
}

// faults lists the ways a command can fail.
var faults = map[string]redistest.Action{
	"the request is lost": redistest.Refuse(),
	"the reply is lost":   redistest.DropReply(),
	"no reply":            redistest.SwallowReply(),
	"a late reply":        redistest.DelayReply(1500 * time.Millisecond),
	"a late request":      redistest.DelayRequest(1500 * time.Millisecond),
	"a proxy's error":     redistest.ReplaceReply("ERR upstream request timeout"),
	"a refusal":           redistest.ReplyError(testenv.OutOfMemory),
	"a flushed script":    redistest.ReplyError("NOSCRIPT No matching script. Please use EVAL."),
}

func TestDoAllLeavesNoKeysAfterFault(t *testing.T) {
	for name, fault := range faults {
		for i, opts := range [][]lock.Option{nil, {lock.WithFencing()}, {lock.WithGracePeriod(0)}} {
			t.Run(fmt.Sprint(name, i), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					l, other := w.Locker(t, opts...), w.Direct(t)
					acquiring := redistest.Match(func(args []string) bool {
						return testenv.SetNX(args) || testenv.Runs("acquire")(args)
					})
					for _, at := range []struct {
						match redistest.Match
						skip  int
					}{
						{acquiring, 0},
						{acquiring, 1},
						{acquiring, 4},
						{testenv.Runs("pass_each"), 0},
						{testenv.Runs("pass_each"), 1},
					} {
						require.NoError(t, acquireAll(t, l, several...).Release(t.Context()))
						rule := w.Proxy.On(at.match, fault).Skip(at.skip).Times(1)
						for range 2 {
							ran := false
							require.NoError(t, l.DoAll(t.Context(), several, func(ctx context.Context) error {
								ran = true
								for _, name := range several {
									_, err := other.TryAcquire(t.Context(), name)
									require.ErrorIs(t, err, lock.ErrHeld)
								}
								return ctx.Err()
							}))
							require.True(t, ran)
						}
						testenv.Settle(t, l)
						require.Equal(t, 1, rule.Hits())
						for _, name := range several {
							require.False(t, w.Mini.Exists("lock:"+name), name)
						}
					}
				})
			})
		}
	}
}

// spread is a hook that sends each command to one of two servers, by its first
// key, as proxies do.
type spread struct{ other *redis.Client }

func second(args []any) bool {
	key := fmt.Sprint(args[1])
	if strings.HasPrefix(fmt.Sprint(args[0]), "eval") {
		key = fmt.Sprint(args[3])
	}
	return crc32.ChecksumIEEE([]byte(key))%2 == 1
}

func (s spread) DialHook(next redis.DialHook) redis.DialHook { return next }

func (s spread) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if len(cmd.Args()) > 3 && second(cmd.Args()) {
			return s.other.Process(ctx, cmd)
		}
		return next(ctx, cmd)
	}
}

func (s spread) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		var first []redis.Cmder
		var err error
		for _, cmd := range cmds {
			if len(cmd.Args()) > 3 && second(cmd.Args()) {
				err = errors.Join(err, s.other.Process(ctx, cmd))
			} else {
				first = append(first, cmd)
			}
		}
		if len(first) > 0 {
			err = errors.Join(next(ctx, first), err)
		}
		return err
	}
}

// A script runs on one server, which may not have all the keys.
func TestDoAllThroughShardingProxy(t *testing.T) {
	for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			another := redistest.Mini(t)
			hook := spread{redistest.MiniClient(t, another)}
			l, other := w.Hooked(t, hook, opts...), w.Hooked(t, hook, opts...)
			for range 3 {
				require.NoError(t, l.DoAll(t.Context(), several, func(ctx context.Context) error {
					for _, name := range several {
						_, err := other.TryAcquire(t.Context(), name)
						require.ErrorIs(t, err, lock.ErrHeld)
						require.NotEqual(t, w.Mini.Exists("lock:"+name), another.Exists("lock:"+name))
					}
					time.Sleep(2 * testenv.TTL)
					return ctx.Err()
				}))
				for _, name := range several {
					testenv.Release(t, testenv.Acquire(t, other, name))
					require.False(t, w.Mini.Exists("lock:"+name) || another.Exists("lock:"+name))
				}
			}
		})
	}
}

func TestDoAllLeavesNoKeysAfterHookPanic(t *testing.T) {
	for _, script := range []string{"", "pass_each"} {
		match := testenv.IsSetNX
		if script != "" {
			match = func(args []any) bool { return testenv.IsScript(script, args) }
		}
		withFuse(t, match, func(t *testing.T, w *testenv.World, l *lock.Locker, fu *fuse) {
			do := func() error {
				return l.DoAll(context.Background(), several, func(context.Context) error { return nil })
			}
			require.NoError(t, do())
			for range 3 {
				fu.left.Store(1)
				require.PanicsWithValue(t, fu.value, func() { _ = do() })
				requireClean(t, w, l)
				require.NoError(t, do())
			}
			value := fu.value
			fu.value = nil
			fu.left.Store(1)
			var ended sync.WaitGroup
			ended.Go(func() {
				_ = do()
			})
			ended.Wait()
			testenv.Settle(t, l) // the commands are in doubt
			require.Empty(t, w.Mini.Keys())
			fu.value = value
		})
	}
}

// The state of a key affects only the result for its own lock.
func TestLocksReleaseReportsLossPerLock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithLogger(slog.New(slog.DiscardHandler)))
		all := acquireAll(t, l, several...)
		w.Mini.Del("lock:b")
		require.NoError(t, w.Mini.Set("lock:c", "another"))
		w.Mini.Del("lock:d")
		w.Mini.HSet("lock:d", "a", "hash")
		err := all.Release(t.Context())
		require.ErrorIs(t, err, lock.ErrLost)
		for i, lost := range []bool{false, true, true, true, false} {
			require.Equal(t, lost, errors.Is(all[i].Release(t.Context()), lock.ErrLost), several[i])
		}
		w.Mini.Del("lock:c")
		_, err = l.AcquireAll(t.Context(), several)
		require.ErrorContains(t, err, "WRONGTYPE")
		require.ErrorContains(t, err, `"d"`)
		require.False(t, w.Mini.Exists("lock:a") || w.Mini.Exists("lock:e"))
		w.Mini.Del("lock:d")
	})
}

func TestLocksReleaseOverlappingSubsets(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(10 * time.Millisecond)
		l, other := w.Locker(t), w.Locker(t)
		for range 20 {
			all := acquireAll(t, l, several...)
			mixed := append(slices.Clone(all), all[0], all[2], testenv.Acquire(t, other, "other"))
			slices.Reverse(mixed)
			var ends sync.WaitGroup
			for _, some := range []lock.Locks{all, mixed, all[1:3], nil, {all[4]}} {
				ends.Go(func() { require.NoError(t, some.Release(t.Context())) })
			}
			ends.Go(func() { require.NoError(t, all[3].Release(t.Context())) })
			ends.Wait()
			require.Empty(t, w.Mini.Keys())
		}
		w.Proxy.Latency(0)
	})
}

func TestLocksContextEndsOnFirstLoss(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithLogger(slog.New(slog.DiscardHandler)))
		all := acquireAll(t, l, several...)
		w.Mini.Del("lock:b")
		time.Sleep(testenv.TTL)
		require.Error(t, all.Context().Err())
		require.ErrorContains(t, context.Cause(all.Context()), `"b"`)
		require.Error(t, all[1].Context().Err())
		require.NoError(t, all[0].Context().Err())
		require.NoError(t, all[2].Context().Err(), "it is held")
		require.True(t, all[2].Valid() && all[4].Valid())
		_ = all.Release(t.Context())
		require.ErrorIs(t, context.Cause(all[2].Context()), lock.ErrReleased)

		ctx, cancel := context.WithCancelCause(t.Context())
		_ = l.DoAll(ctx, several, func(inner context.Context) error {
			lk, ok := lock.FromContextByName(inner, "b")
			require.True(t, ok)
			cancel(errors.New("mine"))
			<-lk.Context().Done()
			<-inner.Done()
			require.EqualError(t, context.Cause(inner), "mine")
			return nil
		})
	})
}

func TestAcquireAllKeepsDroppedLocksAndWarnsOfEach(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var logged testenv.LogBuffer
		l := w.Locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&logged, nil))))
		defer w.Mini.FlushAll() // nothing else ends the dropped leases
		kept := func() context.Context {
			_ = acquireAll(t, l, several...)
			return acquireAll(t, l, "kept", "too").Context()
		}()
		time.Sleep(time.Minute)
		runtime.GC()
		runtime.GC()
		time.Sleep(2 * testenv.TTL)
		synctest.Wait()
		for _, name := range several {
			require.True(t, w.Mini.Exists("lock:"+name))
			require.Equal(t, 1, strings.Count(logged.String(), `WithMaxHold" name=`+name+"\n"))
		}
		require.Equal(t, len(several), strings.Count(logged.String(), "dropped a Lock"), "a context keeps its Locks")
		for _, name := range []string{"kept", "too"} {
			lk, ok := lock.FromContextByName(kept, name)
			require.True(t, ok)
			testenv.Release(t, lk)
		}
	})
}

// Both local waiters and other processes get the locks promptly.
func TestLocksReleaseGrantsToWaiters(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, other := w.Locker(t, lock.WithFencing()), w.Locker(t, lock.WithFencing())
		all := acquireAll(t, l, several...)
		waiters := []*testenv.Waiter{testenv.Wait(t, l, "a"), testenv.Wait(t, other, "b"), testenv.Wait(t, other, "c")}
		start := testenv.SkipFairnessWindow()
		require.NoError(t, all.Release(t.Context()))
		for _, waiter := range waiters {
			lk := waiter.Lock(t)
			require.Greater(t, lk.Fence(), lock.Fence(1))
			testenv.Release(t, lk)
		}
		require.LessOrEqual(t, time.Since(start), 200*time.Millisecond)
	})
}

// The release ends the context that it is called with.
func TestLocksReleaseWithOwnContext(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		for _, of := range []func(all lock.Locks) context.Context{
			lock.Locks.Context,
			func(all lock.Locks) context.Context { return all[1].Context() },
			func(all lock.Locks) context.Context {
				ctx, cancel := context.WithTimeout(all.Context(), time.Minute)
				t.Cleanup(cancel)
				return ctx
			},
		} {
			all := acquireAll(t, l, several...)
			require.NoError(t, all.Release(of(all)))
			require.Empty(t, w.Mini.Keys())
		}
	})
}

func TestAcquireAllObeysMaxWaitWithoutReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithMaxWait(100*time.Millisecond))
		require.NoError(t, acquireAll(t, l, several...).Release(t.Context()))
		w.Proxy.Silence()
		start := time.Now()
		_, err := l.AcquireAll(t.Context(), several)
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.LessOrEqual(t, time.Since(start), time.Second, "one attempt for all names")
		w.Proxy.Cut()
		w.Proxy.Heal()
	})
}

func TestAcquireAllThousandNames(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	l := lock.New(server.Client(t), lock.WithFencing())
	names := make([]string, 1000)
	for i := range names {
		names[i] = fmt.Sprint("thousand ", i)
	}
	for range 3 {
		all, err := l.AcquireAll(testenv.Within(t), names)
		require.NoError(t, err)
		require.Len(t, all, len(names))
		require.NoError(t, all.Release(testenv.Within(t)))
	}
	require.NoError(t, l.Wait(testenv.Within(t)))
	n, err := server.Client(t).Exists(t.Context(), "lock:thousand 0", "lock:thousand 999").Result()
	require.NoError(t, err)
	require.Zero(t, n)
}

func TestLocksReleaseSubsetWithSharedContext(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		require.NoError(t, l.DoAll(t.Context(), several, func(ctx context.Context) error {
			lk, _ := lock.FromContextByName(ctx, "b")
			return lk.Release(ctx)
		}))
		all := acquireAll(t, l, several...)
		require.NoError(t, all[:2].Release(all.Context()))
		require.NoError(t, all.Release(t.Context()))
	})
}

// A waiter queued behind an AcquireAll inherits its token, but not its panic
// or its context's error.
func TestAcquireAllFailureDoesNotReachNextWaiter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		fu := &fuse{after: true, match: testenv.IsSetNX, value: &mine{"hook"}}
		l := w.Hooked(t, fu)
		require.NoError(t, acquireAll(t, l, "a", "b").Release(t.Context()))
		w.Proxy.Latency(time.Second / 2)
		fu.left.Store(1)
		first, next := make(chan any, 1), make(chan any, 1)
		go func() {
			defer func() { first <- recover() }()
			_, _ = l.AcquireAll(context.Background(), []string{"a", "b"})
		}()
		synctest.Wait()
		// The context ends while the waiter's command is in flight.
		ctx := testenv.CancelAfter(t, 3*time.Second/4, nil)
		go func() {
			defer func() { next <- recover() }()
			_, _ = l.Acquire(ctx, "b")
		}()
		require.Equal(t, any(fu.value), <-first)
		require.Nil(t, <-next)
		w.Proxy.Latency(0)
	})
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		require.NoError(t, acquireAll(t, l, "a", "b").Release(t.Context()))
		w.Proxy.Silence()
		reason := errors.New("reason")
		ctx := testenv.CancelAfter(t, 100*time.Millisecond, reason)
		go func() { _, _ = l.AcquireAll(ctx, []string{"a", "b"}) }()
		synctest.Wait()
		time.AfterFunc(500*time.Millisecond, func() { w.Proxy.RefuseAll(); w.Proxy.Cut() })
		other, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := l.Acquire(other, "b")
		require.NotErrorIs(t, err, reason)
		require.NotErrorIs(t, err, context.Canceled)
		w.Proxy.Heal()
	})
}

func TestAcquireAllKeepsContextValues(t *testing.T) {
	type key struct{}
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		all, err := w.Locker(t).AcquireAll(context.WithValue(t.Context(), key{}, "trace"), several)
		require.NoError(t, err)
		for _, lk := range all {
			require.Equal(t, "trace", lk.Context().Value(key{}))
		}
		require.NoError(t, all.Release(t.Context()))
	})
}

// namespaced is a client wrapper that prefixes lock keys.
type namespaced struct{ *redis.Client }

func (c *namespaced) Process(ctx context.Context, cmd redis.Cmder) error {
	for i, arg := range cmd.Args() {
		if key, ok := arg.(string); ok && strings.HasPrefix(key, "lock:") {
			cmd.Args()[i] = "mine:" + key
		}
	}
	return c.Client.Process(ctx, cmd)
}

func TestAcquireAllUsesClientWrapper(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, other := lock.New(&namespaced{w.Client}), lock.New(&namespaced{redistest.MiniClient(t, w.Mini)})
		lk := testenv.Acquire(t, other, "a")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := l.AcquireAll(ctx, []string{"a", "b"})
		testenv.Release(t, lk)
		testenv.Settle(t, l)
		require.ErrorIs(t, err, context.DeadlineExceeded, "there are two holders")
	})
}

// The first lock is lost while the second is retried.
func TestAcquireAllReturnsNoLostLock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing(), lock.WithTTL(300*time.Millisecond),
			lock.WithLogger(slog.New(slog.DiscardHandler)))
		require.NoError(t, acquireAll(t, l, "a", "b").Release(t.Context()))
		b := redistest.All(testenv.Runs("acquire"), redistest.Arg("lock:b"))
		w.Proxy.On(b, faults["a flushed script"]).Times(1)
		w.Proxy.On(b, redistest.DelayReply(200*time.Millisecond)).Times(1)
		time.AfterFunc(20*time.Millisecond, func() { w.Mini.Del("lock:a") })
		all := acquireAll(t, l, "a", "b")
		require.NoError(t, context.Cause(all.Context()))
		require.NoError(t, all.Release(t.Context()))
	})
}

func TestAcquireAllWithHalfOpenConnections(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		require.NoError(t, acquireAll(t, l, several...).Release(t.Context()))
		w.Proxy.HalfOpen()
		start := time.Now()
		all := acquireAll(t, l, several...)
		require.Less(t, time.Since(start), 1500*time.Millisecond)
		require.NoError(t, all.Release(t.Context()))
		w.Proxy.Cut()
	})
}

func TestAcquireAllLimitsCommandsWhileWaiting(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, other := w.Locker(t), w.Direct(t)
		names := make([]string, 60)
		for i := range names {
			names[i] = fmt.Sprintf("n%02d", i)
		}
		for i := 1; i < len(names); i += 2 { // every second one is held
			lk := testenv.Acquire(t, other, names[i])
			time.AfterFunc(time.Duration(i)*25*time.Millisecond, func() { _ = lk.Release(context.Background()) })
		}
		n := w.Commands()
		all := acquireAll(t, l, names...)
		require.Less(t, w.Commands()-n, 4*len(names))
		require.NoError(t, all.Release(t.Context()))
	})
}

func TestAcquireAllMaxWaitIsNotContextError(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var refused []error
		l := w.Locker(t, lock.WithMaxWait(100*time.Millisecond), lock.WithObserver(func(e lock.Event) {
			if e.Kind == lock.Refused {
				refused = append(refused, e.Err)
			}
		}))
		require.NoError(t, acquireAll(t, l, "a", "b").Release(t.Context()))
		w.Proxy.Silence()
		_, err := l.AcquireAll(context.Background(), []string{"a", "b"})
		require.NotErrorIs(t, err, context.DeadlineExceeded)
		w.Proxy.Cut()
		w.Proxy.Heal()
		testenv.Settle(t, l)
		require.NotEmpty(t, refused)
		for _, err := range refused {
			require.NotErrorIs(t, err, context.DeadlineExceeded)
		}
	})
}

// The rollback of one lock between two rounds gets no reply.
func TestAcquireAllMaxWaitBoundsRollback(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, other := w.Locker(t, lock.WithMaxWait(100*time.Millisecond)), w.Direct(t)
		a := testenv.Acquire(t, other, "a")
		w.Proxy.On(func(args []string) bool {
			return testenv.Runs("pass_each")(args) || testenv.Runs("pass")(args)
		}, redistest.SwallowReply())
		start := time.Now()
		_, err := l.AcquireAll(t.Context(), []string{"a", "b"})
		require.ErrorIs(t, err, lock.ErrHeld)
		require.LessOrEqual(t, time.Since(start), 400*time.Millisecond)
		testenv.Release(t, a)
	})
}

func TestAcquireAllReportsUnknownOutcome(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		require.NoError(t, acquireAll(t, l, "a", "b").Release(t.Context()))
		w.Proxy.Silence()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := l.AcquireAll(ctx, []string{"a", "b"})
		w.Proxy.Cut()
		w.Proxy.Heal()
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

func TestLocksReleaseWithNilLeavesOthersUsable(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "a")
		require.Panics(t, func() { _ = lock.Locks{lk, nil}.Release(context.Background()) })
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		require.NoError(t, lk.Release(ctx))
	})
}

// AcquireAll rolls back b because a is held. The rollback gets no reply.
func TestAcquireAllRollbackDoesNotBlockWaiters(t *testing.T) {
	passes := func(args []string) bool { return testenv.Runs("pass_each")(args) || testenv.Runs("pass")(args) }
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, other := w.Locker(t), w.Direct(t)
		testenv.Release(t, testenv.Acquire(t, l, "warm"))
		a := testenv.Acquire(t, other, "a")
		rule := w.Proxy.On(passes, redistest.SwallowReply())
		go func() {
			if all, err := l.AcquireAll(context.Background(), []string{"a", "b"}); err == nil {
				_ = all.Release(context.Background())
			}
		}()
		synctest.Wait()
		time.AfterFunc(100*time.Millisecond, func() { _ = a.Release(context.Background()) })
		start := time.Now()
		lk := testenv.Acquire(t, l, "a")
		waited := time.Since(start)
		rule.Off()
		testenv.Release(t, lk)
		require.Less(t, waited, 500*time.Millisecond)
	})
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, other := w.Locker(t, lock.WithMaxWait(300*time.Millisecond)), w.Direct(t)
		testenv.Release(t, testenv.Acquire(t, l, "warm"))
		a := testenv.Acquire(t, other, "a")
		w.Proxy.On(passes, redistest.SwallowReply()).Times(1)
		time.AfterFunc(100*time.Millisecond, func() { _ = a.Release(context.Background()) })
		require.NoError(t, acquireAll(t, l, "a", "b").Release(t.Context()), "a is free for the last 200 ms of the wait")
	})
}

func TestDoAllLeavesFairnessWindow(t *testing.T) {
	testenv.SkipIfShort(t, "runs thousands of scripts")
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var busy sync.WaitGroup
		end := time.Now().Add(30 * time.Second)
		for range 2 {
			l := w.Direct(t, lock.WithPollers())
			busy.Go(func() {
				for time.Now().Before(end) {
					_ = l.DoAll(context.Background(), []string{"a", "b"}, func(context.Context) error {
						time.Sleep(23 * time.Millisecond)
						return nil
					})
				}
			})
		}
		free := 0
		for time.Sleep(time.Second); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
			if !w.Mini.Exists("lock:a") {
				free++
			}
		}
		busy.Wait()
		require.GreaterOrEqual(t, free, 5)
	})
}

// The early release of one lock gets no reply. The function then outlasts the
// lease, so another process may have held that lock.
func TestDoAllReportsLossAfterUnconfirmedEarlyRelease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithLogger(slog.New(slog.DiscardHandler)))
		rule := w.Proxy.On(testenv.Runs("pass"), redistest.SwallowReply())
		err := l.DoAll(t.Context(), several, func(ctx context.Context) error {
			lk, _ := lock.FromContextByName(ctx, "b")
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrUnknown)
			time.Sleep(testenv.TTL)
			return nil
		})
		rule.Off()
		require.ErrorIs(t, err, lock.ErrLost)
		require.ErrorContains(t, err, `"b"`)
		require.NotContains(t, err.Error(), `"a"`)
	})
}

// trips is a hook that counts round trips.
type trips struct{ atomic.Int64 }

func (n *trips) DialHook(next redis.DialHook) redis.DialHook { return next }

func (n *trips) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		n.Add(1)
		return next(ctx, cmd)
	}
}

func (n *trips) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		n.Add(1)
		return next(ctx, cmds)
	}
}

func TestDoAllOnCluster(t *testing.T) {
	cluster := redistest.SharedCluster(t)
	for _, inline := range []bool{false, true} {
		rdb := cluster.Client(t, func(o *redis.ClusterOptions) { o.ContextTimeoutEnabled = inline })
		n := new(trips)
		rdb.AddHook(n)
		l, other := lock.New(rdb, lock.WithFencing()), lock.New(cluster.Client(t))
		for _, prefix := range []string{"{one slot}", "slots of their own"} {
			var names []string
			for _, name := range several {
				names = append(names, prefix+name)
			}
			do := func(fn func(context.Context) error) { require.NoError(t, l.DoAll(testenv.Within(t), names, fn)) }
			do(func(ctx context.Context) error {
				for _, name := range names {
					_, err := other.TryAcquire(ctx, name)
					require.ErrorIs(t, err, lock.ErrHeld)
				}
				return nil
			})
			before := n.Load()
			do(func(context.Context) error { return nil })
			if inline && prefix == "{one slot}" {
				require.Equal(t, int64(2), n.Load()-before)
			}
			for _, name := range names {
				testenv.Release(t, testenv.Acquire(t, other, name))
			}
		}
		require.NoError(t, l.Wait(testenv.Within(t)))
	}
}

func TestDoAllDuringSlotMigration(t *testing.T) {
	cluster := redistest.StartCluster(t, redistest.Redis7, 3)
	names := []string{"{slot}a", "{slot}b", "{slot}c"}
	var holders, grants atomic.Int32
	var over atomic.Bool
	var all sync.WaitGroup
	for range 3 {
		l := lock.New(cluster.Client(t, func(o *redis.ClusterOptions) { o.ContextTimeoutEnabled = true }))
		all.Go(func() {
			for !over.Load() {
				assert.NoError(t, l.DoAll(testenv.Within(t), names, func(context.Context) error {
					assert.Equal(t, int32(1), holders.Add(1))
					grants.Add(1)
					holders.Add(-1)
					return nil
				}))
			}
			assert.NoError(t, l.Wait(testenv.Within(t)))
		})
	}
	for i := range 3 {
		from := owner(t, cluster, names[0])
		before := grants.Load()
		require.Eventually(t, func() bool {
			return grants.Load() > before+50
		}, 20*time.Second, time.Millisecond, "after %d moves", i)
		move(t, cluster, "lock:"+names[0], from, cluster.Servers[(slices.Index(cluster.Servers, from)+1)%3])
	}
	over.Store(true)
	all.Wait()
}

func TestLocksContextEmpty(t *testing.T) {
	require.ErrorIs(t, context.Cause(lock.Locks(nil).Context()), lock.ErrReleased)
}

func TestAcquireAllWaitsLongerThanMaxHold(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		rival := testenv.Acquire(t, w.Direct(t), "b")
		time.AfterFunc(1500*time.Millisecond, func() { _ = rival.Release(t.Context()) })
		l := w.Locker(t, lock.WithTTL(time.Second), lock.WithMaxHold(time.Second), lock.WithFencing())
		all := testenv.Must(l.AcquireAll(t.Context(), []string{"a", "b"}))
		require.EqualValues(t, 2, all[0].Fence(), "a was released once, when the wait stalled")
		<-all.Context().Done()
		end := 2500*time.Millisecond - testenv.TimeToStop(time.Second)
		require.InDelta(t, end, w.Elapsed(), float64(20*time.Millisecond))
		require.ErrorIs(t, all.Release(t.Context()), lock.ErrLost)
	})
}

func TestAcquireAllRestartObeysMaxWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		rival := testenv.Acquire(t, w.Direct(t), "b")
		time.AfterFunc(time.Second, func() { _ = w.Mini.Set("lock:a", "another library") })
		time.AfterFunc(2500*time.Millisecond, func() { _ = rival.Release(t.Context()) })
		l := w.Locker(t, lock.WithTTL(time.Second), lock.WithMaxWait(3*time.Second))
		_, err := l.AcquireAll(t.Context(), []string{"a", "b"})
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Equal(t, 5500*time.Millisecond, w.Elapsed(), "the wait for b, and a whole one for a")
	})
}
