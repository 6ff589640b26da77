package lease_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestExtendChecksLockStateThenTTL(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		for _, invalid := range []time.Duration{-1, 0, time.Millisecond, 1<<63 - 1} {
			require.ErrorContains(t, lk.Extend(t.Context(), invalid), "a TTL of "+invalid.String()+" is not between")
			require.PanicsWithValue(t,
				"lock: WithTTL: a TTL of "+invalid.String()+" is not between 10ms and 87600h0m0s",
				func() { w.Locker(t, lock.WithTTL(invalid)) })
		}
		require.NoError(t, lk.Extend(t.Context(), time.Minute+time.Microsecond))
		require.False(t, lk.Deadline().Before(time.Now().Add(time.Minute+time.Microsecond)))
		testenv.Release(t, lk)
		require.ErrorIs(t, lk.Extend(t.Context(), -1), lock.ErrReleased)
	})
}

func TestExtendTimeoutIsNotContextError(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for range 20 {
			lk := testenv.Acquire(t, w.Locker(t), "n")
			silent := w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.SwallowReply())
			err := lk.Extend(context.Background(), 2*time.Minute)
			silent.Off()
			require.ErrorIs(t, err, lock.ErrUnknown)
			require.NotErrorIs(t, err, context.DeadlineExceeded)
			testenv.Release(t, lk)
		}
	})
}

// Acquiring any name under a lock's context detects that the lock has expired.
func TestTryDoFailsUnderExpiredLock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		lk := testenv.Acquire(t, l, "outer")
		testenv.Suspend(lk, 2*testenv.TTL)
		require.Error(t, l.TryDo(lk.Context(), "inner", func(context.Context) error {
			t.Error("it has begun")
			return nil
		}))
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	})
}

func TestDoReportsSuspensionAfterEarlyRelease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var silent *redistest.Rule
		silence := func() { silent = w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.SwallowReply()) }
		for name, finish := range map[string]func(context.CancelFunc){
			"the next delete reports it": func(context.CancelFunc) {},
			"Do's context ends while the next is under way": func(cancel context.CancelFunc) {
				silent.Off()
				silence()
				<-silent.Hit(1)
				time.AfterFunc(50*time.Millisecond, cancel)
			},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			err := w.Locker(t).Do(ctx, name, func(ctx context.Context) error {
				lk, _ := lock.FromContext(ctx)
				silence()
				require.ErrorIs(t, lk.Release(ctx), lock.ErrUnknown)
				finish(cancel)
				testenv.Suspend(lk, 2*testenv.TTL)
				return nil
			})
			cancel()
			silent.Off()
			require.ErrorIs(t, err, lock.ErrLost, name)
		}
	})
}

// asking is a custom context that calls ask from Done, from Value and when an
// AfterFunc is stopped.
type asking struct {
	context.Context
	ask func()
}

func (a *asking) AfterFunc(f func()) func() bool {
	stop := context.AfterFunc(a.Context, f)
	return func() bool { a.ask(); return stop() }
}

func (a *asking) Done() <-chan struct{} { a.ask(); return a.Context.Done() }

// Value returns nil so that package context cannot find the embedded context.
func (a *asking) Value(any) any { a.ask(); return nil }

func TestDoCallsParentContextWithoutMutexHeld(t *testing.T) {
	server := redistest.Shared(t, redistest.Redis7)
	rdb := server.Client(t)
	// Real time, because virtual time stops while a goroutine waits for a
	// mutex.
	l := lock.New(rdb, lock.WithTTL(time.Second))
	parent, cancel := context.WithCancel(t.Context())
	defer cancel()
	var held atomic.Pointer[lock.Lock]
	ctx := &asking{parent, func() {
		lk, returned := held.Load(), make(chan struct{})
		if lk == nil {
			return
		}
		go func() { lk.Valid(); close(returned) }()
		select {
		case <-returned:
		case <-time.After(5 * time.Second):
			t.Error("the lock's mutex is held")
		}
	}}
	section := func(lost bool) error {
		defer held.Store(nil)
		return l.Do(ctx, t.Name(), func(ctx context.Context) error {
			lk, _ := lock.FromContext(ctx)
			held.Store(lk)
			if lost {
				rdb.Del(context.Background(), "lock:"+t.Name())
				<-ctx.Done()
			}
			return nil
		})
	}
	require.NoError(t, section(false))
	require.ErrorIs(t, section(true), lock.ErrLost)
}

func TestExtendNotShortenedByDelayedAcquire(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		testenv.Release(t, testenv.Acquire(t, l, "n"))
		late := w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.HoldRequest()).Times(1)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		lk, err := l.Acquire(ctx, "n") // the retry succeeds
		require.NoError(t, err)
		require.Equal(t, 1, late.Hits())
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		late.Release()
		synctest.Wait()
		require.Equal(t, lease.WithDrift(time.Hour), w.Mini.TTL("lock:n"))
		testenv.Release(t, lk)
	})
}

