package coordinator_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestAcquireInheritsSeriesOfCancelledHead(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		testenv.Release(t, testenv.Acquire(t, l, "n"))
		slow := w.Proxy.On(testenv.SetNX, redistest.DelayReply(500*time.Millisecond)).Times(1)
		head := testenv.Wait(t, l, "n")
		<-slow.Hit(1)
		next := testenv.Wait(t, l, "n")
		token, _ := w.Mini.Get("lock:n")
		n := w.Commands()
		head.Cancel()
		lk := next.Lock(t)
		require.ErrorIs(t, func() error { <-head.Result; return head.Err }(), context.Canceled)
		now, _ := w.Mini.Get("lock:n")
		require.Equal(t, token, now, "no delete was sent for the token, and it is used")
		require.LessOrEqual(t, w.Commands()-n, 2)
		time.Sleep(time.Minute)
		require.True(t, lk.Valid())
		testenv.Release(t, lk)
	})
}

func TestAcquireDoesNotInheritIncompatibleSeries(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		fenced := l.With(lock.WithFencing(), lock.WithTTL(time.Minute))
		slow := w.Proxy.On(testenv.SetNX, redistest.DelayReply(500*time.Millisecond)).Times(1)
		head := testenv.Wait(t, l, "n")
		<-slow.Hit(1)
		next := testenv.Wait(t, fenced, "n")
		token, _ := w.Mini.Get("lock:n")
		head.Cancel()
		lk := next.Lock(t)
		now, _ := w.Mini.Get("lock:n")
		require.NotEqual(t, token, now)
		require.Equal(t, lock.Fence(1), lk.Fence())
		testenv.Release(t, lk)
	})
}

func TestCleanupCoversDelayedAcquireForFullTTL(t *testing.T) {
	// released is when the lock is released. With 0, Acquire times out.
	for _, released := range []time.Duration{0, 6 * time.Second} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			const lands = 9 * time.Second
			l := w.Locker(t)
			w.Proxy.On(testenv.SetNX, redistest.DelayRequest(lands)).Times(1)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if released == 0 {
				ctx, cancel = context.WithTimeout(ctx, time.Second/2)
				defer cancel()
			}
			lk, err := l.Acquire(ctx, "n")
			require.Equal(t, released > 0, err == nil, "by its second try")
			if lk != nil {
				time.Sleep(released - w.Elapsed())
				testenv.Release(t, lk)
			}
			time.Sleep(lands + time.Millisecond - w.Elapsed())
			require.True(t, w.Mini.Exists("lock:n"), "the orphan")
			testenv.Settle(t, l)
			require.LessOrEqual(t, w.Elapsed(), testenv.TTL+time.Second/10)
			require.False(t, w.Mini.Exists("lock:n"))
		})
	}
}

func TestCleanupSkippedForConfirmedAttempt(t *testing.T) {
	testenv.WithEachSetNX(t, func(t *testing.T, w *testenv.World, opts ...lock.Option) {
		l := w.Locker(t, opts...)
		w.Proxy.On(testenv.SetNX, redistest.DropReply()).Times(1)
		lk, err := l.TryAcquire(t.Context(), "n") // the retry finds the first attempt's key
		require.NoError(t, err)
		testenv.Release(t, lk)
		n := w.Commands()
		testenv.Settle(t, l)
		require.Equal(t, n, w.Commands(), "no send is in doubt, so no cleanup runs")
		require.Less(t, w.Elapsed(), time.Second)
	})
}

func TestCleanupCoversRemainingInDoubtAttempt(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const lands = 4 * time.Second
		l := w.Locker(t)
		testenv.Release(t, testenv.Acquire(t, l, "warm"))
		w.Proxy.On(testenv.SetNX, redistest.DelayRequest(lands)).Times(1)
		dropped := w.Proxy.On(testenv.OtherScripts, redistest.DropReply()).Times(1)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		lk, err := l.Acquire(ctx, "n") // the third attempt finds the second one's key
		require.NoError(t, err)
		require.Equal(t, 1, dropped.Hits())
		testenv.Release(t, lk)
		require.Less(t, w.Elapsed(), lands)
		time.Sleep(lands + time.Millisecond - w.Elapsed())
		require.True(t, w.Mini.Exists("lock:n"), "the orphan")
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:n"))
		require.Less(t, w.Elapsed(), lands+3*time.Second)
	})
}

func TestAcquireInheritsSeriesOnlyWithEqualOptions(t *testing.T) {
	for _, c := range []struct {
		head, next []lock.Option
		ttl        time.Duration
		fenced     bool
	}{
		{next: []lock.Option{lock.WithFencing()}, ttl: testenv.TTL, fenced: true},
		{next: []lock.Option{lock.WithTTL(time.Minute)}, ttl: time.Minute},
		{head: []lock.Option{lock.WithFencing()}, ttl: testenv.TTL},
		{
			head: []lock.Option{lock.WithFencing()}, next: []lock.Option{lock.WithClockFencing()},
			ttl: testenv.TTL, fenced: true,
		},
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t)
			head := l.With(c.head...)
			testenv.Release(t, testenv.Acquire(t, head, "warm"))
			slow := w.Proxy.On(redistest.Arg("lock:n"), redistest.DelayReply(time.Second/2)).Times(1)
			first := testenv.Wait(t, head, "n")
			<-slow.Hit(1)
			second := testenv.Wait(t, l.With(c.next...), "n")
			token, _ := w.Mini.Get("lock:n")
			first.Cancel()
			lk := second.Lock(t)
			now, _ := w.Mini.Get("lock:n")
			require.NotEqual(t, token, now)
			require.InDelta(t, c.ttl, time.Until(lk.Deadline()), float64(c.ttl/5))
			require.Equal(t, c.fenced, lk.Fence() > 0)
			testenv.Release(t, lk)
		})
	}
}

