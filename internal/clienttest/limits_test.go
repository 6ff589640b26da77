package clienttest_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/semaphore"
)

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

func TestSemaphoreAdmitsBurst(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(5 * time.Millisecond)
		l := semaphore.New(w.Client, 200, lock.WithMaxWait(250*time.Millisecond))
		var callers sync.WaitGroup
		for range 100 {
			callers.Go(func() {
				assert.NoError(t, l.Do(t.Context(), "n", func(context.Context) error {
					assert.Less(t, w.Elapsed(), 250*time.Millisecond)
					time.Sleep(time.Second)
					return nil
				}))
			})
		}
		callers.Wait()
		testenv.Settle(t, l)
	})
}

func TestSemaphoreRecoversAfterBeingFull(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(5 * time.Millisecond)
		l, other := semaphore.New(w.Client, 20), semaphore.New(redistest.MiniClient(t, w.Mini), 20)
		for range 20 {
			lk := testenv.Acquire(t, other, "n")
			time.AfterFunc(80*time.Millisecond, func() { assert.NoError(t, lk.Release(t.Context())) })
		}
		var callers sync.WaitGroup
		for range 120 {
			time.Sleep(4 * time.Millisecond) // faster than one per round trip
			callers.Go(func() {
				start := time.Now()
				assert.NoError(t, l.Do(t.Context(), "n", succeed))
				assert.Less(t, time.Since(start), 500*time.Millisecond)
			})
		}
		callers.Wait()
		testenv.Settle(t, l)
		testenv.Settle(t, other)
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

// requireNameRefused checks every call that takes a name.
func requireNameRefused(t *testing.T, l *lock.Locker, name, reason string) {
	t.Helper()
	ctx := testenv.Within(t)
	_, inspect := l.Inspect(ctx, name)
	for i, err := range []error{
		l.TryDo(ctx, name, succeed), l.DoAll(ctx, []string{"a", name}, succeed),
		l.Once(ctx, name, time.Hour, succeed), l.ReleaseTicket(ctx, "token:"+name),
		inspect, l.Break(ctx, name, ""), l.BreakNow(ctx, name), l.RaiseFence(ctx, name, 1),
	} {
		require.ErrorContains(t, err, reason, "call %d", i)
	}
}

func TestLimitsRefusedBeforeSending(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const over = "over the limit"
		l, longest := w.Locker(t), strings.Repeat("n", 64<<10)
		huge := strings.Repeat(longest, 3)
		requireNameRefused(t, l, longest+"n", over)
		requireNameRefused(t, l.With(lock.WithPrefix(huge)), "n", over)
		requireNameRefused(t, l.With(lock.WithKey(func(string) string { return huge })), "n", over)
		require.ErrorContains(t, lock.Fence(1).Set(t.Context(), w.Client, huge, 1), over)
		var listed error
		for _, listed = range l.List(t.Context(), huge) {
		}
		require.ErrorContains(t, listed, over)
		names := slices.Repeat([]string{"n"}, 100_001)
		require.ErrorContains(t, l.DoAll(t.Context(), names, succeed), over)
		require.Empty(t, w.Proxy.Commands())

		require.NoError(t, l.Do(t.Context(), longest, succeed))
		require.NoError(t, l.DoAll(t.Context(), names[1:], succeed))
	})
}

func TestWithKeyRefusesReservedKeys(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing(), lock.WithKey(func(n string) string { return "{app}:" + n }))
		require.NoError(t, l.Do(t.Context(), "a", succeed))
		for _, name := range []string{"a:fence", "a:queue", "a:queue:places"} {
			requireNameRefused(t, l, name, "of another lock")
		}
		require.Equal(t, "1", testenv.Must(w.Mini.Get("{app}:a:fence")))
		require.NoError(t, w.Locker(t, lock.WithPrefix("{app}:")).Do(t.Context(), "a:fence", succeed))
	})
}

func TestFromContextByNameManyNames(t *testing.T) {
	l := lock.NewWithStore(locktest.New(t), lock.WithTTL(time.Hour))
	names := make([]string, 10_000)
	for i := range names {
		names[i] = strconv.Itoa(i)
	}
	require.NoError(t, l.DoAll(t.Context(), names, func(ctx context.Context) error {
		for _, name := range names {
			lk, ok := lock.FromContextByName(ctx, name)
			require.True(t, ok)
			require.Equal(t, name, lk.Name())
			require.ErrorIs(t, l.TryDo(ctx, name, succeed), lock.ErrReentrant)
		}
		_, ok := lock.FromContextByName(ctx, "other")
		require.False(t, ok)
		return l.TryDo(ctx, "5 and a half", succeed)
	}))
}

// The time per lookup must not grow with the number of names.
func BenchmarkFromContextByName(b *testing.B) {
	for _, n := range []int{1000, 10_000} {
		b.Run(strconv.Itoa(n), func(b *testing.B) {
			names := make([]string, n)
			for i := range names {
				names[i] = strconv.Itoa(i)
			}
			all := testenv.Must(lock.NewWithStore(locktest.New(b)).AcquireAll(b.Context(), names))
			for i := 0; b.Loop(); i++ {
				lock.FromContextByName(all.Context(), names[i%n])
			}
			require.NoError(b, all.Release(b.Context()))
		})
	}
}

func TestLocksContextEmpty(t *testing.T) {
	require.ErrorIs(t, context.Cause(lock.Locks(nil).Context()), lock.ErrReleased)
}

func TestLeaderRefusesSemaphore(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		err := leader.Run(t.Context(), semaphore.New(w.Client, 2), "n", succeed)
		require.ErrorIs(t, err, semaphore.ErrPlaces)
		require.Zero(t, w.Commands())
	})
}

func TestWaitAwaitsObserverOfVariant(t *testing.T) {
	onSingleStores(t, func(t *testing.T, l *lock.Locker) {
		var events atomic.Int32
		observed := l.With(lock.WithObserver(func(lock.Event) {
			time.Sleep(time.Second)
			events.Add(1)
		}))
		require.NoError(t, observed.Do(t.Context(), "n", succeed))
		require.NoError(t, l.Wait(t.Context()))
		require.EqualValues(t, 2, events.Load())
	})
}

func TestTicketOfBrokenLock(t *testing.T) {
	onSingleStores(t, func(t *testing.T, l *lock.Locker) {
		ctx := t.Context()
		broken := func() string {
			lk, err := l.TryAcquire(ctx, "n")
			require.NoError(t, err)
			require.NoError(t, lk.Extend(ctx, time.Hour))
			ticket := testenv.Must(lk.Handover(ctx))
			require.NoError(t, l.Break(ctx, "n", "stuck"))
			return ticket
		}
		ticket := broken()
		require.NoError(t, l.ReleaseTicket(ctx, ticket))
		_, err := l.Resume(ctx, broken())
		require.ErrorIs(t, err, lock.ErrBroken)
		require.NoError(t, l.TryDo(ctx, "n", func(context.Context) error {
			require.ErrorIs(t, l.ReleaseTicket(ctx, ticket), lock.ErrLost)
			return nil
		}))
	})
}

func TestResumeWithStaleLocalLease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l, other := t.Context(), w.Locker(t), w.Direct(t)
		stale := testenv.Acquire(t, l, "n")
		require.NoError(t, other.BreakNow(ctx, "n"))
		lk, err := l.Resume(ctx, testenv.Must(testenv.Acquire(t, other, "n").Handover(ctx)))
		require.NoError(t, err)
		require.ErrorIs(t, stale.Release(ctx), lock.ErrLost)
		testenv.Release(t, lk)
	})
}
