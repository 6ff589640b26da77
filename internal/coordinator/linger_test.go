package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
)

const (
	linger    = 50 * time.Millisecond
	roundTrip = 2 * time.Millisecond
)

func doNothing(context.Context) error { return nil }

// lingerOn returns a Locker with WithLinger, behind a latency of roundTrip. Its
// connections are open and its scripts loaded.
func lingerOn(t *testing.T, w *testenv.World, opts ...lock.Option) *lock.Locker {
	l := w.Locker(t, append([]lock.Option{lock.WithLinger(linger)}, opts...)...)
	for range 20 { // enough for a reservation
		require.NoError(t, l.Do(t.Context(), "warm", doNothing))
	}
	testenv.Settle(t, l)
	w.Proxy.Latency(roundTrip)
	return l
}

// leave locks and releases name, and returns the Lock.
func leave(t *testing.T, l *lock.Locker, name string) *lock.Lock {
	lk := testenv.Acquire(t, l, name)
	require.NoError(t, lk.Release(t.Context()))
	return lk
}

// pass advances virtual time, and lets the work that is due finish.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// recorder collects a Locker's events and log. Read them after Locker.Wait.
type recorder struct {
	events []lock.Event
	log    testenv.LogBuffer
}

func (r *recorder) attach(l *lock.Locker) *lock.Locker {
	return l.With(lock.WithLogger(slog.New(slog.NewTextHandler(&r.log, nil))),
		lock.WithObserver(func(e lock.Event) { r.events = append(r.events, e) }))
}

func (r *recorder) kinds() (kinds []lock.EventKind) {
	for _, e := range r.events {
		kinds = append(kinds, e.Kind)
	}
	return kinds
}

func TestLingerReleasesInBackground(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var r recorder
		l := r.attach(lingerOn(t, w))
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(time.Millisecond)
		start := time.Now()
		require.NoError(t, lk.Release(t.Context()))
		require.Zero(t, time.Since(start))
		require.False(t, lk.Valid())
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrReleased)

		pass(linger - time.Millisecond)
		require.ErrorIs(t, w.Direct(t).TryDo(t.Context(), "n", doNothing), lock.ErrHeld)
		pass(time.Millisecond + roundTrip)
		require.False(t, w.Mini.Exists("lock:n"))
		testenv.Settle(t, l)
		require.Equal(t, []lock.EventKind{lock.Granted, lock.Released}, r.kinds())
		require.Equal(t, time.Millisecond, r.events[1].Took, "the hold time excludes the lingering")
		require.Empty(t, r.log.String())
	})
}

// A section is a function that runs under a lock.
type section = func(context.Context) error

// localCalls are the ways to run a section under the lock "n".
var localCalls = map[string]func(ctx context.Context, l *lock.Locker, fn section) error{
	"Do":    func(ctx context.Context, l *lock.Locker, fn section) error { return l.Do(ctx, "n", fn) },
	"TryDo": func(ctx context.Context, l *lock.Locker, fn section) error { return l.TryDo(ctx, "n", fn) },
	"TryOnce": func(ctx context.Context, l *lock.Locker, fn section) error {
		return l.TryOnce(ctx, "n", time.Second, fn)
	},
	"DoAll": func(ctx context.Context, l *lock.Locker, fn section) error {
		return l.DoAll(ctx, []string{"m", "n"}, fn)
	},
	"Do with a short WithMaxWait": func(ctx context.Context, l *lock.Locker, fn section) error {
		return l.With(lock.WithMaxWait(1)).Do(ctx, "n", fn)
	},
	"Do without WithLinger": func(ctx context.Context, l *lock.Locker, fn section) error {
		return l.With(lock.WithLinger(0)).Do(ctx, "n", fn)
	},
}

