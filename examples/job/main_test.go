package main

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

const key = "lock:invoices:2000-01-01" // virtual time starts at midnight UTC on that day

// runReplicas starts three machines, gap apart, and expects each to report
// success. It returns how often job succeeded.
func runReplicas(t *testing.T, w *testenv.World, gap time.Duration, job func(context.Context, string) error) int {
	var successes atomic.Int32
	counted := func(ctx context.Context, day string) error {
		err := job(ctx, day)
		if err == nil {
			successes.Add(1)
		}
		return err
	}
	var all sync.WaitGroup
	for range 3 {
		locker := lock.New(w.Proxy.Client(t))
		all.Go(func() { assert.NoError(t, run(t.Context(), locker, counted)) })
		time.Sleep(gap)
	}
	all.Wait()
	return int(successes.Load())
}

func TestReplicasAroundMidnightRunJobOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		time.Sleep(24*time.Hour - time.Minute)
		require.Equal(t, 1, runReplicas(t, w, time.Minute, sendInvoices))
		require.Equal(t, []string{"lock:invoices:2000-01-02"}, w.Mini.Keys())
	})
}

func TestJobThatFailsOnEveryReplicaIsRetried(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.Equal(t, 1, runReplicas(t, w, 0, func(context.Context, string) error {
			if w.Elapsed() < time.Second {
				return errors.New("the database is restarting")
			}
			return nil
		}))
	})
}

func TestJobIsRetriedUntilTimeLimit(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		nestedOnce := func(context.Context, string) error { return lock.ErrDone }
		require.ErrorContains(t, run(t.Context(), w.Locker(t), nestedOnce), "gave up")
		require.InDelta(t, timeLimit, w.Elapsed(), float64(time.Second))
	})
}

func TestLostLockRepeatsOnlyUnfinishedJob(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		attempts := 0
		require.NoError(t, run(t.Context(), w.Locker(t), func(ctx context.Context, _ string) error {
			assert.True(t, w.Mini.Del(key))
			if attempts++; attempts == 1 {
				<-ctx.Done()
			}
			return ctx.Err()
		}))
		require.Equal(t, 2, attempts)
	})
}

func TestJobRunsAfterOutage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.RefuseAll()
		time.AfterFunc(time.Minute, w.Proxy.Heal)
		require.Equal(t, 1, runReplicas(t, w, 0, sendInvoices))
	})
}

func TestJobSurvivesOutage(t *testing.T) {
	testenv.RequireJobSurvivesOutage(t, func(ctx context.Context, l *lock.Locker, job func(context.Context) error) error {
		return run(ctx, l, func(ctx context.Context, _ string) error { return job(ctx) })
	})
}

func TestOnlyUnmarkedJobDelaysExitDuringOutage(t *testing.T) {
	const shutdown = 10 * time.Minute
	for result, exit := range map[error]time.Duration{nil: ttl, errors.New("failed"): 7 * time.Second} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			ctx, stop := context.WithTimeout(t.Context(), shutdown)
			defer stop()
			err := run(ctx, lock.New(w.Client), func(context.Context, string) error {
				if w.Proxy.RefuseAll(); result != nil {
					stop()
				}
				return result
			})
			require.ErrorIs(t, err, result)
			require.InDelta(t, exit, w.Elapsed(), float64(2*time.Second))
			time.Sleep(ttl) // until the release has given up
		})
	}
}

func TestJobIsFinishedWhenRestartedAfterDeployment(t *testing.T) {
	for restart, day := range map[time.Duration]string{
		23*time.Hour + 29*time.Minute: "2000-01-01", 23*time.Hour + 30*time.Minute: "2000-01-02",
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			var all sync.WaitGroup
			for i := range 3 {
				ctx := testenv.CancelAfter(t, time.Duration(i+1)*300*time.Millisecond, nil)
				all.Go(func() { assert.Error(t, run(ctx, lock.New(w.Proxy.Client(t)), sendInvoices)) })
			}
			all.Wait()
			time.Sleep(restart - w.Elapsed())
			require.Equal(t, 1, runReplicas(t, w, 0, sendInvoices))
			require.Equal(t, []string{"lock:invoices:" + day}, w.Mini.Keys())
		})
	}
}

func TestShutdownLeavesJobToOtherReplicas(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx := testenv.CancelAfter(t, 500*time.Millisecond, nil)
		require.ErrorIs(t, run(ctx, w.Locker(t), sendInvoices), context.Canceled)
		require.False(t, w.Mini.Exists(key))
		require.Equal(t, 1, runReplicas(t, w, 0, sendInvoices))
	})
}

// The job skips each item that fails, so it returns nil when its context has ended.
func TestInterruptedJobIsNotDone(t *testing.T) {
	const items, perItem = 100, time.Minute
	for name, shutdown := range map[string]time.Duration{"shutdown": 50 * time.Minute, "timeout": 24 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				billed := 0
				bill := func(ctx context.Context, _ string) error {
					for billed < items && sched.Sleep(ctx, perItem) {
						billed++
					}
					return nil
				}
				require.ErrorContains(t, run(testenv.CancelAfter(t, shutdown, nil), w.Locker(t), bill), "gave up")
				require.Less(t, billed, items)
				require.NoError(t, run(t.Context(), w.Locker(t), bill))
				require.Equal(t, items, billed)
			})
		})
	}
}
