package semaphore_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/semaphore"
)

// onEmptyRedis runs f in virtual time, and on a real server.
func onEmptyRedis(t *testing.T, f func(t *testing.T, rdb *redis.Client)) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) { f(t, w.Client) })
	t.Run("server", func(t *testing.T) { f(t, redistest.Start(t, redistest.Redis7).Client(t)) })
}

// permitRequest asks for a permit of the name "x" with a new token.
func permitRequest(ttl time.Duration) driver.AcquireRequest {
	key := driver.Key{Lock: "semaphore:lock:x", Queue: "queue"}
	return driver.AcquireRequest{Key: key, Token: schema.NewToken(), TTL: ttl}
}

func TestBreakNowFreesBrokenThenKeptThenHeld(t *testing.T) {
	onEmptyRedis(t, func(t *testing.T, rdb *redis.Client) {
		ctx, s, l := t.Context(), semaphore.NewStore(rdb, 5), semaphore.New(rdb, 5)
		acquire := func(owner string, ttl, keep time.Duration) string {
			r := permitRequest(ttl)
			r.Owner = owner
			testenv.Must(s.Acquire(ctx, r))
			if keep > 0 {
				testenv.Must(s.Release(ctx, driver.ReleaseRequest{
					Key: r.Key, Token: r.Token, Keep: keep, MinHold: true,
				}))
			}
			return r.Token
		}
		order := []string{
			acquire("dead", 2*time.Minute, 0), acquire("hung", 3*time.Minute, 0),
			acquire("kept briefly", time.Hour, time.Minute), acquire("kept long", time.Hour, time.Hour),
			acquire("live", 4*time.Minute, 0),
		}
		for _, owner := range []string{"dead", "hung"} {
			require.Equal(t, owner, testenv.Must(l.Inspect(ctx, "x")).Owner)
			require.NoError(t, l.Break(ctx, "x", ""))
		}
		for i := range order {
			left := append([]string{"places"}, order[i:]...)
			require.ElementsMatch(t, left, rdb.HKeys(ctx, l.Key("x")).Val())
			require.NoError(t, l.BreakNow(ctx, "x"))
		}
		require.ErrorIs(t, l.BreakNow(ctx, "x"), driver.ErrNotHeld)
	})
}

func TestBreakNowGrantsBrokenPermitToWaiter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 2)
		testenv.Must(semaphore.NewStore(w.Client, 2).Acquire(t.Context(), permitRequest(5*time.Second)))
		live := testenv.Acquire(t, l, "x")
		defer testenv.Release(t, live)
		waiter := testenv.Wait(t, process(t, w, 2), "x")
		require.NoError(t, l.Break(t.Context(), "x", ""))
		require.NoError(t, l.BreakNow(t.Context(), "x"))
		next := waiter.Lock(t)
		defer testenv.Release(t, next)
		require.NotEqual(t, semaphore.Place(live), semaphore.Place(next))
		require.Less(t, w.Elapsed(), time.Second)
	})
}

func TestResizeRefusesPlainLock(t *testing.T) {
	onEmptyRedis(t, func(t *testing.T, rdb *redis.Client) {
		custom := lock.WithKey(func(string) string { return "mutex/lock:x" })
		for _, opt := range []lock.Option{lock.WithPrefix(""), lock.WithPrefix("app:"), custom} {
			l := lock.New(rdb, opt)
			for _, name := range []string{"x", "semaphore:x"} {
				require.Error(t, semaphore.Resize(t.Context(), rdb, l.Key(name), 2), "free")
				lk := testenv.Must(l.TryAcquire(t.Context(), name))
				require.Error(t, semaphore.Resize(t.Context(), rdb, l.Key(name), 2), "held")
				testenv.Release(t, lk)
			}
			testenv.Settle(t, l)
		}
		require.Zero(t, rdb.DBSize(t.Context()).Val())
	})
}

func TestResizeCustomKey(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 1, lock.WithKey(func(string) string { return "lock:k" }))
		require.NoError(t, semaphore.Resize(t.Context(), w.Client, "idle", 2))
		require.ErrorContains(t, semaphore.Resize(t.Context(), w.Client, "lock:k", 2), "plain lock")
		lk := testenv.Acquire(t, l, "x")
		require.NoError(t, semaphore.Resize(t.Context(), w.Client, "lock:k", 2))
		testenv.Release(t, lk)
		require.NoError(t, semaphore.Resize(t.Context(), w.Client, "lock:k", 3), "already resized")
		for _, lk := range fill(t, l, 3) {
			testenv.Release(t, lk)
		}
	})
}