func TestLingerHandsOffToLaterCall(t *testing.T) {
	for name, call := range localCalls {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := lingerOn(t, w, lock.WithFencing())
				leave(t, l, "m")
				old := leave(t, l, "n")
				pass(linger / 2)
				var r recorder
				start, commands := time.Now(), w.Commands()
				require.NoError(t, call(t.Context(), r.attach(l), func(ctx context.Context) error {
					require.Zero(t, time.Since(start))
					require.Equal(t, commands, w.Commands())
					lk, _ := lock.FromContext(ctx)
					require.True(t, testenv.SameLease(old, lk))
					require.Greater(t, lk.Fence(), old.Fence())
					require.False(t, old.Valid())

					pass(2 * testenv.TTL) // past the timer of the lingering, and the first deadline
					require.ErrorIs(t, w.Direct(t).TryDo(t.Context(), "n", doNothing), lock.ErrHeld)
					return ctx.Err()
				}))
				testenv.Settle(t, l)
				require.Equal(t, lock.Granted, r.events[0].Kind)
				require.Equal(t, lock.Handoff, r.events[0].From)
			})
		})
	}
}

func TestLingerNeverDelaysOrRefusesLocalCall(t *testing.T) {
	for situation, prepare := range map[string]func(l *lock.Locker) *lock.Locker{
		"another TTL":   func(l *lock.Locker) *lock.Locker { return l.With(lock.WithTTL(time.Minute)) },
		"fencing":       func(l *lock.Locker) *lock.Locker { return l.With(lock.WithFencing()) },
		"replicas":      func(l *lock.Locker) *lock.Locker { return l.With(lock.WithReplicas(1)) },
		"delete is due": func(l *lock.Locker) *lock.Locker { pass(linger); return l },
	} {
		for name, call := range localCalls {
			t.Run(situation+"/"+name, func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					testenv.Replicate(t, w.Mini)
					l := lingerOn(t, w)
					w.Proxy.On(testenv.Runs("pass"), redistest.DelayRequest(2*roundTrip)) // easy to overtake
					old := leave(t, l, "n")
					var r recorder
					caller, start := r.attach(prepare(l)), time.Now()
					require.NoError(t, call(t.Context(), caller, func(ctx context.Context) error {
						require.Less(t, time.Since(start), linger/2)
						lk, _ := lock.FromContext(ctx)
						require.False(t, testenv.SameLease(old, lk))
						return nil
					}))
					testenv.Settle(t, l)
					require.NotContains(t, r.kinds(), lock.Waiting)
					require.NotContains(t, r.kinds(), lock.Refused)
				})
			})
		}
	}
}

func TestLingerYieldsToClaim(t *testing.T) {
	for _, token := range []string{"", "own"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := lingerOn(t, w)
			leave(t, l, "n")
			claim, err := l.TryClaim(t.Context(), "n", token, testenv.TTL)
			require.NoError(t, err)
			require.NoError(t, l.ReleaseClaim(t.Context(), "n", claim.Token))
			require.False(t, w.Mini.Exists("lock:n"), "a claim does not linger")
		})
	}
}

func TestLingerYieldsToEarlierWaiterWithOtherOptions(t *testing.T) {
	for name, option := range map[string]lock.Option{
		"same queue": lock.WithTTL(time.Minute), "another queue": lock.WithReplicas(1),
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				testenv.Replicate(t, w.Mini)
				l := lingerOn(t, w, lock.WithLinger(time.Second))
				first, second := l, l.With(option)
				for range 2 {
					lk := testenv.Acquire(t, first, "n")
					waiter := testenv.Wait(t, second, "n")
					pass(linger)
					start := time.Now()
					require.NoError(t, lk.Release(t.Context()))
					require.Zero(t, time.Since(start))
					next := waiter.Lock(t)
					require.Less(t, time.Since(start), linger/2)
					require.NoError(t, next.Release(t.Context()))
					first, second = second, first
				}
			})
		})
	}
}

func TestLingerDoesNotOvertakeWaiter(t *testing.T) {
	for range 20 { // the release races with the next call
		synctest.Test(t, func(t *testing.T) {
			l := lock.NewWithStore(locktest.New(t), lock.WithLinger(linger))
			defer testenv.Settle(t, l)
			old := testenv.Acquire(t, l, "n")
			go func() { assert.NoError(t, l.With(lock.WithTTL(time.Minute)).Do(t.Context(), "n", doNothing)) }()
			synctest.Wait()
			require.NoError(t, old.Release(t.Context()))
			require.False(t, testenv.SameLease(old, leave(t, l, "n")))
		})
	}
}

