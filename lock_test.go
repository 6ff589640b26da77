package lock_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestDoFollowsCallerContext(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		type key struct{}
		ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), key{}, "v"), time.Second)
		defer cancel()
		err := w.Locker(t).Do(ctx, "n", func(ctx context.Context) error {
			require.Equal(t, "v", ctx.Value(key{}))
			deadline, ok := ctx.Deadline()
			require.True(t, ok)
			require.Equal(t, time.Second, deadline.Sub(w.Start))
			<-ctx.Done()
			return context.Cause(ctx)
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, lock.ErrLost, "the caller's own deadline is not a loss")
		require.Equal(t, time.Second, w.Elapsed())
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestAcquireContextBoundsOnlyTheWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		type key struct{}
		ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), key{}, "v"), time.Second)
		lk, err := w.Locker(t).Acquire(ctx, "n")
		require.NoError(t, err)
		cancel()
		time.Sleep(time.Hour)
		require.True(t, lk.Valid())
		require.NoError(t, lk.Context().Err())
		require.Equal(t, "v", lk.Context().Value(key{}))
		_, ok := lk.Context().Deadline()
		require.False(t, ok)
		require.NoError(t, lk.Release(ctx), "a dead context must not keep the lock")
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestReleaseCancelsContextBeforeSending(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		lk := testenv.Acquire(t, l, "n")
		held := w.Proxy.On(redistest.Any(), redistest.HoldRequest())
		start := time.Now()
		go func() { _ = lk.Release(context.Background()) }()
		<-lk.Context().Done()
		require.Zero(t, time.Since(start))
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrReleased)
		require.True(t, w.Mini.Exists("lock:n"))
		synctest.Wait()
		held.Off()
	})
}

func TestMaxWaitReturnsCause(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		defer testenv.Release(t, lk)
		l := w.Locker(t, lock.WithMaxWait(2*time.Second))
		_, err := l.Acquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NotErrorIs(t, err, context.DeadlineExceeded, "no context of the caller's has ended")
		require.InDelta(t, 2*time.Second, w.Elapsed(), float64(time.Second/20))

		w.Proxy.RefuseAll()
		w.Proxy.Cut()
		synctest.Wait()
		_, err = l.Acquire(t.Context(), "n")
		require.Error(t, err)
		require.NotErrorIs(t, err, lock.ErrHeld, "an outage is not contention")
		var dial *net.OpError
		require.ErrorAs(t, err, &dial, "the client's error is kept, even if a dial was interrupted")
		if w.Client.Options().ContextTimeoutEnabled {
			require.NotErrorIs(t, err, lock.ErrUnknown, "nothing was sent")
		}
		w.Proxy.Heal()

		w.Proxy.On(redistest.Cmd("SET", "EVALSHA", "EVAL"), redistest.SwallowReply())
		_, err = l.Acquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.NotErrorIs(t, err, context.DeadlineExceeded)
	})
}

func TestMaxWaitDoesNotBoundTheWork(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithMaxWait(time.Second))
		require.NoError(t, l.Do(t.Context(), "n", func(ctx context.Context) error {
			time.Sleep(time.Minute)
			return ctx.Err()
		}))
	})
}

func TestDoHoldsLockUntilFnReturns(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		other := w.Direct(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.NoError(t, w.Locker(t).Do(ctx, "n", func(ctx context.Context) error {
			for range 10 { // fn ignores its context
				time.Sleep(testenv.TTL)
				err := other.TryDo(t.Context(), "n", func(context.Context) error { return nil })
				require.ErrorIs(t, err, lock.ErrHeld)
			}
			require.ErrorIs(t, ctx.Err(), context.DeadlineExceeded)
			return nil
		}))
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestMinHoldKeepsNameForExactDuration(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithMinHold(time.Minute))
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(5 * time.Millisecond)
		testenv.Release(t, lk)
		testenv.Release(t, lk)
		require.False(t, lk.Valid())
		other := w.Direct(t)
		time.Sleep(time.Minute - w.Elapsed() - time.Millisecond)
		_, err := other.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		time.Sleep(3 * time.Millisecond)
		next, err := other.TryAcquire(t.Context(), "n")
		require.NoError(t, err)
		testenv.Release(t, next)
	})
}

