package coordinator_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

func TestQueueGrantSurvivesStall(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t, lock.WithTTL(30*time.Second)), "n")
		testenv.Release(t, lk)
		lk = waiter.Lock(t)
		w.Proxy.Silence()
		time.Sleep(2 * time.Second)
		w.Proxy.Heal()
		require.True(t, lk.Valid())
		testenv.Release(t, lk)
	})
}

func TestFencedWaiterKeepsPosition(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *testenv.World, lock.Locks){
		"release": func(t *testing.T, _ *testenv.World, all lock.Locks) { testenv.Release(t, all[1]) },
		"release of several": func(t *testing.T, _ *testenv.World, all lock.Locks) {
			require.NoError(t, all.Release(t.Context()))
		},
		"expiry found by an unfenced waiter": func(_ *testing.T, w *testenv.World, _ lock.Locks) {
			w.Proxy.Latency(200 * time.Millisecond) // delays the fenced waiter's own check
			w.Mini.Del("lock:n")
		},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				require.NoError(t, w.Direct(t).RaiseFence(t.Context(), "n", 7))
				all := testenv.Must(w.Direct(t).AcquireAll(t.Context(), []string{"m", "n"}))
				defer all.Release(context.Background())
				fenced := testenv.Wait(t, w.Locker(t, lock.WithFencing()), "n")
				unfenced := testenv.Wait(t, w.Direct(t), "n")
				end(t, w, all)
				lk := fenced.Lock(t)
				require.EqualValues(t, 8, lk.Fence())
				testenv.Release(t, lk)
				lk = unfenced.Lock(t)
				require.Zero(t, lk.Fence())
				testenv.Release(t, lk)
			})
		})
	}
}

func TestAcquireAllWaitsLongerThanMaxHold(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		rival := testenv.Acquire(t, w.Direct(t), "b")
		time.AfterFunc(1500*time.Millisecond, func() { _ = rival.Release(t.Context()) })
		l := w.Locker(t, lock.WithTTL(time.Second), lock.WithMaxHold(time.Second), lock.WithFencing())
		all := testenv.Must(l.AcquireAll(t.Context(), []string{"a", "b"}))
		require.EqualValues(t, 1, all[0].Fence(), "a was acquired once")
		<-all.Context().Done()
		require.InDelta(t, 2500*time.Millisecond, w.Elapsed(), float64(20*time.Millisecond))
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
		require.Equal(t, 3*time.Second, w.Elapsed())
	})
}

func TestHandoffAfterKeyDeleted(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for handoffs, want := range map[int][2]error{16: {nil, lock.ErrLost}, 0: {lock.ErrLost, nil}} {
			l := w.Locker(t, lock.WithMaxHandoffs(handoffs))
			lk := testenv.Acquire(t, l, "n")
			waiter := testenv.Wait(t, l, "n")
			w.Mini.Del("lock:n")
			require.ErrorIs(t, lk.Release(t.Context()), want[0])
			require.ErrorIs(t, waiter.Lock(t).Release(t.Context()), want[1])
			synctest.Wait()
		}
	})
}
