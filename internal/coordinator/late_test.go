package coordinator_test

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

// A grantLog records the order in which calls get the lock "n". All must get it.
type grantLog struct {
	calls sync.WaitGroup
	ids   testenv.LogBuffer
}

func (g *grantLog) call(ctx context.Context, t *testing.T, l *lock.Locker, id string) {
	g.calls.Go(func() { assert.NoError(t, l.Do(ctx, "n", g.work(id)), id) })
	synctest.Wait()
}

func (g *grantLog) work(id string) func(context.Context) error {
	return func(context.Context) error {
		_, err := g.ids.Write([]byte(id))
		time.Sleep(20 * ms)
		return err
	}
}

func (g *grantLog) order() string {
	g.calls.Wait()
	return g.ids.String()
}

func TestLateCallerLetsOthersGoFirst(t *testing.T) {
	for name, c := range map[string]struct {
		release          time.Duration
		local, byMaxWait bool
		want             string
	}{
		"on time, one Locker":      {release: 899 * ms, local: true, want: "ab"},
		"on time, two Lockers":     {release: 899 * ms, want: "ab"},
		"late, one Locker":         {release: 901 * ms, local: true, want: "ba"},
		"late, two Lockers":        {release: 901 * ms, want: "ba"},
		"WithMaxWait, one Locker":  {release: 999 * ms, local: true, byMaxWait: true, want: "ab"},
		"WithMaxWait, two Lockers": {release: 999 * ms, byMaxWait: true, want: "ab"},
	} {
		t.Run(name, func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *testenv.World, newLocker constructor) {
				lk := testenv.Acquire(t, newLocker(w.Client), "n")
				var log grantLog
				l := newLocker(w.Client)
				if c.byMaxWait {
					log.call(t.Context(), t, l.With(lock.WithMaxWait(time.Second)), "a")
				} else {
					log.call(timeout(t, time.Second), t, l, "a")
				}
				if !c.local {
					l = newLocker(w.Client)
				}
				log.call(t.Context(), t, l, "b")
				time.Sleep(c.release)
				testenv.Release(t, lk)
				require.Equal(t, c.want, log.order())
			})
		})
	}
}

func TestLateCallerLetsOthersGoFirstWithoutWaitQueue(t *testing.T) {
	for release, want := range map[time.Duration]string{449 * ms: "ab", 451 * ms: "ba"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			near := redistest.MiniClient(t, w.Mini)
			lk := testenv.Acquire(t, testenv.WithoutQueue(t, near), "n")
			w.Proxy.Latency(ms)
			var log grantLog
			log.call(timeout(t, 500*ms), t, testenv.WithoutQueue(t, near), "a")
			log.call(t.Context(), t, testenv.WithoutQueue(t, w.Client), "b")
			time.Sleep(release)
			testenv.Release(t, lk)
			require.Equal(t, want, log.order())
		})
	}
}

// The head is late for two seconds, in which it checks its entry several times.
func TestLateHeadGivesUpEntryOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		var log grantLog
		log.call(timeout(t, 20*time.Second), t, w.Locker(t), "a")
		time.Sleep(18100 * ms)
		log.call(t.Context(), t, w.Locker(t), "b")
		time.Sleep(1500 * ms)
		testenv.Release(t, lk)
		require.Equal(t, "ab", log.order())
	})
}

func TestLateHeadKeepsEntryWithoutTimeToQueueAgain(t *testing.T) {
	for roundTrip, rollbacks := range map[time.Duration]int{98 * ms: 1, 102 * ms: 0} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			require.NoError(t, w.Direct(t).Do(t.Context(), "n", workFor(0))) // loads the script
			defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
			l := w.Locker(t)
			require.ErrorIs(t, l.With(lock.WithMaxWait(ms)).Do(t.Context(), "n", workFor(0)), lock.ErrHeld)
			synctest.Wait()
			w.Proxy.Latency(roundTrip)
			ctx, before := timeout(t, 2*time.Second), w.Proxy.Count(testenv.Runs("pass"))
			time.AfterFunc(1999*ms, func() { assert.Equal(t, before+rollbacks, w.Proxy.Count(testenv.Runs("pass"))) })
			require.ErrorIs(t, l.Do(ctx, "n", workFor(0)), lock.ErrHeld)
		})
	}
}

// After holds of 400 ms, a caller with a second is late from 500 ms on.
func TestUnusedGrantIsNotAHold(t *testing.T) {
	for name, unused := range map[string]func(*testing.T, *lock.Locker){
		"claim": func(t *testing.T, l *lock.Locker) {
			claim := testenv.Must(l.Claim(timeout(t, time.Second), "n", "", time.Second))
			require.NoError(t, l.ReleaseClaim(t.Context(), "n", claim.Token))
		},
		"rollback": func(t *testing.T, l *lock.Locker) {
			require.ErrorIs(t, l.DoAll(timeout(t, 20*ms), []string{"n", "stuck"}, workFor(0)), lock.ErrHeld)
		},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l, other := w.Locker(t), w.Direct(t)
				defer testenv.Release(t, testenv.Acquire(t, other, "stuck"))
				lk := testenv.Acquire(t, other, "n")
				time.AfterFunc(ms, func() { _ = lk.Release(context.Background()) })
				for range 2 {
					require.NoError(t, l.Do(timeout(t, 400*ms), "n", workFor(400*ms)))
				}
				unused(t, l)

				second := testenv.Acquire(t, other, "n")
				var log grantLog
				log.call(timeout(t, time.Second), t, l, "a")
				log.call(t.Context(), t, l, "b")
				time.Sleep(600 * ms)
				testenv.Release(t, second)
				require.Equal(t, "ba", log.order())
			})
		})
	}
}