func TestMinHoldElapsedKeepsNothing(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t, lock.WithMinHold(time.Minute)), "n")
		time.Sleep(time.Minute)
		testenv.Release(t, lk)
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestMinHoldNotExtendedByLateRenewal(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t, lock.WithMinHold(5*time.Second)), "n")
		slow := w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.HoldRequest()).Times(1)
		<-slow.Hit(1) // the first renewal is on its way
		testenv.Release(t, lk)
		slow.Release()
		synctest.Wait()
		require.Positive(t, w.Mini.TTL("lock:n"))
		require.LessOrEqual(t, w.Mini.TTL("lock:n"), 5*time.Second-w.Elapsed()+2*time.Millisecond)
	})
}

func TestBreakGrantsNextAfterHolderEnds(t *testing.T) {
	for _, hangs := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			lk := testenv.Acquire(t, w.Locker(t), "n")
			next := testenv.Wait(t, w.Direct(t), "n")
			time.Sleep(testenv.TTL)
			broken, end := time.Now(), time.Now().Add(w.Mini.TTL("lock:n"))
			require.NoError(t, w.Direct(t).Break(t.Context(), "n", "it hangs"))
			<-lk.Context().Done()
			require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrBroken)
			require.LessOrEqual(t, time.Since(broken), testenv.TTL/3)
			require.False(t, next.Served())
			if !hangs {
				time.Sleep(time.Second)
				require.False(t, next.Served(), "the holder is still running")
				end = testenv.SkipFairnessWindow()
				require.ErrorIs(t, lk.Release(t.Context()), lock.ErrBroken)
			}
			testenv.Release(t, next.Lock(t))
			require.GreaterOrEqual(t, time.Now(), end)
			require.Less(t, time.Since(end), time.Second)
			if hangs {
				require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			}
		})
	}
}

func TestBreakDelayedSparesLaterHolder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		w.Proxy.On(testenv.Runs("break"), redistest.DelayRequest(3*time.Second))
		require.ErrorIs(t, w.Locker(t).Break(t.Context(), "n", "it hangs"), lock.ErrUnknown)
		testenv.Release(t, lk)
		next := testenv.Acquire(t, w.Direct(t), "n")
		time.Sleep(testenv.TTL)
		require.True(t, next.Valid())
		testenv.Release(t, next)
	})
}

func TestTryAcquireUnansweredHolderLookupIsUnknown(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		w.Proxy.On(testenv.Runs("acquire"), redistest.HoldReply()).Times(1) // the holder lookup
		_, err := w.Locker(t, lock.WithOwner("me")).TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrUnknown)
		testenv.Release(t, lk)
	})
}

func TestAcquireRejectsReentry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		twin := lock.New(w.Client, lock.WithTTL(time.Second))
		none := func(context.Context) error { return errors.New("ran") }
		err := l.Do(t.Context(), "a", func(ctx context.Context) error {
			return l.Do(ctx, "b", func(ctx context.Context) error {
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				for _, locker := range []*lock.Locker{l, l.With(lock.WithFencing()), twin} {
					require.ErrorIs(t, locker.Do(ctx, "a", none), lock.ErrReentrant)
					require.ErrorIs(t, locker.TryDo(ctx, "b", none), lock.ErrReentrant)
					_, err := locker.Acquire(ctx, "a")
					require.ErrorIs(t, err, lock.ErrReentrant)
				}
				require.EqualError(t, l.With(lock.WithPrefix("p:")).Do(ctx, "a", none), "ran")
				require.EqualError(t, l.Do(ctx, "c", none), "ran")
				lk, ok := lock.FromContext(ctx)
				require.True(t, ok)
				require.Equal(t, "b", lk.Name())
				testenv.Release(t, lk)
				require.EqualError(t, l.Do(context.WithoutCancel(ctx), "b", none), "ran", "the lock is no longer held")
				return nil
			})
		})
		require.NoError(t, err, "an early release is not a loss")
		require.Zero(t, w.Elapsed())
		_, ok := lock.FromContext(t.Context())
		require.False(t, ok)
	})
}

