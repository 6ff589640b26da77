package semaphore_test

import (
	"context"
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

func TestAPlaceThatIsHandedOverAfterResizeStaysWhatItWas(t *testing.T) {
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

func TestResizeShortensNobodysTime(t *testing.T) {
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

func TestALateResizeChangesNothing(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 2)
		lk := testenv.Must(l.Acquire(t.Context(), "x"))
		w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.DelayRequest(3*time.Second)).Times(1)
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

func TestAfterADayAllHaveToSayTheSameAgain(t *testing.T) {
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

func TestOnceIsForOnePlace(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		err := process(t, w, 2).Once(t.Context(), "x", time.Hour, func(context.Context) error { return nil })
		require.ErrorContains(t, err, "semaphore")
	})
}

func TestNoTicketIsGoodForWhatIsNoPlace(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 2)
		held := fill(t, l, 2)
		_, err := l.Resume(t.Context(), "places:x")
		require.ErrorIs(t, err, lock.ErrLost)
		for _, lk := range held {
			testenv.Release(t, lk)
		}
	})
}

// The holder's renewal finds nothing of its own, and that is a loss whatever others say.
func TestALossIsToldAlsoWhereOthersSayAnotherNumber(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := process(t, w, 1)
		lk := testenv.Must(l.Acquire(t.Context(), "x"))
		require.NoError(t, l.BreakNow(t.Context(), "x"))
		began := time.Now()
		other := testenv.Must(process(t, w, 2).TryAcquire(t.Context(), "x"))
		<-lk.Context().Done()
		require.Less(t, time.Since(began), 4*time.Second)
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		testenv.Release(t, other)
	})
}

func TestASecondBreakIsForAnotherHolder(t *testing.T) {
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

func TestManyWhoWaitFillWhatACrashHasFreed(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		n := testenv.Scale(50, 10)
		dies := semaphore.New(w.Client, n, lock.WithFencing())
		fill(t, dies, n)
		w.Proxy.Silence()
		began := time.Now()
		var line []*testenv.Waiter
		for range n {
			line = append(line, testenv.Wait(t, process(t, w, n), "x"))
		}
		for _, waiter := range line {
			lk := waiter.Lock(t)
			defer testenv.Release(t, lk)
		}
		require.Less(t, time.Since(began), 13*time.Second, "a TTL, and a second or two until they ask")
		w.Proxy.Heal()
		testenv.Settle(t, dies)
	})
}

func TestALockAndASemaphoreAtOneKeyExcludeEachOther(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		key := lock.WithKey(func(string) string { return "k" })
		plain, places := w.Direct(t, key), process(t, w, 2, key)
		first := testenv.Must(plain.Acquire(t.Context(), "x"))
		waiter := testenv.Wait(t, w.Direct(t, key), "x")
		time.Sleep(100 * time.Millisecond)
		w.Mini.Del("k") // the holder's time is over
		one, err := places.TryAcquire(t.Context(), "x")
		require.NoError(t, err)
		two, err := places.TryAcquire(t.Context(), "x")
		require.NoError(t, err)
		testenv.Release(t, one)
		time.Sleep(time.Millisecond)
		require.False(t, waiter.Served())
		testenv.Release(t, two)
		testenv.Release(t, waiter.Lock(t))
		require.ErrorIs(t, first.Release(t.Context()), lock.ErrLost)
	})
}