// b asks Redis itself, because the head has had no reply yet. c queues at once.
func TestSemaphoreCallKeepsPositionDuringFirstTry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := semaphore.New(w.Client, 2)
		defer testenv.Settle(t, l)
		defer testenv.Release(t, testenv.Acquire(t, l, "n"))
		lk := testenv.Acquire(t, l, "n")
		w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.DelayReply(100*ms)).Times(2)
		var log grantLog
		for _, id := range []string{"a", "b", "c"} {
			log.call(t.Context(), t, l, id)
			time.Sleep(60 * ms)
		}
		testenv.Release(t, lk)
		require.Equal(t, "abc", log.order())
	})
}

func TestDoAllReportsHolderThatUsedUpItsTime(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "a")
		w.Proxy.Latency(10 * ms)
		time.AfterFunc(990*ms, func() { _ = lk.Release(context.Background()) })
		err := w.Locker(t).DoAll(timeout(t, time.Second), []string{"a", "b"}, workFor(0))
		require.ErrorContains(t, err, `"b"`)
		require.Equal(t, []error{lock.ErrHeld}, sentinelsOf(err))
	})
}

func TestReleaseInterruptedByDeadlineWarnsOnlyOfFailure(t *testing.T) {
	for name, c := range map[string]struct {
		left           time.Duration
		lost, warnings int // replies, and lines in the log
	}{
		"short deadline":  {229 * ms, 1, 0},
		"long deadline":   {900 * ms, 1, 0},
		"retry fails too": {229 * ms, 3, 1},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				var log testenv.LogBuffer
				l := w.Locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
				w.Proxy.On(testenv.Runs("pass"), redistest.SwallowReply()).Times(c.lost)
				require.NoError(t, l.Do(timeout(t, c.left), "n", workFor(0)))
				testenv.Settle(t, l)
				require.Equal(t, c.warnings, strings.Count(log.String(), "release failed"))
				require.Empty(t, w.Mini.Keys())
			})
		})
	}
}

// Far more releases are interrupted than can be retried before their keys expire.
func TestInterruptedReleaseWarnsIfNeverRetried(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const holders = 100
		var log testenv.LogBuffer
		l := w.Locker(t, lock.WithTTL(2*time.Second), lock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		time.AfterFunc(50*ms, w.Proxy.Silence)
		var all sync.WaitGroup
		for i := range holders {
			all.Go(func() { assert.NoError(t, l.Do(timeout(t, 500*ms), strconv.Itoa(i), workFor(100*ms))) })
		}
		all.Wait()
		testenv.Settle(t, l)
		synctest.Wait()
		require.Equal(t, holders, strings.Count(log.String(), "release failed"))
		require.Contains(t, log.String(), "no retry began in time")
	})
}

// The waiter's call ends 600 ms after a release that got no reply, and was interrupted after the given time.
func TestInterruptedReleaseCountsAsHolderUntilOverdue(t *testing.T) {
	for after, want := range map[time.Duration]bool{229 * ms: true, 251 * ms: false} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, lock.WithMaxHandoffs(0))
			lk := testenv.Acquire(t, l, "n")
			time.AfterFunc(time.Second, func() {
				w.Proxy.Silence()
				assert.ErrorIs(t, lk.Release(timeout(t, after)), lock.ErrUnknown)
			})
			_, err := l.Acquire(timeout(t, 1600*ms), "n")
			require.Equal(t, want, errors.Is(err, lock.ErrHeld), "%v", err)
			w.Proxy.Heal()
		})
	}
}

// After holds of 400 ms that used up their deadlines, a caller of Do with a second is late from 500 ms on.
func TestEstimateConcernsOnlyDeadlinesThatCoverWork(t *testing.T) {
	type call func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error
	do := func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error {
		return l.Do(ctx, "n", fn)
	}
	doAll := func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error {
		return l.DoAll(ctx, []string{"n"}, fn)
	}
	acquire := func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error {
		return testenv.Must(l.Acquire(ctx, "n")).Do(fn)
	}
	acquireAll := func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error {
		return testenv.Must(l.AcquireAll(ctx, []string{"n"}))[0].Do(fn)
	}
	for name, c := range map[string]struct {
		holder, waiter call
		want           string
	}{
		"Do": {do, do, "ba"}, "DoAll": {doAll, doAll, "ba"},
		"Acquire holds": {acquire, do, "ab"}, "AcquireAll holds": {acquireAll, do, "ab"},
		"Acquire waits": {do, acquire, "ab"}, "AcquireAll waits": {do, acquireAll, "ab"},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l, other := w.Locker(t), w.Direct(t)
				lk := testenv.Acquire(t, other, "n")
				time.AfterFunc(ms, func() { _ = lk.Release(context.Background()) })
				for range 2 {
					require.NoError(t, c.holder(timeout(t, 400*ms), l, workFor(400*ms)))
				}

				second := testenv.Acquire(t, other, "n")
				var log grantLog
				log.calls.Go(func() { assert.NoError(t, c.waiter(timeout(t, time.Second), l, log.work("a"))) })
				synctest.Wait()
				log.call(t.Context(), t, l, "b")
				time.Sleep(600 * ms)
				testenv.Release(t, second)
				require.Equal(t, c.want, log.order())
			})
		})
	}
}