func TestExtendNotShortenedByDelayedReservation(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		lk := testenv.Acquire(t, l, "n")
		late := w.Proxy.On(testenv.Runs("prolong"),
			redistest.HoldRequest()).Times(1)
		next := testenv.Wait(t, l, "n") // fences are reserved for it
		<-late.Hit(1)
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		late.Release()
		synctest.Wait()
		require.Equal(t, lease.WithDrift(time.Hour), w.Mini.TTL("lock:n"))
		next.Cancel()
		<-next.Result
		testenv.Release(t, lk)
	})
}

func TestRenewAcceptsSlowReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.DelayReply(1200*time.Millisecond))
		time.Sleep(time.Minute)
		require.True(t, lk.Valid())
		_ = lk.Release(t.Context())
	})
}

func TestSuspensionExpiresLease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		for what, during := range map[string]func(){
			"the key is gone":       func() { w.Mini.FastForward(testenv.TTL) },
			"the server is silent":  w.Proxy.Silence,
			"it can not be reached": func() { w.Proxy.RefuseAll(); w.Proxy.Cut() },
		} {
			err := l.Do(t.Context(), what, func(ctx context.Context) error {
				lk, _ := lock.FromContext(ctx)
				testenv.Suspend(lk, testenv.TTL)
				during()
				return nil
			})
			require.ErrorIs(t, err, lock.ErrLost, "the section may not have been exclusive to its end: %s", what)
			w.Proxy.Heal()
		}
		require.ErrorIs(t, l.Do(t.Context(), "n", func(ctx context.Context) error {
			lk, _ := lock.FromContext(ctx)
			testenv.Suspend(lk, testenv.TTL)
			return nil
		}), lock.ErrLost, "consistent with Valid, whatever the server replies")

		lk := testenv.Acquire(t, l, "extended")
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		time.Sleep(time.Minute)
		testenv.Suspend(lk, time.Hour)
		require.False(t, lk.Valid())
		time.Sleep(testenv.TTL) // for renewals
		require.False(t, lk.Valid(), "no renewal revives it")
		_ = lk.Release(t.Context())
	})
}

// Another process took the lock during an hour's suspension. The reply to the
// first delete is lost, and the retry does not find the token.
func TestReleaseReportsSuspensionAfterLostReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		lk := testenv.Acquire(t, l, "n")
		testenv.Suspend(lk, time.Hour)
		w.Mini.Set("lock:n", "another") // the lease ran out while the machine slept
		w.Proxy.On(redistest.Cmd("evalsha", "eval"), redistest.DropReply()).Times(1)
		err := lk.Release(t.Context())
		require.ErrorIs(t, err, lock.ErrLost)
	})
}

func TestDoReportsSuspensionAfterLostReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		err := l.Do(t.Context(), "n", func(ctx context.Context) error {
			lk, _ := lock.FromContext(ctx)
			testenv.Suspend(lk, time.Hour)
			w.Mini.Set("lock:n", "another")
			w.Proxy.On(redistest.Cmd("evalsha", "eval"), redistest.DropReply()).Times(1)
			return nil
		})
		require.ErrorIs(t, err, lock.ErrLost)
	})
}

// The reply to the delete arrives after the deadline on the monotonic clock.
func TestReleaseReportsSuspensionAfterLateReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithMaxHold(testenv.TTL)) // no renewal
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(time.Until(lk.Deadline()) - 10*time.Millisecond)
		testenv.Suspend(lk, time.Hour)
		w.Mini.Set("lock:n", "another")
		w.Proxy.On(redistest.Cmd("evalsha", "eval"), redistest.DelayReply(100*time.Millisecond)).Times(1)
		err := lk.Release(t.Context())
		require.ErrorIs(t, err, lock.ErrLost)
	})
}

// The suspension clock is read infrequently, so Release may start on a lease
// that expired during a suspension and detect that only afterwards.
func TestReleaseReportsSuspensionDetectedInFlight(t *testing.T) {
	for what, during := range map[string]func(w *testenv.World){
		"another has the key": func(w *testenv.World) { w.Mini.Set("lock:n", "another") },
		"no answer":           func(w *testenv.World) { w.Proxy.Silence() },
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			lk := testenv.Acquire(t, w.Locker(t), "n")
			held := w.Proxy.On(redistest.Cmd("evalsha", "eval"), redistest.HoldRequest()).Times(1)
			result := make(chan error)
			go func() { result <- lk.Release(t.Context()) }()
			held.Wait(t, 1)
			testenv.Suspend(lk, time.Hour)
			during(w)
			held.Release()
			require.ErrorIs(t, <-result, lock.ErrLost, what)
		})
	}
}

func TestSuspensionErrorDoesNotExtendLease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "job")
		w.Proxy.Silence()
		testenv.Suspend(lk, -time.Millisecond) // a later lower bound may be the lower one
		time.Sleep(time.Until(lk.Deadline()))
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	})
}