func TestAcquireExclusiveNeedsOnePermit(t *testing.T) {
	onEmptyRedis(t, func(t *testing.T, rdb *redis.Client) {
		ctx, s := t.Context(), semaphore.NewStore(rdb, 1)
		exclusive := func(wait bool) driver.AcquireRequest {
			r := permitRequest(time.Minute)
			r.Exclusive, r.Wait = true, wait
			return r
		}
		refused := func(s driver.Store, r driver.AcquireRequest) driver.AcquireReply {
			t.Helper()
			reply, err := s.Acquire(ctx, r)
			require.ErrorIs(t, err, driver.ErrPlaces)
			require.True(t, driver.IsPermanent(err))
			return reply
		}
		for _, wait := range []bool{false, true} {
			refused(semaphore.NewStore(rdb, 2), exclusive(wait))
			require.Zero(t, rdb.DBSize(ctx).Val())

			holder, waiter := exclusive(wait), exclusive(true)
			testenv.Must(s.Acquire(ctx, holder))
			reply, err := s.Acquire(ctx, waiter)
			require.ErrorIs(t, err, driver.ErrHeld)
			waiter.Entry = reply.Entry

			require.NoError(t, semaphore.Resize(ctx, rdb, holder.Key.Lock, 2))
			refused(s, exclusive(wait))
			refused(s, holder)
			require.Equal(t, waiter.Entry, refused(s, waiter).Entry)

			second := permitRequest(time.Minute)
			testenv.Must(s.Acquire(ctx, second))
			require.NoError(t, semaphore.Resize(ctx, rdb, holder.Key.Lock, 1))
			refused(s, holder) // two permits are still held
			testenv.Must(s.Release(ctx, driver.ReleaseRequest{Key: second.Key, Token: second.Token}))
			testenv.Must(s.Acquire(ctx, holder))
			require.NoError(t, rdb.FlushDB(ctx).Err())
		}
	})
}

func TestOnceAndLeaderRefuseResizedSemaphore(t *testing.T) {
	onEmptyRedis(t, func(t *testing.T, rdb *redis.Client) {
		ctx, cancel := context.WithCancel(testenv.Within(t))
		defer cancel()
		job := func(context.Context) error { cancel(); return nil }
		l := semaphore.New(rdb, 1)
		require.NoError(t, semaphore.Resize(ctx, rdb, l.Key("x"), 2))
		require.ErrorIs(t, l.Once(ctx, "x", time.Hour, job), semaphore.ErrPlaces)
		require.ErrorIs(t, leader.Run(ctx, l, "x", job), semaphore.ErrPlaces)
		testenv.Settle(t, l)
	})
}

func TestOnceRefusesResizeWhileQueued(t *testing.T) {
	for _, granted := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			ctx, l := t.Context(), process(t, w, 1)
			lk := testenv.Acquire(t, process(t, w, 1), "x")
			result := make(chan error, 1)
			go func() { result <- l.Once(ctx, "x", time.Hour, func(context.Context) error { return nil }) }()
			synctest.Wait()
			resize(t, w, 2)
			if granted {
				testenv.Release(t, lk)
			}
			require.ErrorIs(t, <-result, semaphore.ErrPlaces)
			testenv.Settle(t, l)
			info := testenv.Must(l.Inspect(ctx, "x"))
			testenv.Release(t, lk)
			require.Zero(t, info.Waiting)
			require.Equal(t, !granted, info.Held, "a grant is rolled back")
		})
	}
}

func TestBreakTwiceRevokesTwoHolders(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 2)
		held := fill(t, l, 2)
		for range held {
			require.NoError(t, l.Break(t.Context(), "x", "all have to go"))
			time.Sleep(4 * time.Second)
		}
		for _, lk := range held {
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrBroken)
		}
	})
}

func TestInspectReportsPermitWhileOthersAreFree(t *testing.T) {
	onEmptyRedis(t, func(t *testing.T, rdb *redis.Client) {
		l := semaphore.New(rdb, 3, lock.WithTTL(time.Hour), lock.WithFencing())
		first, second := testenv.Acquire(t, l.With(lock.WithTTL(time.Minute)), "x"), testenv.Acquire(t, l, "x")
		defer testenv.Release(t, first)
		defer testenv.Release(t, second)
		info := testenv.Must(l.Inspect(t.Context(), "x"))
		require.InDelta(t, time.Minute, info.Remaining, float64(30*time.Second))
		require.EqualValues(t, first.Fence(), info.Fence)
	})
}

func TestLeaderRefusesSemaphore(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		err := leader.Run(t.Context(), semaphore.New(w.Client, 2), "n", func(context.Context) error { return nil })
		require.ErrorIs(t, err, semaphore.ErrPlaces)
		require.Zero(t, w.Commands())
	})
}