func TestCleanupCoversSeriesNotInherited(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const lands = 3 * time.Second
		l := w.Locker(t)
		slow := w.Proxy.On(testenv.SetNX, redistest.DelayRequest(lands)).Times(1)
		first := testenv.Wait(t, l, "n")
		<-slow.Hit(1)
		second := testenv.Wait(t, l.With(lock.WithFencing()), "n")
		first.Cancel()
		testenv.Release(t, second.Lock(t))
		require.Less(t, w.Elapsed(), lands)
		time.Sleep(lands + time.Millisecond - w.Elapsed())
		require.True(t, w.Mini.Exists("lock:n"), "the orphan")
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:n"))
		require.Less(t, w.Elapsed(), lands+3*time.Second)
	})
}

func TestAcquireReportsUnknownWhenLastReplyLost(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		silent := w.Proxy.On(testenv.OtherScripts, redistest.SwallowReply()).Times(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		_, err := w.Locker(t).Acquire(ctx, "n") // the first attempt, a SET, finds the lock held
		require.Equal(t, 1, silent.Hits())
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, lock.ErrHeld)
		testenv.Release(t, lk)
	})
}

// The two attempts are over a second apart, far more than the drift allowance.
func TestDeadlinePrecedesKeyExpiryAfterLateRetry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for i, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
			name := fmt.Sprint(i)
			l := w.Locker(t, opts...)
			testenv.Release(t, testenv.Acquire(t, l, name)) // loads the scripts
			silent := w.Proxy.On(redistest.Cmd("SET", "EVALSHA"), redistest.SwallowReply()).Times(1)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			start := time.Now()
			lk, err := l.Acquire(ctx, name)
			require.NoError(t, err)
			require.Equal(t, 1, silent.Hits())
			require.GreaterOrEqual(t, time.Since(start), time.Second)
			require.Greater(t, time.Until(lk.Deadline()), testenv.TTL/2)
			require.Less(t, time.Until(lk.Deadline())+testenv.TimeToStop(testenv.TTL), w.Mini.TTL("lock:"+name))
			testenv.Release(t, lk)
		}
	})
}

func TestOutcomeStaysUnknownAfterRefusedRetry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		w.Proxy.On(testenv.SetNX, redistest.DropReply()).Times(1)
		refused := w.Proxy.On(testenv.OtherScripts, redistest.ReplyError(testenv.OutOfMemory))
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.ErrorContains(t, err, "OOM")
		refused.Off()
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:n"))

		lk := testenv.Acquire(t, l, "n")
		w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.DropReply()).Times(1)
		readOnly := w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.ReplyError("READONLY You can't write"))
		err = lk.Extend(t.Context(), time.Minute)
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.ErrorContains(t, err, "READONLY")
		readOnly.Off()

		w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.DropReply()).Times(1)
		readOnly = w.Proxy.On(redistest.Cmd("EVALSHA", "EVAL"), redistest.ReplyError("READONLY You can't write"))
		err = lk.Release(t.Context())
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.ErrorContains(t, err, "READONLY")
		readOnly.Off()
		require.NoError(t, lk.Release(t.Context()))
	})
}

func TestCleanupLastsForExtendedTTL(t *testing.T) {
	for _, extended := range []bool{true, false} { // if false, Extend's reply is lost
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t)
			lk := testenv.Acquire(t, l, "n")
			require.NoError(t, lk.Extend(t.Context(), testenv.TTL)) // loads the script
			if !extended {
				ttl := lease.WithDrift(time.Hour + testenv.TimeToStop(testenv.TTL))
				w.Proxy.On(redistest.Arg(strconv.FormatInt(ttl.Milliseconds(), 10)), redistest.DropReply())
			}
			err := lk.Extend(t.Context(), time.Hour)
			require.Equal(t, extended, err == nil)
			w.Proxy.RefuseAll()
			w.Proxy.Cut()
			require.Error(t, lk.Release(t.Context()))
			time.Sleep(10 * time.Minute)
			w.Proxy.Heal()
			testenv.Settle(t, l)
			require.False(t, w.Mini.Exists("lock:n"))
		})
	}
}

func TestCleanupCoversDelayedAcquireAfterLoss(t *testing.T) {
	for _, detected := range []bool{true, false} { // whether the loss is detected before Release
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t)
			w.Proxy.On(testenv.SetNX, redistest.DelayRequest(6*time.Second)).Times(1)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			lk, err := l.Acquire(ctx, "n") // the retry succeeds after a second
			require.NoError(t, err)
			w.Mini.Del("lock:n")
			if detected {
				<-lk.Context().Done()
			}
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			testenv.Settle(t, l)
			require.Greater(t, w.Elapsed(), 6*time.Second)
			require.False(t, w.Mini.Exists("lock:n"), "the first SET has landed by now")
		})
	}
}
