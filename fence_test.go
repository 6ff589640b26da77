package lock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

// onServers runs f on every kind of server and on a cluster.
func onServers(t *testing.T, f func(t *testing.T, rdb redis.UniversalClient)) {
	t.Helper()
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			f(t, redistest.Shared(t, kind).Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = true }))
		})
	}
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		f(t, redistest.SharedCluster(t).Client(t))
	})
	t.Run("miniredis", func(t *testing.T) { f(t, redistest.MiniClient(t, redistest.Mini(t))) })
}

func TestFenceSetRejectsStaleFence(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		ctx := t.Context()
		for _, key := range []string{"fenced-value", "{tag}:value", "un}paired", "bro{ken", "{}", "9"} {
			value := func() string { return rdb.Get(ctx, key).Val() }
			require.NoError(t, lock.Fence(9).Set(ctx, rdb, key, "nine"))
			require.NoError(t, lock.Fence(9).Set(ctx, rdb, key, "nine again"))
			require.NoError(t, lock.Fence(10).Set(ctx, rdb, key, "ten"), "10 is newer than 9, although \"10\" < \"9\"")
			err := lock.Fence(9).Set(ctx, rdb, key, "late")
			require.ErrorIs(t, err, lock.ErrStale)
			var e *lock.Error
			require.ErrorAs(t, err, &e)
			require.Equal(t, key, e.Name)
			require.Equal(t, "ten", value())

			require.NoError(t, lock.Fence(9007199254740993).Set(ctx, rdb, key, []byte("exact")))
			require.ErrorIs(t, lock.Fence(9007199254740992).Set(ctx, rdb, key, "rounded"), lock.ErrStale)
			require.Equal(t, "exact", value())
			require.ErrorIs(t, lock.Fence(0).Set(ctx, rdb, key, "none"), lock.ErrNoFence)
			require.ErrorIs(t, lock.Fence(-1).Set(ctx, rdb, key, "none"), lock.ErrNoFence)
			require.NoError(t, rdb.Del(ctx, key, schema.FenceMarkKey(key)).Err())
		}
	})
}

func TestFenceSetRetriesAfterUnknownOutcome(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.On(redistest.Any(), redistest.DropReply()).Times(1)
		require.ErrorIs(t, lock.Fence(1).Set(t.Context(), w.Client, "k", "v"), lock.ErrUnknown)
		require.NoError(t, lock.Fence(1).Set(t.Context(), w.Client, "k", "v"))
		require.Equal(t, "v", w.Client.Get(t.Context(), "k").Val())
	})
}

func TestFenceUnchangedAfterLostReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for i, mode := range []lock.Option{lock.WithFencing(), lock.WithClockFencing()} {
			l := w.Locker(t, mode)
			name := string(rune('a' + i))
			first := testenv.Acquire(t, l, name)
			testenv.Release(t, first)
			w.Proxy.On(redistest.Any(), redistest.DropReply()).Times(1)
			lk := testenv.Acquire(t, l, name)
			require.Greater(t, lk.Fence(), first.Fence())
			stored := testenv.Must(w.Mini.Get(schema.FenceKey("", name)))
			require.EqualValues(t, testenv.Must(redis.NewStringResult(stored, nil).Int64()), lk.Fence(),
				"the retry must not use a second fence")
			testenv.Release(t, lk)
		}
	})
}

func TestClockFenceIncreasesAfterDataLoss(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	l := lock.New(rdb, lock.WithClockFencing())
	var last lock.Fence
	for range 3 {
		lk := testenv.Acquire(t, l, "n")
		require.Greater(t, lk.Fence(), last)
		last = lk.Fence()
		require.NoError(t, rdb.FlushAll(t.Context()).Err())
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	}
	// A counter that is ahead of the clock goes on from where it is.
	require.NoError(t, rdb.Set(t.Context(), schema.FenceKey("", "n"), "9007199254740993", 0).Err())
	lk := testenv.Acquire(t, l, "n")
	require.Equal(t, lock.Fence(9007199254740994), lk.Fence())
	testenv.Release(t, lk)

	plain := lock.New(rdb, lock.WithFencing())
	lk = testenv.Acquire(t, plain, "plain")
	testenv.Release(t, lk)
	require.NoError(t, rdb.FlushAll(t.Context()).Err())
	lk = testenv.Acquire(t, plain, "plain")
	require.EqualValues(t, 1, lk.Fence(), "the plain counter starts again: documented")
	testenv.Release(t, lk)
}

func TestAcquireFailsIfCounterCannotIncrease(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		ctx := t.Context()
		l := lock.New(rdb, lock.WithFencing())
		for what, preset := range map[string]func(key string) error{
			"overflow":   func(key string) error { return rdb.Set(ctx, key, "9223372036854775807", 0).Err() },
			"no number":  func(key string) error { return rdb.Set(ctx, key, "x", 0).Err() },
			"wrong type": func(key string) error { return rdb.LPush(ctx, key, "x").Err() },
		} {
			if what == "overflow" && strings.HasSuffix(t.Name(), "miniredis") {
				continue // where INCR wraps around
			}
			require.NoError(t, preset(schema.FenceKey("", what)), what)
			_, err := l.Acquire(ctx, what)
			require.Error(t, err, what)
			require.NotErrorIs(t, err, lock.ErrHeld, what)
			require.NotErrorIs(t, err, lock.ErrUnknown, what)
			require.Zero(t, rdb.Exists(ctx, schema.LockKey("", what)).Val(), what)
		}
	})
}