func TestLingerReleasesManyNamesConcurrently(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, names := lingerOn(t, w, lock.WithLinger(time.Second)), strings.Split("abcdefghijklmnopqrstuvwxyz", "")
		require.NoError(t, l.DoAll(t.Context(), names, doNothing))
		start := time.Now()
		require.NoError(t, l.With(lock.WithTTL(time.Minute)).DoAll(t.Context(), names, doNothing))
		require.Less(t, time.Since(start), roundTrip*time.Duration(len(names))/2)
	})
}

func TestLingerKeepsClockFencesBehindClock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w, lock.WithClockFencing(), lock.WithMaxHandoffs(1024), lock.WithLinger(1))
		w.Proxy.Latency(100 * time.Microsecond)
		leave(t, l, "n")
		pass(time.Second) // a new counter starts ahead of the clock
		for range 20 {
			require.LessOrEqual(t, int64(leave(t, l, "n").Fence()), time.Now().UnixMicro())
			pass(time.Microsecond)
		}
	})
}

func TestLingerReservesFewClockFencesPerGrant(t *testing.T) {
	for calls := 1; calls < 2000; calls += 1 + calls/4 {
		synctest.Test(t, func(t *testing.T) {
			l := lock.NewWithStore(locktest.New(t), lock.WithLinger(linger), lock.WithClockFencing())
			for range calls {
				leave(t, l, "n")
				synctest.Wait() // for any reservation; the clock stands still
			}
			testenv.Settle(t, l)
			reserved := testenv.Must(l.Inspect(t.Context(), "n")).Fence - time.Now().UnixMicro()
			require.LessOrEqual(t, reserved, int64(20*calls), "so 50,000 calls a second stay behind the clock")
		})
	}
}

func TestLingerLostReplyLeavesMaxWaitItsAttempt(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w, lock.WithMaxWait(linger))
		w.Proxy.On(testenv.Runs("pass"), redistest.SwallowReply()).Times(1)
		leave(t, l, "n")
		require.NoError(t, l.With(lock.WithTTL(time.Minute)).Do(t.Context(), "n", doNothing))
	})
}

func TestLingerNeverDelaysCallThatRacesWithRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lock.NewWithStore(locktest.New(t), lock.WithLinger(time.Hour))
		defer testenv.Settle(t, l)
		start := time.Now()
		for range 200 {
			var wg sync.WaitGroup
			for range 2 {
				wg.Go(func() {
					for range 100 {
						assert.NoError(t, l.Do(t.Context(), "n", doNothing))
					}
				})
			}
			wg.Wait()
		}
		require.Zero(t, time.Since(start))
	})
}

func TestLingerEndsAtBreakNow(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w)
		leave(t, l, "n")
		require.NoError(t, l.BreakNow(t.Context(), "n"))
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
		require.ErrorIs(t, l.TryDo(t.Context(), "n", doNothing), lock.ErrHeld)
	})
}

func TestLingerIsSkippedForUnusedTicket(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w)
		require.NoError(t, l.ReleaseTicket(t.Context(), testenv.Must(testenv.Acquire(t, l, "n").Handover(t.Context()))))
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestLingerDoesNotAdmitUsedTicket(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w)
		ticket := testenv.Must(testenv.Acquire(t, l, "n").Handover(t.Context()))
		require.NoError(t, testenv.Must(l.Resume(t.Context(), ticket)).Release(t.Context()))
		require.True(t, w.Mini.Exists("lock:n"), "the lease lingers")
		lk, err := l.Resume(t.Context(), ticket)
		if lk != nil {
			testenv.Release(t, lk)
		}
		require.ErrorIs(t, err, lock.ErrLost)
	})
}

func TestLingerEndsAtRaiseFence(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w, lock.WithFencing())
		leave(t, l, "n")
		require.NoError(t, l.RaiseFence(t.Context(), "n", 1000))
		require.Greater(t, leave(t, l, "n").Fence(), lock.Fence(1000))
	})
}

