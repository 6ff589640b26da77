package semaphore_test

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

func resize(t *testing.T, w *testenv.World, n int) {
	t.Helper()
	require.NoError(t, semaphore.Resize(t.Context(), redistest.MiniClient(t, w.Mini), "semaphore:lock:x", n))
}

func TestHandoverKeepsPermitAfterResize(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 4)
		held := fill(t, l, 4)
		resize(t, w, 2)
		lk := testenv.Must(process(t, w, 4).Resume(t.Context(), testenv.Must(held[3].Handover(t.Context()))))
		require.Equal(t, 3, semaphore.Place(lk))
		for _, lk := range append(held[:3], lk) {
			testenv.Release(t, lk)
		}
	})
}

func TestResizeDoesNotShortenLeases(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 1)
		lk := testenv.Must(l.With(lock.WithTTL(100*time.Hour)).Acquire(t.Context(), "x"))
		resize(t, w, 1)
		time.Sleep(24*time.Hour + time.Second)
		require.NoError(t, lk.Context().Err())
		requireFull(t, l)
		testenv.Release(t, lk)
	})
}

func TestResizeIgnoresDelayedRequest(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 2)
		lk := testenv.Must(l.Acquire(t.Context(), "x"))
		w.Proxy.On(testenv.Runs("resize"), redistest.DelayRequest(3*time.Second)).Times(1)
		require.ErrorIs(t, semaphore.Resize(t.Context(), w.Client, l.Key("x"), 1), lock.ErrUnknown)
		resize(t, w, 5)
		time.Sleep(3 * time.Second)
		for range 4 {
			more, err := l.TryAcquire(t.Context(), "x")
			require.NoError(t, err)
			defer testenv.Release(t, more)
		}
		requireFull(t, l)
		testenv.Release(t, lk)
	})
}

func TestResizeExpiresAfterOneDay(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		resize(t, w, 3)
		lk := testenv.Must(process(t, w, 2, lock.WithTTL(time.Hour)).Acquire(t.Context(), "x"))
		testenv.Release(t, testenv.Must(process(t, w, 10).TryAcquire(t.Context(), "x")))
		time.Sleep(25 * time.Hour)
		_, err := process(t, w, 10).TryAcquire(t.Context(), "x")
		require.ErrorIs(t, err, semaphore.ErrPlaces)
		testenv.Release(t, lk)
	})
}

func TestAcquireRequiresSameSizeUnlessResized(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		two, three := process(t, w, 2), process(t, w, 3)
		key := two.Key("x")
		held := fill(t, two, 2)
		_, err := three.Acquire(t.Context(), "x")
		require.ErrorIs(t, err, semaphore.ErrPlaces)
		require.NotErrorIs(t, err, lock.ErrUnknown)
		require.ErrorContains(t, err, "2")

		rdb := redistest.MiniClient(t, w.Mini)
		require.NoError(t, semaphore.Resize(t.Context(), rdb, key, 3))
		more := testenv.Must(three.TryAcquire(t.Context(), "x"))
		require.Equal(t, 2, semaphore.Place(more))
		requireFull(t, two)

		require.NoError(t, semaphore.Resize(t.Context(), rdb, key, 1))
		waiter := testenv.Wait(t, three, "x")
		for _, lk := range append(held, more) {
			time.Sleep(time.Minute)
			require.False(t, waiter.Served())
			require.NoError(t, lk.Context().Err())
			testenv.Release(t, lk)
		}
		last := waiter.Lock(t)
		require.Zero(t, semaphore.Place(last))
		requireFull(t, two)
		testenv.Release(t, last)

		require.NoError(t, semaphore.Resize(t.Context(), rdb, key, 4))
		for _, lk := range fill(t, two, 4) {
			testenv.Release(t, lk)
		}
		time.Sleep(25 * time.Hour)
		for _, lk := range fill(t, two, 2) {
			testenv.Release(t, lk)
		}
		require.Error(t, semaphore.Resize(t.Context(), rdb, key, 0))
	})
}

func TestResizeRejectsEmptyKey(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.EqualError(t, semaphore.Resize(t.Context(), w.Client, "", 2), "semaphore: resize: empty key")
		require.Empty(t, w.Mini.Keys())
	})
}

func TestResizeAcceptsKeyThatIsAlsoAName(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		defer testenv.Release(t, testenv.Acquire(t, process(t, w, 1), "x"))
		custom := process(t, w, 1, lock.WithKey(func(name string) string { return name }))
		require.NoError(t, semaphore.Resize(t.Context(), w.Client, custom.Key("x"), 2))
		defer testenv.Release(t, testenv.Acquire(t, custom, "x"))
		defer testenv.Release(t, testenv.Acquire(t, custom, "x"))
	})
}

func TestResizeWarnsOfPossibleName(t *testing.T) {
	var logs testenv.LogBuffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&logs, nil)))
	rdb := redistest.MiniClient(t, redistest.Mini(t))
	require.NoError(t, semaphore.Resize(t.Context(), rdb, "app:semaphore:lock:x", 8))
	custom := semaphore.New(rdb, 1, lock.WithKey(func(name string) string { return name }))
	defer testenv.Release(t, testenv.Acquire(t, custom, "busy"))
	require.NoError(t, semaphore.Resize(t.Context(), rdb, "busy", 8))
	require.NotContains(t, logs.String(), "Locker.Key")
	require.NoError(t, semaphore.Resize(t.Context(), rdb, "x", 8))
	require.Contains(t, logs.String(), "Locker.Key")
}
