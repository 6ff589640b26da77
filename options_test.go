package lock_test

import (
	"context"
	"fmt"
	"math"
	"net"
	"os"
	"sync"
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

func TestOptionsPanicIfInvalid(t *testing.T) {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	defer rdb.Close()
	for _, opt := range []lock.Option{
		lock.WithTTL(0), lock.WithTTL(9 * time.Millisecond), lock.WithTTL(1<<63 - 1), lock.WithPrefix("{"),
		lock.WithMaxWait(math.MaxInt64), lock.WithMaxHold(-1), lock.WithMinHold(-1), lock.WithLinger(-1),
		lock.WithRetryWindow(-1), lock.WithTimeToStop(-1), lock.WithTimeToStop(math.MaxInt64),
	} {
		require.Panics(t, func() { lock.New(rdb, opt) })
		require.Panics(t, func() { lock.New(rdb).With(opt) })
	}
	require.Panics(t, func() { lock.NewWithStore(nil) })
	require.NotPanics(t, func() { lock.New(rdb, lock.WithLogger(nil), lock.WithTTL(10*time.Millisecond)) })
}

func TestLockerReportsOptions(t *testing.T) {
	report := func(l *lock.Locker) string {
		window, isSet := l.RetryWindow()
		return fmt.Sprint(l.MinHold(), window, isSet, l.TimeToStop())
	}
	l := lock.New(redistest.MiniClient(t, redistest.Mini(t)))
	v := l.With(lock.WithMinHold(time.Hour), lock.WithRetryWindow(time.Minute), lock.WithTTL(30*time.Second))
	require.Equal(t, "0s 0s false 1s", report(l))
	require.Equal(t, "1h0m0s 1m0s true 3s", report(v))
	require.Equal(t, "1h0m0s 0s true 0s", report(v.With(lock.WithRetryWindow(0), lock.WithTimeToStop(0))))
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
		require.Greater(t, time.Until(lk.Deadline()), 8*365*24*time.Hour) // a year is the time to stop
		require.Greater(t, rdb.PTTL(t.Context(), "lock:longest").Val(), 9*365*24*time.Hour)
		testenv.Release(t, lk)
	})
}

func TestTTLHasMillisecondPrecision(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, d := range []time.Duration{
			1500 * time.Millisecond, 500 * time.Millisecond, 15500 * time.Microsecond, 10 * time.Millisecond,
		} {
			l := w.Locker(t, lock.WithTTL(d), lock.WithTimeToStop(0))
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

func TestMaxWaitAllowsOneAttempt(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(2 * time.Millisecond)
		ctx, l := t.Context(), w.Locker(t, lock.WithMaxWait(time.Millisecond))
		require.NoError(t, l.Do(ctx, "a", succeed))
		require.NoError(t, l.With(lock.WithFencing()).TryDo(ctx, "b", succeed))
		require.NoError(t, l.Once(ctx, "c", time.Hour, succeed))
		require.NoError(t, l.DoAll(ctx, []string{"d", "e", "f"}, succeed))

		lk := testenv.Acquire(t, w.Direct(t), "held")
		var callers sync.WaitGroup
		for range 3 {
			callers.Go(func() { assert.ErrorIs(t, l.Do(ctx, "held", succeed), lock.ErrHeld) })
		}
		callers.Wait()
		testenv.Release(t, lk)

		w.Proxy.Silence()
		start := time.Now()
		require.ErrorIs(t, l.Do(ctx, "g", succeed), lock.ErrUnknown)
		require.InDelta(t, time.Second, time.Since(start), float64(20*time.Millisecond))
	})
}

func TestMaxWaitEndsAfterRefusedEnqueue(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk, brief := testenv.Acquire(t, w.Direct(t), "n"), lock.WithMaxWait(time.Millisecond)
		require.ErrorIs(t, w.Direct(t, brief).Do(t.Context(), "n", succeed), lock.ErrHeld)
		const denied = "NOPERM this user has no permissions to access one of the keys used as arguments"
		w.Proxy.On(testenv.Runs("enter"), redistest.ReplaceReply(denied))
		l := w.Locker(t, brief)
		require.ErrorIs(t, l.Do(t.Context(), "n", succeed), lock.ErrHeld)
		testenv.Settle(t, l)
		require.Less(t, w.Elapsed(), testenv.TTL/2, "cleanup ends once the entry is removed")
		testenv.Release(t, lk)
	})
}
