package coordinator_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// succeedInOutage returns a job that succeeds just after an outage of that length has begun.
func succeedInOutage(w *testenv.World, length time.Duration) func(context.Context) error {
	return func(context.Context) error {
		w.Proxy.RefuseAll()
		w.Proxy.Cut()
		time.AfterFunc(length, w.Proxy.Heal)
		return nil
	}
}

// The job has ended, so its mark may use the time to stop too.
func TestOnceMarksThroughRestart(t *testing.T) {
	for _, outage := range []time.Duration{4 * time.Second, testenv.TTL - 700*ms} {
		t.Run(fmt.Sprint(outage), func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
				var ends []error
				l := newLocker(w.Client, lock.WithObserver(func(e lock.Event) {
					if e.Kind == lock.Released || e.Kind == lock.Lost {
						ends = append(ends, e.Err)
					}
				}))
				require.NoError(t, l.Once(t.Context(), "n", time.Hour, succeedInOutage(w, outage)))
				require.Less(t, w.Elapsed(), outage+time.Second)
				next := newLocker(redistest.MiniClient(t, w.Mini))
				require.ErrorIs(t, next.TryOnce(t.Context(), "n", time.Hour, workFor(0)), lock.ErrDone)
				testenv.Settle(t, l)
				require.Equal(t, []error{nil}, ends)
			})
		})
	}
}

func TestOnceMarksThroughRestartOfRealServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	l, down, result := lock.New(rdb), make(chan struct{}), make(chan error, 1)
	go func() {
		result <- l.Once(t.Context(), "n", time.Hour, func(ctx context.Context) error {
			assert.NoError(t, rdb.Save(ctx).Err())
			server.Kill()
			close(down)
			return nil
		})
	}()
	<-down
	select {
	case err := <-result:
		t.Fatal("Once returned while Redis was down:", err)
	case <-time.After(3 * time.Second): // the length of the outage
	}
	server.Restart(t)
	require.NoError(t, <-result)
	require.ErrorIs(t, lock.New(server.Client(t)).TryOnce(t.Context(), "n", time.Hour, workFor(0)), lock.ErrDone)
}

func TestOnceStopsMarkingWhenLeaseEnds(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		require.ErrorIs(t, l.Once(t.Context(), "n", time.Hour, succeedInOutage(w, 2*testenv.TTL)), lock.ErrNotMarked)
		require.InDelta(t, testenv.TTL+time.Second/2, w.Elapsed(), float64(time.Second))
		time.Sleep(3 * testenv.TTL)
		require.Empty(t, w.Mini.Keys())
	})
}

func TestOnceLeavesMarkToBackgroundWhenContextEnds(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, ctx := w.Locker(t), testenv.CancelAfter(t, 2*time.Second, nil)
		require.ErrorIs(t, l.Once(ctx, "n", time.Hour, succeedInOutage(w, 4*time.Second)), lock.ErrNotMarked)
		require.Less(t, w.Elapsed(), 3*time.Second)
		testenv.Settle(t, l)
		require.ErrorIs(t, l.TryOnce(t.Context(), "n", time.Hour, workFor(0)), lock.ErrDone)
	})
}

// The context ends while the mark is on its way, and the program exits when Once returns.
func TestOnceMarksJobThatSucceedsAsContextEnds(t *testing.T) {
	for name, limit := range map[string]func(*testing.T, time.Duration) context.Context{
		"deadline": timeout,
		"cancel":   func(t *testing.T, d time.Duration) context.Context { return testenv.CancelAfter(t, d, nil) },
	} {
		for delay, want := range map[time.Duration]error{950 * ms: nil, 1050 * ms: lock.ErrNotMarked} {
			t.Run(fmt.Sprint(name, "/", delay), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					l := w.Locker(t)
					require.NoError(t, l.Once(t.Context(), "warm", time.Hour, workFor(0))) // loads the script
					w.Proxy.On(testenv.Runs("hold"), redistest.DelayRequest(delay)).Times(1)
					ctx := limit(t, 100*ms)
					err := l.Once(ctx, "n", time.Hour, workFor(50*ms))
					require.ErrorIs(t, err, want)
					if want != nil {
						require.ErrorIs(t, err, ctx.Err())
					}
				})
			})
		}
	}
}

func TestOnceMarksNoNameWhoseKeyIsGone(t *testing.T) {
	for name, lose := range map[string]func(*testing.T, *testenv.World){
		"lost":       func(_ *testing.T, w *testenv.World) { w.Mini.FlushAll() },
		"broken":     func(t *testing.T, w *testenv.World) { assert.NoError(t, w.Direct(t).Break(t.Context(), "n", "")) },
		"broken now": func(t *testing.T, w *testenv.World) { assert.NoError(t, w.Direct(t).BreakNow(t.Context(), "n")) },
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				time.AfterFunc(2*time.Second, func() { lose(t, w) })
				err := w.Locker(t).Once(t.Context(), "n", time.Hour, succeedInOutage(w, 4*time.Second))
				require.ErrorIs(t, err, lock.ErrNotMarked)
				require.Less(t, w.Elapsed(), 5*time.Second)
				require.Empty(t, w.Mini.Keys())
			})
		})
	}
}

// Only a done mark is worth the wait.
func TestFailedOnceReturnsSoonInOutage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		err := w.Locker(t).Once(t.Context(), "n", time.Hour, func(ctx context.Context) error {
			_ = succeedInOutage(w, 5*time.Second)(ctx)
			return assert.AnError
		})
		require.ErrorIs(t, err, assert.AnError)
		require.LessOrEqual(t, w.Elapsed(), 2*time.Second)
	})
}
