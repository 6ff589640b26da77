package coordinator_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/contexttest"
	"github.com/lock/lock/internal/testenv"
)

// A slowTry is a Store whose second acquire runs at once, but returns through reply.
type slowTry struct {
	lock.Store
	*testenv.World
	locker *lock.Locker
	log    testenv.LogBuffer
	reply  func(ctx context.Context) error // its error replaces the result
	tries  atomic.Int64
}

func (s *slowTry) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	if s.tries.Add(1) != 2 {
		return s.Store.Acquire(ctx, r)
	}
	reply, err := s.Store.Acquire(ctx, r)
	if failure := s.reply(ctx); failure != nil {
		return driver.AcquireReply{}, failure
	}
	return reply, err
}

func replyAfter(d time.Duration, result func() error) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-time.After(d):
			return result()
		case <-ctx.Done():
			return errors.Join(driver.ErrUnknown, ctx.Err())
		}
	}
}

func unchanged() error { return nil }

// withSlowTry runs f, and then checks that no key outlasts the Locker's work.
func withSlowTry(t *testing.T, f func(t *testing.T, s *slowTry)) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := &slowTry{Store: lock.NewStore(w.Client), World: w, reply: replyAfter(600*ms, unchanged)}
		logger := slog.New(slog.NewTextHandler(&s.log, nil))
		s.locker = lock.NewWithStore(s, lock.WithMaxHandoffs(0), lock.WithLogger(logger))
		f(t, s)
		testenv.Settle(t, s.locker)
		require.Empty(t, w.Mini.Keys())
	})
}

type tenantKey struct{}

// inOrder makes head send the slow try while next waits behind it, and waits for both.
func (s *slowTry) inOrder(t *testing.T, head, next func()) {
	lk := testenv.Acquire(t, s.locker, "n")
	done := make(chan struct{})
	go func() {
		synctest.Wait()
		go func() {
			defer close(done)
			next()
		}()
		synctest.Wait()
		assert.NoError(t, lk.Release(t.Context()))
	}()
	defer func() { <-done }()
	head()
}

// run is inOrder for a head that calls Do with the given limit. It returns that call's error.
func (s *slowTry) run(t *testing.T, limit time.Duration, next func()) (err error) {
	s.inOrder(t, func() {
		contexttest.Call(context.WithValue(timeout(t, limit), tenantKey{}, "tenant"), t, func(ctx context.Context) {
			err = s.locker.Do(ctx, "n", workFor(0))
		})
		assert.LessOrEqual(t, s.Elapsed(), limit)
	}, next)
	return err
}

// succeeds returns a call that must get the lock at the given time.
func (s *slowTry) succeeds(t *testing.T, at time.Duration, opts ...lock.Option) func() {
	return func() {
		assert.NoError(t, s.locker.With(opts...).Do(t.Context(), "n", workFor(0)))
		assert.InDelta(t, at, s.Elapsed(), float64(10*ms))
	}
}

func TestNextHeadGetsReplyUnderLeaseFromSend(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		var lk *lock.Lock
		err := s.run(t, 499*ms, func() { lk = testenv.Must(s.locker.Acquire(t.Context(), "n")) })
		defer testenv.Release(t, lk)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, lock.ErrUnknown, "nothing shows that the command was sent")
		require.EqualValues(t, 2, s.tries.Load())
		require.Equal(t, testenv.Validity(testenv.TTL), lk.Deadline().Sub(s.Start))
	})
}

func TestTryWithAmpleTimeEndsWithItsCaller(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		require.ErrorIs(t, s.run(t, 500*ms, s.succeeds(t, 500*ms)), lock.ErrUnknown)
	})
}

func TestLateHeadLeavesReplyToNext(t *testing.T) {
	for delay, wantFirst := range map[time.Duration]bool{89 * ms: true, 91 * ms: false} {
		withSlowTry(t, func(t *testing.T, s *slowTry) {
			s.reply = replyAfter(delay, unchanged)
			err := s.run(t, 100*ms, func() { assert.NoError(t, s.locker.Do(t.Context(), "n", workFor(time.Second))) })
			require.Equal(t, wantFirst, err == nil, "%v", err)
		})
	}
}

func TestInheritedReplyTooLateForTTLIsConfirmed(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		s.locker = s.locker.With(lock.WithTTL(500 * ms))
		time.AfterFunc(550*ms, func() { testenv.Must(s.Direct(t).TryClaim(t.Context(), "n", "", time.Second)) })
		require.Error(t, s.run(t, 100*ms, s.succeeds(t, 1550*ms)))
	})
}

func TestReplyDoesNotServeOtherTerms(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		var lk *lock.Lock
		long := s.locker.With(lock.WithTTL(time.Hour))
		require.Error(t, s.run(t, 100*ms, func() { lk = testenv.Must(long.Acquire(t.Context(), "n")) }))
		defer testenv.Release(t, lk)
		require.Equal(t, time.Hour, s.Mini.TTL("lock:n"))
		require.Less(t, s.Elapsed(), 200*ms, "the first key was not rolled back at once")
	})
}

func TestReplyToLockDoesNotServeClaim(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		var claim lock.Claim
		require.Error(t, s.run(t, 100*ms, func() {
			claim = testenv.Must(s.locker.Claim(t.Context(), "n", "", testenv.TTL))
		}))
		require.Equal(t, testenv.TTL-testenv.Drift(testenv.TTL), time.Until(claim.Deadline))
		require.NoError(t, s.locker.ReleaseClaim(t.Context(), "n", claim.Token))
	})
}

