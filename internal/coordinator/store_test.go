package coordinator_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// scriptedStore is a Store whose calls succeed at once unless a callback
// overrides them. The callbacks receive the call number, starting at 1.
type scriptedStore struct {
	onAcquire, onRenew, onRelease func(n int) error
	onWait                        func(n int)
	onUnsubscribe                 func()
	publishErr                    error // of every release

	mu                                  sync.Mutex // guards all below
	acquires, renewals, releases, waits int
}

func (s *scriptedStore) ask(count *int, answer func(int) error) error {
	s.mu.Lock()
	*count++
	n := *count
	s.mu.Unlock()
	if answer == nil {
		return nil
	}
	return answer(n)
}

func (s *scriptedStore) Acquire(context.Context, driver.AcquireRequest) (driver.AcquireReply, error) {
	return driver.AcquireReply{}, s.ask(&s.acquires, s.onAcquire)
}

func (s *scriptedStore) Renew(_ context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error)) {
	for i := range rs {
		done(i, driver.RenewReply{}, s.ask(&s.renewals, s.onRenew))
	}
}

func (s *scriptedStore) Release(context.Context, driver.ReleaseRequest) (driver.ReleaseReply, error) {
	return driver.ReleaseReply{PublishErr: s.publishErr}, s.ask(&s.releases, s.onRelease)
}

func (s *scriptedStore) Listen(context.Context, driver.Key, func(string)) (func(), error) {
	if s.onUnsubscribe != nil {
		return s.onUnsubscribe, nil
	}
	return func() {}, nil
}

func (s *scriptedStore) Wait(context.Context) error {
	return s.ask(&s.waits, func(n int) error {
		if s.onWait != nil {
			s.onWait(n)
		}
		return nil
	})
}

func (s *scriptedStore) sent(count *int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return *count
}

// stoppingContext runs a callback inside Err or Done, to simulate a process
// that is paused at that point.
type stoppingContext struct {
	context.Context
	mu     sync.Mutex // guards onErr and onDone
	onErr  func()     // runs once, on the next call
	onDone func()
}

func (c *stoppingContext) once(f *func()) {
	c.mu.Lock()
	stop := *f
	*f = nil
	c.mu.Unlock()
	if stop != nil {
		stop()
	}
}

func (c *stoppingContext) stopAt(f *func(), stop func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*f = stop
}

func (c *stoppingContext) Err() error {
	c.once(&c.onErr)
	return c.Context.Err()
}

func (c *stoppingContext) Done() <-chan struct{} {
	c.once(&c.onDone)
	return c.Context.Done()
}

func TestExtendWithCancelledContextChangesNothing(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		lk := testenv.Acquire(t, l, "n")
		next := testenv.Wait(t, l, "n")
		deadline, n := lk.Deadline(), w.Commands()
		ctx, cancel := context.WithCancelCause(t.Context())
		why := errors.New("why")
		cancel(why)
		err := lk.Extend(ctx, time.Hour)
		require.ErrorIs(t, err, context.Canceled)
		require.ErrorIs(t, err, why)
		require.NotErrorIs(t, err, lock.ErrUnknown)
		require.Equal(t, deadline, lk.Deadline())
		require.Equal(t, n, w.Commands(), "nothing is sent")
		testenv.Release(t, lk)
		got := next.Lock(t)
		require.True(t, testenv.SameLease(lk, got), "it is passed on, which an extended lease is not")
		testenv.Release(t, got)
	})

	synctest.Test(t, func(t *testing.T) { // a Store that ignores the context
		s := &scriptedStore{}
		lk := testenv.Acquire(t, lock.NewWithStore(s), "n")
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, lk.Extend(ctx, time.Hour), context.Canceled)
		require.Zero(t, s.sent(&s.renewals))
		testenv.Release(t, lk)
	})
}

func TestReleaseDistinguishesExpiryInFlightFromLoss(t *testing.T) {
	for _, c := range []struct {
		ranOut  bool
		arrives time.Duration // relative to the deadline
	}{
		{true, testenv.Drift(testenv.TTL) + 10*time.Millisecond}, // the key has expired by then
		{false, -5 * time.Millisecond},
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, lock.WithMaxHold(testenv.TTL)) // no renewal
			lk := testenv.Acquire(t, l, "n")
			time.Sleep(time.Until(lk.Deadline()) - time.Second/2)
			if !c.ranOut {
				w.Mini.Del("lock:n")
			}
			w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"),
				redistest.DelayRequest(time.Until(lk.Deadline())+c.arrives)).Times(1)
			err := lk.Release(t.Context())
			if c.ranOut {
				require.NoError(t, err, "released in time, with no other holder before the expiry")
				require.NoError(t, lk.Release(t.Context()))
				return
			}
			require.ErrorIs(t, err, lock.ErrLost)
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		})
	}
}

// The first renewal fails after two seconds. The second, sent a sixth of the
// TTL after the first, has succeeded by then.
func TestRenewIgnoresSupersededFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failed time.Time
		s := &scriptedStore{onRenew: func(n int) error {
			if n > 1 {
				return nil
			}
			time.Sleep(2 * time.Second)
			failed = time.Now()
			return errors.New("refused")
		}}
		l := lock.NewWithStore(s)
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(7 * time.Second) // the third renewal is due at 7.5 s at the earliest
		synctest.Wait()
		require.False(t, failed.IsZero())
		require.Equal(t, 2, s.sent(&s.renewals))
		testenv.Release(t, lk)
		testenv.Settle(t, l)
	})
}