func TestDoReportsLossWithFnError(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		own := errors.New("own")
		for _, err := range []error{own, nil} {
			got := w.Locker(t).Do(t.Context(), "n", func(ctx context.Context) error {
				w.Mini.Del("lock:n")
				<-ctx.Done()
				require.ErrorIs(t, context.Cause(ctx), lock.ErrLost)
				return err
			})
			require.ErrorIs(t, got, lock.ErrLost)
			if err != nil {
				require.ErrorIs(t, got, own)
			}
		}
		got := w.Locker(t).Do(t.Context(), "n", func(ctx context.Context) error {
			w.Mini.Del("lock:n")
			return own // before anyone could notice
		})
		require.ErrorIs(t, got, lock.ErrLost)
		require.ErrorIs(t, got, own)
	})
}

func TestDoLogsFailedRelease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var log bytes.Buffer
		l := w.Locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		require.NoError(t, l.Do(t.Context(), "n", func(context.Context) error {
			w.Proxy.RefuseAll()
			return nil
		}))
		require.Contains(t, log.String(), "release failed")
		w.Proxy.Heal()
	})
}

func TestDefaultUnsetFailsClosed(t *testing.T) {
	err := lock.Do(t.Context(), "n", func(context.Context) error { panic("ran") })
	require.ErrorIs(t, err, lock.ErrNoDefault)
	err = lock.TryDo(t.Context(), "n", func(context.Context) error { panic("ran") })
	require.ErrorIs(t, err, lock.ErrNoDefault)
	require.NotErrorIs(t, err, lock.ErrHeld)
	require.ErrorIs(t, lock.Default().RaiseFence(t.Context(), "n", 1), lock.ErrNoDefault)
	require.Panics(t, func() { lock.SetDefault(nil) })
}

func TestSetDefaultServesPackageFunctions(t *testing.T) {
	before := lock.Default()
	defer lock.SetDefault(before)
	synctest.Test(t, func(t *testing.T) {
		w := testenv.NewWorld(t, true)
		l := w.Locker(t)
		lock.SetDefault(l)
		require.Same(t, l, lock.Default())
		require.NoError(t, lock.Do(t.Context(), "n", func(ctx context.Context) error {
			require.True(t, w.Mini.Exists("lock:n"))
			return lock.TryDo(ctx, "m", func(context.Context) error { return nil })
		}))
	})
}

func TestWithSharesWatchdogNotOptions(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		v := l.With(lock.WithTTL(time.Second), lock.WithPrefix("p:"))
		lk := testenv.Acquire(t, v, "n")
		require.InDelta(t, time.Second, w.Mini.TTL("p:lock:n"), float64(50*time.Millisecond))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, l.Wait(ctx), context.DeadlineExceeded, "Wait sees the leases of variants")
		testenv.Release(t, lk)
		require.NoError(t, l.Wait(t.Context()))
	})
}

func TestOwnerStoredWithoutExtraCommand(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		value := func(opts ...lock.Option) string {
			l := w.Locker(t, opts...)
			testenv.Release(t, testenv.Acquire(t, l, "n")) // the server knows the scripts
			before := w.Commands()
			lk := testenv.Acquire(t, l, "n")
			require.Equal(t, before+1, w.Commands())
			v := testenv.Must(w.Mini.Get("lock:n"))
			testenv.Release(t, lk)
			return v
		}
		require.Len(t, value(), 36, "without an owner it is the token alone")
		require.Regexp(t, fmt.Sprintf(`^.{36} %d api 7$`, w.Start.Unix()), value(lock.WithOwner("api 7")))
		require.Regexp(t, fmt.Sprintf(`^.{36} %d api 7$`, w.Start.Unix()),
			value(lock.WithOwner("api 7"), lock.WithFencing()))
	})
	require.Contains(t, lock.ProcessOwner(), fmt.Sprint("/", os.Getpid()))
	lock.Default().With(lock.WithOwner(lock.ProcessOwner())) // it is valid
}

func TestOptionsPanicIfInvalid(t *testing.T) {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	defer rdb.Close()
	for _, opt := range []lock.Option{
		lock.WithTTL(0), lock.WithTTL(9 * time.Millisecond), lock.WithTTL(1<<63 - 1), lock.WithPrefix("{"),
		lock.WithMaxWait(-1), lock.WithMaxHold(-1), lock.WithMinHold(-1), lock.WithLinger(-1),
	} {
		require.Panics(t, func() { lock.New(rdb, opt) })
		require.Panics(t, func() { lock.New(rdb).With(opt) })
	}
	require.Panics(t, func() { lock.NewWithStore(nil) })
	require.NotPanics(t, func() { lock.New(rdb, lock.WithLogger(nil), lock.WithTTL(10*time.Millisecond)) })
}