// The mark has expired when the reply arrives.
func TestInheritedDoneMarkCountsOnlyForEarlierCalls(t *testing.T) {
	for _, early := range []bool{true, false} {
		withSlowTry(t, func(t *testing.T, s *slowTry) {
			s.reply = replyAfter(600*ms, func() error {
				s.Mini.Del("lock:n")
				return driver.ErrDone
			})
			require.Error(t, s.run(t, 100*ms, func() {
				if !early {
					assert.Error(t, s.locker.Do(timeout(t, 50*ms), "n", workFor(0)))
				}
				err := s.locker.Once(t.Context(), "n", time.Second, workFor(0))
				assert.Equal(t, early, errors.Is(err, lock.ErrDone), "%v", err)
			}))
			s.Mini.Del("lock:n") // any new mark
		})
	}
}

func TestSendersFailureDoesNotReachNextHead(t *testing.T) {
	for name, fail := range map[string]func() error{
		"panic":     func() error { panic("boom") },
		"Goexit":    func() error { runtime.Goexit(); return nil },
		"permanent": func() error { return driver.Permanent(errors.New("no permission")) },
	} {
		t.Run(name, func(t *testing.T) {
			withSlowTry(t, func(t *testing.T, s *slowTry) {
				s.reply = replyAfter(600*ms, fail)
				require.Error(t, s.run(t, 100*ms, s.succeeds(t, 600*ms)))
				if synctest.Wait(); name == "panic" {
					require.Contains(t, s.log.String(), "boom")
				}
			})
		})
	}
}

func TestPanicReachesSenderThatStillWaits(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		s.reply = replyAfter(50*ms, func() error { panic("boom") })
		require.PanicsWithValue(t, "boom", func() { _ = s.run(t, 100*ms, s.succeeds(t, 50*ms)) })
	})
}

func TestTryKeepsValuesOfDepartedCaller(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		s.reply = func(ctx context.Context) error {
			for range 2 {
				assert.Equal(t, "tenant", ctx.Value(tenantKey{}))
				assert.NoError(t, context.Cause(ctx))
				time.Sleep(300 * ms)
			}
			return nil
		}
		require.Error(t, s.run(t, 100*ms, s.succeeds(t, 600*ms)))
	})
}

func TestWaitCoversTryThatEveryCallerHasLeft(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		s.reply = func(context.Context) error { // like a read, which cancellation does not interrupt
			time.Sleep(600 * ms)
			return nil
		}
		require.Error(t, s.run(t, 100*ms, func() { assert.Error(t, s.locker.Do(timeout(t, 200*ms), "n", workFor(0))) }))
		require.Equal(t, 200*ms, s.Elapsed())
		testenv.Settle(t, s.locker)
		require.Equal(t, 600*ms, s.Elapsed())
	})
}

func TestInheritedTryEndsAfterTwoSeconds(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		s.reply = replyAfter(1999*ms, unchanged)
		require.Error(t, s.run(t, 100*ms, s.succeeds(t, 1999*ms)))
		require.EqualValues(t, 2, s.tries.Load())
	})
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		s.reply = replyAfter(time.Hour, unchanged)
		require.Error(t, s.run(t, 100*ms, func() {
			err := s.locker.With(lock.WithMaxWait(2001*ms)).Do(t.Context(), "n", workFor(0))
			assert.ErrorIs(t, err, lock.ErrUnknown)
			assert.ErrorIs(t, err, os.ErrDeadlineExceeded)
			assert.NotErrorIs(t, err, context.DeadlineExceeded)
		}))
	})
}

// pausingContext lets other goroutines get ahead whenever its caller checks it.
type pausingContext struct {
	context.Context
	from time.Time
}

func (c pausingContext) Err() error {
	if time.Now().After(c.from) {
		time.Sleep(ms)
	}
	return c.Context.Err()
}

// The head steps down after its WithMaxWait, and then finds the local queue empty.
func TestFormerHeadDoesNotReuseToken(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		s.reply = replyAfter(370*ms, unchanged)
		var claim lock.Claim
		s.inOrder(t, func() {
			ctx := pausingContext{timeout(t, 400*ms), s.Start.Add(300 * ms)}
			_, err := s.locker.With(lock.WithMaxWait(100*ms)).Claim(ctx, "n", "", time.Second)
			assert.ErrorIs(t, err, lock.ErrHeld)
		}, func() { claim = testenv.Must(s.locker.Claim(t.Context(), "n", "", time.Second)) })
		synctest.Wait()
		require.NoError(t, s.locker.ReleaseClaim(t.Context(), "n", claim.Token))
	})
}

// staggeredContext cancels its first child a moment after the others.
type staggeredContext struct {
	context.Context
	children atomic.Int64
}

func (*staggeredContext) Value(any) any { return nil } // so that package context calls AfterFunc

func (c *staggeredContext) AfterFunc(cancel func()) (stop func() bool) {
	if c.children.Add(1) > 1 {
		return context.AfterFunc(c.Context, cancel)
	}
	return context.AfterFunc(c.Context, func() { time.AfterFunc(ms, cancel) })
}

func TestHeadWithBothLimitsLeavesTryWithError(t *testing.T) {
	withSlowTry(t, func(t *testing.T, s *slowTry) {
		s.inOrder(t, func() {
			ctx := &staggeredContext{Context: timeout(t, 100*ms)}
			err := s.locker.With(lock.WithMaxWait(time.Second)).Do(ctx, "n", workFor(0))
			assert.ErrorIs(t, err, context.DeadlineExceeded)
		}, s.succeeds(t, 600*ms))
	})
}