func TestWaitIncludesWorkStartedMeanwhile(t *testing.T) {
	for what, meanwhile := range map[string]func(t *testing.T, l *lock.Locker, s *scriptedStore){
		"a lease": func(t *testing.T, l *lock.Locker, _ *scriptedStore) {
			lk := testenv.Acquire(t, l, "n")
			time.AfterFunc(time.Second, func() { _ = lk.Release(context.Background()) })
		},
		"a clean-up": func(t *testing.T, l *lock.Locker, s *scriptedStore) {
			start := time.Now()
			s.onAcquire = func(int) error { return lock.ErrUnknown }
			s.onRelease = func(int) error {
				if time.Since(start) < time.Second {
					return lock.ErrUnknown
				}
				return nil
			}
			_, err := l.TryAcquire(t.Context(), "n")
			require.ErrorIs(t, err, lock.ErrUnknown)
		},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &scriptedStore{}
				l := lock.NewWithStore(s)
				s.onWait = func(n int) { // runs after the wait for leases and cleanups
					if n == 1 {
						meanwhile(t, l, s)
					}
				}
				start := time.Now()
				testenv.Settle(t, l)
				require.GreaterOrEqual(t, time.Since(start), time.Second)
			})
		})
	}
}

func TestAcquireLateGrantIsNotErrHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedStore{onAcquire: func(n int) error {
			if n < 3 {
				return lock.ErrHeld
			}
			time.Sleep(time.Minute)
			return nil
		}}
		l := lock.NewWithStore(s)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := l.Acquire(ctx, "n")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, lock.ErrHeld, "it was free")
		testenv.Settle(t, l)
	})
}

// An attempt that got no reply may still arrive. It must be rolled back even if
// the lease is handed off to a waiter that has just been cancelled.
func TestHandoffToCancelledWaiterRollsBackInDoubtAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedStore{onAcquire: func(n int) error {
			if n%2 == 1 {
				return lock.ErrUnknown
			}
			return nil
		}}
		l := lock.NewWithStore(s)
		for range 300 {
			lk, waiter := testenv.Acquire(t, l, "n"), testenv.Wait(t, l, "n")
			var both sync.WaitGroup
			both.Go(waiter.Cancel)
			both.Go(func() { testenv.Release(t, lk) })
			if got := <-waiter.Result; got != nil {
				testenv.Release(t, got)
			}
			both.Wait()
			testenv.Settle(t, l)
			require.GreaterOrEqual(t, s.sent(&s.releases), s.sent(&s.acquires))
		}
	})
}

// The handoff is in time, but the process pauses before the waiter sees it.
func TestHandoffReceivedLateIsDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedStore{onRenew: func(int) error { return errors.New("refused") }}
		l := lock.NewWithStore(s)
		lk := testenv.Acquire(t, l, "n")
		ctx := &stoppingContext{Context: context.Background()}
		next := &testenv.Waiter{Result: make(chan *lock.Lock, 1)}
		go func() {
			var got *lock.Lock
			got, next.Err = l.Acquire(ctx, "n")
			next.Result <- got
		}()
		synctest.Wait()
		stopped := false
		ctx.stopAt(&ctx.onErr, func() {
			stopped = true
			time.Sleep(time.Until(lk.Deadline()) - testenv.TTL/5)
		})
		testenv.Release(t, lk)
		require.Zero(t, s.sent(&s.releases), "passed on")
		got := next.Lock(t)
		require.True(t, stopped)
		require.False(t, testenv.SameLease(lk, got))
		require.Greater(t, time.Until(got.Deadline()), testenv.TTL/2)
		testenv.Release(t, got)
		testenv.Settle(t, l)
	})
}

func TestHandoffToCancelledWaiterLogsToItsLogger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log testenv.LogBuffer
		s := &scriptedStore{publishErr: errors.New("NOPERM")}
		l := lock.NewWithStore(s, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		lk := testenv.Acquire(t, l, "n")
		parent, cancel := context.WithCancel(t.Context())
		defer cancel()
		ctx := &stoppingContext{Context: parent}
		go func() { _, _ = l.Acquire(ctx, "n") }()
		synctest.Wait()
		ctx.stopAt(&ctx.onErr, cancel)
		testenv.Release(t, lk)
		testenv.Settle(t, l)
		synctest.Wait()
		require.Contains(t, log.String(), "cannot publish releases")
	})
}

func TestWaitReturnsAfterStorePanicsOnUnsubscribe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedStore{onAcquire: func(n int) error {
			if n == 1 {
				return lock.ErrHeld
			}
			return nil
		}}
		var once sync.Once
		s.onUnsubscribe = func() { once.Do(func() { panic("store") }) }
		l := lock.NewWithStore(s)
		require.Panics(t, func() { _, _ = l.Acquire(t.Context(), "n") })
		testenv.Settle(t, l)
	})
}

// The process pauses after the grant, before Do creates the function's context.
func TestDoCancelsContextOfLeaseAlreadyLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := &stoppingContext{Context: context.Background()}
		stopped := false
		s := &scriptedStore{onRenew: func(int) error { return lock.ErrLost }}
		s.onAcquire = func(int) error {
			ctx.stopAt(&ctx.onDone, func() {
				stopped = true
				time.Sleep(testenv.TTL / 2)
			})
			return nil
		}
		l := lock.NewWithStore(s)
		ran := false
		err := l.Do(ctx, "n", func(ctx context.Context) error {
			require.True(t, stopped)
			ran = true
			require.ErrorIs(t, context.Cause(ctx), lock.ErrLost)
			return nil
		})
		require.True(t, ran)
		require.ErrorIs(t, err, lock.ErrLost)
		testenv.Settle(t, l)
	})
}