func TestAcquireReleaseAllocations(t *testing.T) {
	redistest.WithoutRace(t, "what the race detector allocates does not count")
	server := redistest.Shared(t, redistest.Redis7)
	rdb := server.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = true })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	script := redis.NewScript(
		`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) end return 0`)
	var failed error
	raw := testing.AllocsPerRun(500, func() {
		token := uuid.NewString()
		if err := rdb.SetNX(ctx, "lock:raw", token, testenv.TTL).Err(); err != nil {
			failed = err
		}
		if err := script.Run(ctx, rdb, []string{"lock:raw"}, token).Err(); err != nil {
			failed = err
		}
	})
	l := lock.New(rdb)
	ours := testing.AllocsPerRun(500, func() {
		lk, err := l.Acquire(ctx, "allocs")
		if err == nil {
			err = lk.Release(ctx)
		}
		if err != nil {
			failed = err
		}
	})
	require.NoError(t, failed)
	require.LessOrEqual(t, ours, raw-1, "fewer allocations than the plain commands")
}

func TestHoldUsesNoGoroutine(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		testenv.Release(t, testenv.Acquire(t, l, "warm"))
		synctest.Wait()
		before := goroutines()
		require.Positive(t, before, "this one")
		var held []*lock.Lock
		for i := range 100 {
			held = append(held, testenv.Acquire(t, l, fmt.Sprint(i)))
		}
		time.Sleep(testenv.TTL / 6) // between the acquires and the first renewals
		synctest.Wait()
		holding := goroutines()
		for _, lk := range held {
			testenv.Release(t, lk)
		}
		require.LessOrEqual(t, holding, before)
	})
}

// goroutines counts the goroutines in the caller's synctest bubble. Those
// outside it start and stop independently of the test.
func goroutines() int {
	stacks := make([]byte, 1<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	bubble := regexp.MustCompile(`synctest bubble \d+\b`)
	ours := bubble.Find(stacks) // the caller's stack comes first
	count := 0
	for _, each := range bubble.FindAll(stacks, -1) {
		if bytes.Equal(each, ours) {
			count++
		}
	}
	return count
}

func TestErrorNamesOperationAndLock(t *testing.T) {
	_, err := lock.Default().Acquire(t.Context(), "")
	var e *lock.Error
	require.ErrorAs(t, err, &e)
	require.Equal(t, "acquire", e.Op)
	require.EqualError(t, err, `lock: acquire "": empty name`)
	require.EqualError(t, lock.Do(t.Context(), "n", nil), `lock: do "n": nil function`)
}

func TestAcquireAcceptsAnyNonEmptyName(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithPrefix("p:"))
		_, err := l.Acquire(t.Context(), "")
		require.ErrorContains(t, err, "empty name")
		require.Zero(t, w.Proxy.Count(redistest.Any()))
		for _, name := range []string{
			"a", "a\x00b", "\xff", "\xfe", "é", "e\u0301", "a b", "a\r\nb", strings.Repeat("x", 1<<16),
		} {
			lk := testenv.Acquire(t, l, name)
			require.Equal(t, []string{"p:lock:" + name}, w.Mini.Keys())
			_, err := w.Direct(t, lock.WithPrefix("p:")).TryAcquire(t.Context(), name)
			require.ErrorIs(t, err, lock.ErrHeld)
			require.Less(t, len(err.Error()), 1000, "the error does not repeat all of a long name")
			require.NoError(t, lk.Extend(t.Context(), time.Minute))
			testenv.Release(t, lk)
		}
	})
}