func TestLingerRepeatedCallsShareFewRoundTrips(t *testing.T) {
	for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := lingerOn(t, w, opts...)
			start, first := time.Now(), leave(t, l, "n")
			for previous, i := first, 0; i < 1000; i++ {
				lk := leave(t, l, "n")
				require.True(t, testenv.SameLease(first, lk), "call %d", i)
				require.True(t, opts == nil || lk.Fence() > previous.Fence(), "fences rise")
				previous = lk
			}
			require.LessOrEqual(t, time.Since(start), 8*roundTrip)
		})
	}
}

func TestLingerWaitsForUnansweredReservationOnlyUntilItsEnd(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w)
		reservation := w.Proxy.On(testenv.Runs("prolong"), redistest.HoldReply())
		defer reservation.Release()
		start := time.Now()
		for range 20 {
			require.NoError(t, l.TryDo(t.Context(), "n", doNothing))
		}
		require.Equal(t, 1, reservation.Hits())
		require.Less(t, time.Since(start), linger+10*roundTrip)
	})
}

func TestLingerCallEndsWithItsContext(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w)
		leave(t, l, "n")
		w.Proxy.Silence()
		defer w.Proxy.Heal()
		ctx, cancel := context.WithTimeout(t.Context(), linger/2)
		defer cancel()
		start := time.Now()
		err := l.With(lock.WithTTL(time.Minute)).TryDo(ctx, "n", doNothing)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.Equal(t, linger/2, time.Since(start))
	})
}

func TestLingerIsSkipped(t *testing.T) {
	type setup func(t *testing.T, w *testenv.World, l *lock.Locker) *lock.Lock
	for name, tc := range map[string]struct {
		acquire setup
		want    error
	}{
		"extended": {func(t *testing.T, _ *testenv.World, l *lock.Locker) *lock.Lock {
			lk := testenv.Acquire(t, l, "n")
			require.NoError(t, lk.Extend(t.Context(), time.Hour))
			return lk
		}, nil},
		"near its deadline": {func(t *testing.T, _ *testenv.World, l *lock.Locker) *lock.Lock {
			lk := testenv.Acquire(t, l.With(lock.WithTTL(time.Second), lock.WithMaxHold(time.Second)), "n")
			pass(700 * time.Millisecond)
			return lk
		}, nil},
		"lost": {func(t *testing.T, w *testenv.World, l *lock.Locker) *lock.Lock {
			lk := testenv.Acquire(t, l, "n")
			w.Mini.Del("lock:n")
			<-lk.Context().Done()
			return lk
		}, lock.ErrLost},
		"expired in a suspension": {func(t *testing.T, w *testenv.World, l *lock.Locker) *lock.Lock {
			lk := testenv.Acquire(t, l, "n")
			testenv.Suspend(lk, testenv.TTL)
			w.Mini.Del("lock:n")
			return lk
		}, lock.ErrLost},
		"broken": {func(t *testing.T, _ *testenv.World, l *lock.Locker) *lock.Lock {
			lk := testenv.Acquire(t, l, "n")
			require.NoError(t, l.Break(t.Context(), "n", "test"))
			<-lk.Context().Done()
			return lk
		}, lock.ErrBroken},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				require.ErrorIs(t, tc.acquire(t, w, lingerOn(t, w)).Release(t.Context()), tc.want)
				require.False(t, w.Mini.Exists("lock:n"))
			})
		})
	}
}

func TestLingerIsSkippedForMark(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w)
		require.NoError(t, l.Once(t.Context(), "once", time.Minute, doNothing))
		require.ErrorIs(t, l.Once(t.Context(), "once", time.Minute, doNothing), lock.ErrDone)
		leave(t, l.With(lock.WithMinHold(time.Minute)), "kept")
		require.ErrorIs(t, l.TryDo(t.Context(), "kept", doNothing), lock.ErrHeld)
	})
}

func TestLingerIsSkippedForTryThatOvertookWaiter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w, lock.WithLinger(time.Second))
		require.NoError(t, w.Mini.Set("lock:n", "another library"))
		waiter := testenv.Wait(t, l, "n")
		pass(linger)
		w.Mini.Del("lock:n")
		lk, err := l.TryAcquire(t.Context(), "n")
		require.NoError(t, err)
		require.True(t, testenv.Lease(lk).Barged)
		start := time.Now()
		require.NoError(t, lk.Release(t.Context()))
		require.Positive(t, time.Since(start), "Release waits for Redis")
		testenv.Release(t, waiter.Lock(t))
	})
}