func TestFenceSetRejectsOlderHolder(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	rdb := server.Client(t)
	var wg sync.WaitGroup
	for f := range lock.Fence(64) {
		wg.Go(func() { _ = (f + 1).Set(context.Background(), rdb, "contended", int64(f+1)) })
	}
	wg.Wait()
	require.EqualValues(t, 64, testenv.Must(rdb.Get(t.Context(), "contended").Int64()))
}

func TestRaiseFenceAfterDataLoss(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		for _, name := range []string{"n", "braces{tag}"} {
			for range 12 {
				testenv.Release(t, testenv.Acquire(t, l, name))
			}
			lk := testenv.Acquire(t, l, name)
			seen := lk.Fence()
			require.NoError(t, seen.Set(t.Context(), w.Client, "value", "old"))
			testenv.Release(t, lk)
			w.Mini.Del(schema.FenceKey("", name)) // the data is lost
			lk = testenv.Acquire(t, l, name)
			require.ErrorIs(t, lk.Fence().Set(t.Context(), w.Client, "value", "new"), lock.ErrStale)
			require.NoError(t, l.RaiseFence(t.Context(), name, seen)) // also while the lock is held
			testenv.Release(t, lk)
			lk = testenv.Acquire(t, l, name)
			require.Equal(t, seen+1, lk.Fence())
			require.NoError(t, lk.Fence().Set(t.Context(), w.Client, "value", "new"))
			testenv.Release(t, lk)
			require.NoError(t, l.RaiseFence(t.Context(), name, 9)) // as strings, 9 is above 14
			lk = testenv.Acquire(t, l, name)
			require.Equal(t, seen+2, lk.Fence(), "never lowered")
			testenv.Release(t, lk)
			w.Mini.FlushAll()
		}
	})
}

func TestRaiseFenceValidatesAndRetries(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const high = lock.Fence(1<<62 - 1)
		l := w.Locker(t, lock.WithPrefix("p:"), lock.WithFencing())
		for atLeast, want := range map[lock.Fence]string{
			0: "without fencing", -1: "without fencing", high + 1: "too high",
		} {
			err := l.RaiseFence(t.Context(), "n", atLeast)
			require.Error(t, err)
			if atLeast <= 0 {
				require.ErrorIs(t, err, lock.ErrNoFence)
			} else {
				require.ErrorContains(t, err, want)
			}
		}
		require.ErrorContains(t, l.RaiseFence(t.Context(), "", 1), "empty name")
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, l.RaiseFence(ended, "n", 1), context.Canceled)
		require.Empty(t, w.Mini.Keys())

		w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.DropReply()).Times(1)
		require.NoError(t, l.RaiseFence(t.Context(), "n", high), "sent again")
		lk := testenv.Acquire(t, l, "n")
		require.Equal(t, high+1, lk.Fence())
		testenv.Release(t, lk)
		w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.ReplyError("READONLY You can't write")).Times(1)
		require.NoError(t, l.RaiseFence(t.Context(), "n", 1), "the error may be transient")
		clock := w.Locker(t, lock.WithPrefix("p:"), lock.WithClockFencing())
		lk = testenv.Acquire(t, clock, "n")
		require.Greater(t, lk.Fence(), high+1)
		testenv.Release(t, lk)

		w.Proxy.Silence()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		err := l.RaiseFence(ctx, "n", 1)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		w.Proxy.Heal()
		noRaiser := lock.NewWithStore(struct{ lock.Store }{lock.NewStore(w.Client)})
		require.ErrorIs(t, noRaiser.RaiseFence(t.Context(), "n", 1), errors.ErrUnsupported)
	})
}

func TestRaiseFenceOnServers(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		l := lock.New(rdb, lock.WithFencing())
		name, seen := uuid.New().String(), lock.Fence(1<<53) // the servers are shared
		require.NoError(t, l.RaiseFence(t.Context(), name, seen))
		require.NoError(t, l.RaiseFence(t.Context(), name, seen-1))
		lk := testenv.Acquire(t, l, name)
		require.Equal(t, seen+1, lk.Fence())
		testenv.Release(t, lk)
	})
}

// The first attempt acquires the lock but loses its reply. By the retry there
// are local waiters, for which the first attempt reserved no fences.
func TestFenceNotLoweredByRetryWithWaiters(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		before := testenv.Acquire(t, l, "n")
		testenv.Release(t, before)
		lost := w.Proxy.On(redistest.Arg("lock:n"), redistest.DropReply()).Times(1)
		first := testenv.Wait(t, l, "n")
		<-lost.Hit(1)
		second := testenv.Wait(t, l, "n")
		a := first.Lock(t)
		require.Greater(t, a.Fence(), before.Fence())
		testenv.Release(t, a)
		b := second.Lock(t)
		require.Greater(t, b.Fence(), a.Fence())
		testenv.Release(t, b)
	})
}

// Each command of an acquire is delayed in turn, while another process acquires
// and releases the lock.
func TestFenceIsAtomicWithGrant(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		slow, quick := w.Locker(t, lock.WithFencing()), w.Direct(t, lock.WithFencing())
		testenv.Release(t, testenv.Acquire(t, slow, "warm"))
		for n := 0; ; n++ {
			name := fmt.Sprint(n)
			held := w.Proxy.On(redistest.Any(), redistest.HoldRequest()).Skip(n).Times(1)
			waiter := testenv.Wait(t, slow, name)
			if waiter.Served() {
				held.Off()
				testenv.Release(t, waiter.Lock(t))
				require.Positive(t, n)
				break
			}
			before := testenv.Acquire(t, quick, name)
			testenv.Release(t, before)
			held.Off()
			lk := waiter.Lock(t)
			require.Greater(t, lk.Fence(), before.Fence(), "command %d", n)
			testenv.Release(t, lk)
		}
	})
}
