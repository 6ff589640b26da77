package lock_test

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// watched returns a variant of l that records events, and a function that
// drains them.
func watched(l *lock.Locker) (v *lock.Locker, drain func(t *testing.T) []lock.Event) {
	var events []lock.Event
	v = l.With(lock.WithObserver(func(e lock.Event) { events = append(events, e) }))
	return v, func(t *testing.T) []lock.Event {
		t.Helper()
		time.Sleep(20 * time.Millisecond)
		synctest.Wait()
		defer func() { events = nil }()
		return events
	}
}

func kinds(events []lock.Event) (all []lock.EventKind) {
	for _, e := range events {
		all = append(all, e.Kind)
	}
	return all
}

func TestObserverSeesWaitThatEndsDuringFirstCommand(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
		l, drain := watched(w.Hooked(t, testenv.Hook(func(_ context.Context, _ redis.Cmder, send func() error) error {
			time.Sleep(2 * time.Millisecond)
			return send()
		}), lock.WithMaxWait(time.Millisecond)))
		_, err := l.Claim(t.Context(), "n", "token", time.Minute)
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Equal(t, []lock.EventKind{lock.Waiting, lock.Refused}, kinds(drain(t)))
	})
}

func TestObserverReceivesLifecycleEvents(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, drain := watched(w.Locker(t, lock.WithFencing()))
		other := w.Direct(t, lock.WithFencing())
		ctx := context.WithValue(t.Context(), t, "trace")

		lk, err := l.Acquire(ctx, "n")
		require.NoError(t, err)
		time.Sleep(testenv.TTL / 2)
		testenv.Release(t, lk)
		events := drain(t)
		require.Equal(t, []lock.EventKind{lock.Granted, lock.Renewed, lock.Released}, kinds(events))
		for _, e := range events {
			require.Equal(t, "n", e.Name)
			require.Equal(t, events[0].ID, e.ID)
			require.NoError(t, e.Err)
			if e.Kind != lock.Renewed { // renewals have no caller
				require.Equal(t, "trace", e.Context.Value(t))
			}
		}
		require.Equal(t, lock.Free, events[0].From)
		require.Equal(t, lk.Fence(), events[0].Fence)
		require.InDelta(t, 2*testenv.TTL/3, events[1].Left, float64(testenv.TTL/20))
		require.GreaterOrEqual(t, events[2].Took, testenv.TTL/2)

		theirs := testenv.Acquire(t, other, "n")
		_, err = l.TryAcquire(ctx, "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		events = drain(t)
		require.Equal(t, []lock.EventKind{lock.Refused}, kinds(events))
		require.ErrorIs(t, events[0].Err, lock.ErrHeld)

		waiters := testenv.Waiters(t, l, "n", 2)
		time.Sleep(time.Second)
		testenv.Release(t, theirs)
		first := waiters[0].Lock(t)
		time.Sleep(time.Millisecond) // a fence is reserved for the next
		testenv.Release(t, first)
		lk = waiters[1].Lock(t)
		require.NoError(t, other.Break(t.Context(), "n", "why not"))
		<-lk.Context().Done()
		synctest.Wait() // the watchdog reports the loss after it has cancelled the context
		_ = lk.Release(t.Context())
		events = slices.DeleteFunc(drain(t), func(e lock.Event) bool { return e.Kind == lock.Renewed })
		// Only the events of one acquisition are ordered: see WithObserver.
		slices.SortStableFunc(events, func(a, b lock.Event) int { return cmp.Compare(a.ID, b.ID) })
		require.Equal(t, []lock.EventKind{
			lock.Waiting, lock.Granted, lock.Released, lock.Waiting, lock.Granted, lock.Lost, lock.CleanedUp,
		}, kinds(events))
		require.Equal(t, lock.Passed, events[1].From)
		require.GreaterOrEqual(t, events[1].Took, time.Second)
		require.Equal(t, lock.Handoff, events[4].From)
		require.ErrorIs(t, events[5].Err, lock.ErrBroken)
	})
}

func TestObserverReceivesCleanupAndFallback(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, drain := watched(w.Locker(t))
		lost := w.Proxy.On(testenv.SetNX, redistest.SwallowReply())
		_, err := l.TryAcquire(testenv.CancelAfter(t, time.Second, nil), "n")
		require.ErrorIs(t, err, lock.ErrUnknown)
		lost.Off()
		time.Sleep(testenv.TTL) // it might arrive until then
		events := drain(t)
		require.Equal(t, []lock.EventKind{lock.Refused, lock.CleanedUp}, kinds(events))
		require.Equal(t, events[0].ID, events[1].ID)
		require.NoError(t, events[1].Err)

		theirs := testenv.Acquire(t, w.Direct(t), "n")
		w.Proxy.On(redistest.Cmd("SUBSCRIBE"), redistest.ReplyError("NOPERM no channels"))
		waiter := testenv.Wait(t, l, "n")
		time.Sleep(time.Second)
		testenv.Release(t, theirs)
		testenv.Release(t, waiter.Lock(t))
		events = drain(t)
		require.Equal(t, []lock.EventKind{lock.Waiting, lock.FellBack, lock.Granted, lock.Released}, kinds(events))
		require.ErrorContains(t, events[1].Err, "NOPERM")
	})
}

// free is a Store whose locks are always free.
type free struct{ lock.Store }

func (free) Acquire(context.Context, driver.AcquireRequest) (r driver.AcquireReply, err error) {
	return r, nil
}

func (free) Release(context.Context, driver.ReleaseRequest) (r driver.ReleaseReply, err error) {
	return r, nil
}

func (free) Wait(context.Context) error { return nil }

func TestObserverDoesNotBlockLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		wait := make(chan struct{})
		l := lock.NewWithStore(free{}, lock.WithObserver(func(lock.Event) {
			switch calls.Add(1) {
			case 1:
				panic("observer")
			case 2:
				runtime.Goexit()
			case 3:
				<-wait
			}
		}))
		for range 6000 {
			require.NoError(t, l.Do(t.Context(), "n", func(context.Context) error { return nil }))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, l.Wait(ctx), context.DeadlineExceeded, "it waits for the observer")
		close(wait)
		require.NoError(t, l.Wait(t.Context()))
		require.GreaterOrEqual(t, calls.Load(), int32(10_000), "the buffered events are delivered")
		require.Less(t, calls.Load(), int32(11_000))
	})
}