func TestLingerIsSkippedForRollback(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "b"))
		l := lingerOn(t, w, lock.WithMaxWait(linger))
		require.ErrorIs(t, l.DoAll(t.Context(), []string{"a", "b"}, doNothing), lock.ErrHeld)
		require.False(t, w.Mini.Exists("lock:a"))
	})
}

func TestLingerOnlyReleasesInBackgroundIfNoHandoffCanFollow(t *testing.T) {
	for name, tc := range map[string]struct {
		handoffs int
		hold     time.Duration
	}{"no handoffs": {0, 0}, "the streak's time is up": {16, time.Second}} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				lk := testenv.Acquire(t, lingerOn(t, w, lock.WithMaxHandoffs(tc.handoffs)), "n")
				pass(tc.hold)
				require.NoError(t, lk.Release(t.Context()))
				require.True(t, w.Mini.Exists("lock:n"), "Release did not wait")
				pass(roundTrip)
				require.False(t, w.Mini.Exists("lock:n"))
			})
		})
	}
}

func TestLingerNeverHandsOffExpiredLease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w)
		testenv.Suspend(leave(t, l, "n"), testenv.TTL)
		w.Mini.Del("lock:n")
		defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
		require.ErrorIs(t, l.TryDo(t.Context(), "n", doNothing), lock.ErrHeld)
	})
}

func TestLingerReportsLaterLossOnce(t *testing.T) {
	const short = 90 * time.Millisecond // renewed while it lingers
	deleteKey := func(_ *testing.T, w *testenv.World) { w.Mini.Del("lock:n") }
	for name, tc := range map[string]struct {
		ttl   time.Duration
		fault func(t *testing.T, w *testenv.World)
		want  error
	}{
		"found by the release": {testenv.TTL, deleteKey, lock.ErrLost},
		"found by a renewal":   {short, deleteKey, lock.ErrLost},
		"found by a repeated delete": {testenv.TTL, func(_ *testing.T, w *testenv.World) {
			w.Mini.Del("lock:n")
			refusal := w.Proxy.On(redistest.Any(), redistest.ReplyError(testenv.OutOfMemory))
			time.AfterFunc(3*time.Second, refusal.Off)
		}, lock.ErrLost},
		"broken": {short, func(t *testing.T, w *testenv.World) {
			require.NoError(t, w.Direct(t).Break(t.Context(), "n", "test"))
		}, lock.ErrBroken},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				var r recorder
				l := r.attach(lingerOn(t, w).With(lock.WithTTL(tc.ttl)))
				leave(t, l, "n")
				tc.fault(t, w)
				pass(linger - time.Millisecond)
				require.False(t, w.Mini.Exists("lock:n"), "a broken lease does not linger on")
				pass(testenv.TTL)
				testenv.Settle(t, l)
				require.GreaterOrEqual(t, len(r.events), 3)
				require.Equal(t, []lock.EventKind{lock.Granted, lock.Released, lock.LostAfterRelease}, r.kinds()[:3])
				require.Subset(t, []lock.EventKind{lock.CleanedUp}, r.kinds()[3:])
				require.ErrorIs(t, r.events[2].Err, tc.want)
				require.Equal(t, 1, strings.Count(r.log.String(), "lock: lost"), r.log.String())
			})
		})
	}
}

func TestLingerRetriesFailedRelease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var r recorder
		l := r.attach(lingerOn(t, w))
		leave(t, l, "n")
		w.Proxy.RefuseAll()
		w.Proxy.Cut()
		pass(3 * time.Second)
		w.Proxy.Heal()
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:n"))
		require.Less(t, w.Elapsed(), testenv.TTL)
		require.Equal(t, []lock.EventKind{lock.Granted, lock.Released, lock.CleanedUp}, r.kinds())
		require.Contains(t, r.log.String(), "release failed")
	})
}

func TestLingerEndsAtWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w, lock.WithLinger(time.Hour))
		leave(t, l, "released before")
		held := testenv.Acquire(t, l, "released during")
		time.AfterFunc(linger, func() { assert.NoError(t, held.Release(t.Context())) })
		start := time.Now()
		testenv.Settle(t, l)
		require.Equal(t, linger+roundTrip, time.Since(start))
		require.Empty(t, w.Mini.Keys())

		leave(t, l, "n")
		pass(linger)
		require.True(t, w.Mini.Exists("lock:n"), "leases linger again")
	})
}

func TestLingerIsBoundedForNewNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 1024
		w := testenv.NewWorld(t, true)
		l, goroutines := w.Locker(t, lock.WithLinger(time.Hour)), runtime.NumGoroutine()
		for i := range limit + 100 {
			leave(t, l, fmt.Sprint(i))
		}
		require.Len(t, w.Mini.Keys(), limit)
		require.Less(t, runtime.NumGoroutine(), goroutines+limit/2, "a lingering lease has no goroutine")
		pass(time.Second + linger)
		require.Empty(t, w.Mini.Keys())
		leave(t, l, "n")
		require.True(t, w.Mini.Exists("lock:n"), "there is room again")
	})
}

func TestLingerStreakAdmitsOtherProcess(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w, lock.WithLinger(time.Hour))
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		wg.Go(func() {
			for ctx.Err() == nil {
				_ = l.TryDo(ctx, "n", doNothing)
				time.Sleep(time.Millisecond)
			}
		})
		pass(200 * time.Millisecond)
		start := time.Now()
		require.NoError(t, w.Direct(t).Do(t.Context(), "n", doNothing))
		require.Less(t, time.Since(start), 80*time.Millisecond, "50 ms to notice it, and 20 ms more")
	})
}

// Without the pause, a caller with this period would keep the name locked for good.
func TestLingerForWholeStreakLeavesWindowForPollers(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w, lock.WithLinger(time.Hour))
		leave(t, l, "n")
		pass(time.Second + roundTrip)
		waiter := testenv.Wait(t, l, "n")
		pass(10 * time.Millisecond)
		require.False(t, w.Mini.Exists("lock:n"))
		testenv.Release(t, waiter.Lock(t))
	})
}

func TestLingerTryCallsLeaveWindowForPollers(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w)
		w.Proxy.Latency(0)
		free := 0
		for range 1500 {
			require.NoError(t, l.TryDo(t.Context(), "n", doNothing))
			if pass(time.Millisecond); !w.Mini.Exists("lock:n") {
				free++
			}
		}
		require.InDelta(t, 20, free, 2, "milliseconds in which the key was free")
	})
}

// Real time and a tiny d make calls race with the timers.
func TestLingerExcludesUnderRaces(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	var inside, fence, handoffs atomic.Int64
	work := func(ctx context.Context) error {
		lk, _ := lock.FromContextByName(ctx, "n")
		assert.EqualValues(t, 1, inside.Add(1), "holders")
		assert.Less(t, fence.Swap(int64(lk.Fence())), int64(lk.Fence()))
		runtime.Gosched()
		inside.Add(-1)
		return nil
	}
	countLingering := func(e lock.Event) {
		if e.From == lock.Handoff && !e.Waited {
			handoffs.Add(1)
		}
	}
	var r testenv.LogBuffer
	var wg sync.WaitGroup
	for _, d := range []time.Duration{1, 20 * time.Microsecond, time.Millisecond} {
		l := lock.New(server.Client(t), lock.WithLinger(d), lock.WithFencing(),
			lock.WithLogger(slog.New(slog.NewTextHandler(&r, nil))), lock.WithObserver(countLingering))
		defer testenv.Settle(t, l)
		for i, name := range []string{"Do", "TryDo", "DoAll"} {
			variant := l.With(lock.WithTTL(time.Minute + time.Duration(i/2)*time.Second))
			wg.Go(func() {
				for n := 0; ctx.Err() == nil; n++ {
					if err := localCalls[name](t.Context(), variant, work); !errors.Is(err, lock.ErrHeld) {
						assert.NoError(t, err)
					}
					time.Sleep(time.Duration(n%3) * d)
				}
			})
		}
	}
	wg.Wait()
	require.Positive(t, handoffs.Load(), "grants of lingering leases")
	require.NotContains(t, r.String(), "lost")
}