func TestTTLInvalidChangesNothing(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t, lock.WithTTL(5*time.Second)), "n")
		left, deadline, n := w.Mini.TTL("lock:n"), lk.Deadline(), w.Proxy.Count(redistest.Any())
		for _, d := range []time.Duration{0, -1, -5 * time.Second, math.MinInt64, math.MaxInt64, time.Microsecond} {
			require.Panics(t, func() { lock.New(w.Client, lock.WithTTL(d)) })
			require.Error(t, lk.Extend(t.Context(), d))
			require.Equal(t, left, w.Mini.TTL("lock:n"))
			require.Equal(t, deadline, lk.Deadline())
			require.True(t, lk.Valid())
		}
		require.Equal(t, n, w.Proxy.Count(redistest.Any()))
		testenv.Release(t, lk)
	})
}

func TestTTLMaximumAcceptedByServer(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		l := lock.New(rdb, lock.WithTTL(10*365*24*time.Hour), lock.WithFencing())
		lk := testenv.Acquire(t, l, "longest")
		require.True(t, lk.Valid())
		require.Greater(t, time.Until(lk.Deadline()), 9*365*24*time.Hour)
		require.Greater(t, rdb.PTTL(t.Context(), "lock:longest").Val(), 9*365*24*time.Hour)
		testenv.Release(t, lk)
	})
}

func TestTTLHasMillisecondPrecision(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, d := range []time.Duration{
			1500 * time.Millisecond, 500 * time.Millisecond, 15500 * time.Microsecond, 10 * time.Millisecond,
		} {
			l := w.Locker(t, lock.WithTTL(d))
			start := time.Now()
			lk := testenv.Acquire(t, l, "n")
			whole := d.Truncate(time.Millisecond)
			require.Equal(t, whole, w.Mini.TTL("lock:n"))
			require.Equal(t, start.Add(whole-testenv.Drift(whole)), lk.Deadline(), "no longer than the server's lease")
			before := w.Proxy.Count(redistest.Cmd("EVALSHA"))
			time.Sleep(30 * whole)
			synctest.Wait()
			require.True(t, lk.Valid())
			require.InDelta(t, 100, w.Proxy.Count(redistest.Cmd("EVALSHA"))-before, 50, "about three in a TTL: %v", d)
			testenv.Release(t, lk)
		}
	})
}

// Each package may import only those listed after it. Every internal package
// that the root depends on must be listed.
func TestImportsFollowLayers(t *testing.T) {
	const module = "github.com/lock/lock"
	layers := []string{
		"", // the root
		"/internal/coordinator", "/internal/lease",
		"/internal/redisstore", "/internal/pubsub", "/internal/transport",
		"/internal/script", "/internal/schema", "/driver",
		"/internal/observe", "/internal/refusal", "/internal/sched", "/internal/errwrap", "/internal/weakmap",
	}
	for i, layer := range layers {
		out, err := exec.Command("go", "list", "-f", `{{join .Imports " "}}`, module+layer).Output()
		require.NoError(t, err)
		for path := range strings.FieldsSeq(string(out)) {
			if dep, ok := strings.CutPrefix(path, module); ok {
				require.Contains(t, layers[i+1:], dep, "imported by %s", module+layer)
			}
		}
	}
}

func TestCoordinatorDoesNotDependOnGoRedis(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "./internal/coordinator").Output()
	require.NoError(t, err)
	require.Contains(t, string(out), "/internal/lease")
	require.NotContains(t, string(out), "go-redis")
}

func TestContextValueWithDeepNesting(t *testing.T) {
	l := lock.New(redistest.Shared(t, redistest.Redis7).Client(t))
	const depth = 40 // if each doubled the work it would never end
	var nest func(ctx context.Context, i int) error
	nest = func(ctx context.Context, i int) error {
		require.Nil(t, ctx.Value("absent"))
		if i == depth {
			return nil
		}
		return l.Do(ctx, fmt.Sprint(t.Name(), i), func(ctx context.Context) error { return nest(ctx, i+1) })
	}
	require.NoError(t, nest(t.Context(), 0))
}

// The release's own deadline races with the cancellation propagated from ctx.
func TestReleaseDeadlineIsNotCancellation(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		for range 50 {
			lk := testenv.Acquire(t, l, "n")
			lk.Context().Done() // marks the context as watched
			w.Proxy.Silence()
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			require.NotErrorIs(t, lk.Release(ctx), context.Canceled)
			cancel()
			w.Proxy.Heal()
			testenv.Settle(t, l)
		}
	})
}
