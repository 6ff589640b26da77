package lock_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

// The first four tests specify the protocol. They run in virtual time, so a sleep takes
// no real time. w.Mini is an in-memory Redis. w.Locker returns a Locker whose commands
// w.Proxy records, and w.Direct returns one that stands for another process.

func TestAcquireSetsUUIDWithNXAndPX(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, sets := w.Locker(t, lock.WithTTL(5*time.Second)), w.Executed("SET")
		lk := testenv.Acquire(t, l, "n")

		token := testenv.Must(w.Mini.Get("lock:n"))
		require.Equal(t, testenv.Must(uuid.Parse(token)).String(), token)
		require.Equal(t, [][]string{{"SET", "lock:n", token, "PX", "5000", "NX"}}, sets())
		require.Equal(t, 1, w.Proxy.Count(testenv.Runs("set_nx")), "in a script that also checks for a restart")
		require.Equal(t, 1, w.Commands())

		_, err := w.Direct(t).TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld, "NX keeps other processes out")
		testenv.Release(t, lk)

		lk = testenv.Acquire(t, l, "n")
		require.NotEqual(t, token, testenv.Must(w.Mini.Get("lock:n")), "each acquisition has its own token")
		testenv.Release(t, lk)

		// Without that check, the client sends the command itself.
		lk = testenv.Acquire(t, l.With(lock.WithGracePeriod(0)), "n")
		token = testenv.Must(w.Mini.Get("lock:n"))
		require.Equal(t, testenv.Must(uuid.Parse(token)).String(), token)
		commands := w.Proxy.Commands()
		require.Equal(t, []string{"set", "lock:n", token, "px", "5000", "nx"}, commands[len(commands)-1].Args)
		testenv.Release(t, lk)
	})
}

func TestRenewComparesToken(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		time.Sleep(3 * testenv.TTL)
		require.True(t, w.Mini.Exists("lock:n"), "the watchdog renews a key that has its token")
		require.NoError(t, lk.Context().Err())

		require.NoError(t, w.Client.Set(t.Context(), "lock:n", "another token", testenv.TTL/2).Err())
		time.Sleep(testenv.TTL / 3) // until the next renewal
		synctest.Wait()
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost, "the holder is told to stop")
		require.Equal(t, "another token", testenv.Must(w.Mini.Get("lock:n")))
		require.Less(t, w.Mini.TTL("lock:n"), testenv.TTL/2, "a key with another token is not renewed")
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	})
}

// neverRenewed makes a lock expire after one TTL, as if its holder had stalled.
var neverRenewed = lock.WithMaxHold(time.Millisecond)

func TestReleaseComparesToken(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		// The first Locker releases with lua/pass.lua, and the second with lua/release.lua.
		for _, l := range []*lock.Locker{w.Locker(t), testenv.WithoutQueue(t, w.Client)} {
			former := testenv.Acquire(t, l.With(neverRenewed), "n")
			time.Sleep(testenv.TTL) // the key expires
			current := testenv.Acquire(t, w.Direct(t), "n")
			token, ttl := testenv.Must(w.Mini.Get("lock:n")), w.Mini.TTL("lock:n")

			require.ErrorIs(t, former.Release(t.Context()), lock.ErrLost)
			synctest.Wait()
			require.True(t, w.Mini.Exists("lock:n"), "a release leaves a key with another token alone")
			require.Equal(t, token, testenv.Must(w.Mini.Get("lock:n")))
			require.Equal(t, ttl, w.Mini.TTL("lock:n"))
			testenv.Release(t, current)

			require.NoError(t, testenv.Acquire(t, l, "n").Release(t.Context()))
			require.False(t, w.Mini.Exists("lock:n"), "a release deletes a key that has its token")
		}
	})
}

// Code for other libraries often defers the release before it tests the error.
func TestReleaseOfNilLockReturnsError(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
		refused, err := w.Locker(t).TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)

		err = refused.Release(t.Context())
		require.ErrorAs(t, err, new(*lock.Error))
		require.ErrorContains(t, err, "nil Lock")
		require.NotErrorIs(t, err, lock.ErrLost, "no work has run under it")
		require.True(t, w.Mini.Exists("lock:n"))
	})
}

func TestFenceCountsUp(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		one, other := w.Locker(t, lock.WithFencing()), w.Direct(t, lock.WithFencing())
		first := testenv.Acquire(t, one, "n")
		require.Equal(t, lock.Fence(1), first.Fence())
		testenv.Release(t, first)

		second := testenv.Acquire(t, other.With(neverRenewed), "n")
		require.Equal(t, lock.Fence(2), second.Fence(), "after a release")
		time.Sleep(testenv.TTL) // the key expires

		third := testenv.Acquire(t, one, "n")
		require.Equal(t, lock.Fence(3), third.Fence(), "after an expiry")
		require.Equal(t, "3", testenv.Must(w.Mini.Get(schema.FenceKey("", "n"))), "the counter is in Redis")
		testenv.Release(t, third)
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
		require.Contains(t, log.String(), "release failed; the name may stay locked until a retry succeeds")
		w.Proxy.Heal()
		require.NoError(t, l.Wait(t.Context()))
		require.False(t, w.Mini.Exists("lock:n"))
		require.Less(t, w.Elapsed(), testenv.TTL/2, "the key must not simply have expired")
	})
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
		token := uuid.New().String()
		if err := rdb.SetNX(ctx, "lock:raw", token, testenv.TTL).Err(); err != nil {
			failed = err
		}
		if err := script.Run(ctx, rdb, []string{"lock:raw"}, token).Err(); err != nil {
			failed = err
		}
	})
	for name, opts := range map[string][]lock.Option{"default": nil, "no restart check": {lock.WithGracePeriod(0)}} {
		t.Run(name, func(t *testing.T) {
			l := lock.New(rdb, opts...)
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
			require.LessOrEqual(t, ours, raw, "no more allocations than the plain commands")
		})
	}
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

func TestMain(m *testing.M) { testenv.Main(m) }

func succeed(context.Context) error { return nil }
