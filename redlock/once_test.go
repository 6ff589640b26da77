package redlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestOnceIgnoresMinorityMark(t *testing.T) {
	for marked := range 3 {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			w.setToken(t, ":done", marked)
			lk, l := testenv.Acquire(t, w.direct(t), "n"), w.locker(t)
			time.AfterFunc(3*time.Second, func() { _ = lk.Release(t.Context()) })
			require.NoError(t, l.Once(t.Context(), "n", time.Hour, succeed))
			require.Less(t, time.Since(w.start), 3100*time.Millisecond)
			require.Less(t, w.commands("EVALSHA"), 300)
			require.ErrorIs(t, l.TryOnce(t.Context(), "n", time.Hour, succeed), lock.ErrDone)
			settle(t, l)
			require.Zero(t, w.queueLen(0, "n"))
		})
	}
}

func TestOnceWaitsWhileMarkedNodeIsDown(t *testing.T) {
	for _, marked := range [][]int{{0, 1}, {1, 0}, {1, 2}} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			w.setToken(t, ":done", marked...)
			down := w.proxies[marked[1]]
			down.RefuseAll()
			time.AfterFunc(3*time.Second, down.Heal)
			err := w.locker(t).Once(timeout(t, time.Minute), "n", time.Hour, succeed)
			require.ErrorIs(t, err, lock.ErrDone)
			require.InDelta(t, 5, time.Since(w.start).Seconds(), 2)
		})
	}
}

func TestTryOnceCountsMarksOfDifferentRuns(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		w.setToken(t, ":done", 0)
		w.setToken(t, ":done", 1)
		require.ErrorIs(t, w.locker(t).TryOnce(t.Context(), "n", time.Hour, succeed), lock.ErrDone)
		require.Less(t, time.Since(w.start), 100*time.Millisecond)
	})
}

// One node misses the mark at first, and the others complete the quorum.
func TestOnceMarkSurvivesCleanup(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t)
		missed := w.proxies[0].On(testenv.Runs("hold"), redistest.Refuse())
		w.proxies[2].Latency(2 * time.Millisecond)
		require.NoError(t, l.Once(t.Context(), "n", time.Hour, succeed))
		require.ErrorIs(t, l.TryOnce(t.Context(), "n", time.Hour, succeed), lock.ErrDone)
		missed.Off()
		w.proxies[0].On(testenv.Runs("hold"), redistest.DropReply()).Times(3)
		settle(t, l)
		for _, node := range testenv.Must(l.Inspect(t.Context(), "n")).Nodes {
			require.True(t, node.Kept)
			require.Greater(t, node.Remaining, 59*time.Minute)
		}
	})
}

func TestOnceFailsWithoutQuorumOfMarks(t *testing.T) {
	for _, fault := range []func(w *world, node int){
		func(w *world, node int) { w.proxies[node].RefuseAll() },
		func(w *world, node int) { w.proxies[node].On(testenv.Runs("hold"), redistest.DropReply()) },
		func(w *world, node int) { w.minis[node].Del("lock:n") },
	} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			require.Error(t, w.locker(t).Once(t.Context(), "n", time.Hour, func(context.Context) error {
				synctest.Wait()
				fault(w, 1)
				fault(w, 2)
				return nil
			}))
		})
	}
}

func TestOnceWakesWaitersWithErrDone(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		const keep = 250 * time.Millisecond
		results := make(chan error, 5)
		w.proxies[1].Latency(5 * time.Millisecond) // the queue's node gets the mark first
		w.proxies[2].Latency(5 * time.Millisecond)
		require.NoError(t, w.locker(t).Once(t.Context(), "n", keep, func(context.Context) error {
			for range cap(results) {
				l := w.direct(t)
				go func() { results <- l.Once(t.Context(), "n", keep, succeed) }()
				synctest.Wait()
			}
			return nil
		}))
		for range cap(results) {
			require.ErrorIs(t, <-results, lock.ErrDone)
		}
	})
}

func TestTryOnceAfterMinHoldIsNotDone(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t)
		require.NoError(t, l.With(lock.WithMinHold(time.Hour)).Do(t.Context(), "n", succeed))
		err := l.TryOnce(t.Context(), "n", time.Hour, succeed)
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NotErrorIs(t, err, lock.ErrDone)
	})
}
