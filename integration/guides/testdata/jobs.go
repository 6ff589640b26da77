package guides

// These tests run the code of docs/jobs.md, except runDaily: see daily.go.

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

func fragmentWith(t *testing.T, part string) testenv.JobProcess {
	for text, fragment := range fragments {
		if strings.Contains(text, part) {
			return fragment
		}
	}
	require.FailNow(t, "no fragment contains "+part)
	return nil
}

// useJob gives the guides' code a job that lasts for d, and that must run alone and to
// its end. It returns the number of runs.
func useJob(t *testing.T, d time.Duration) *atomic.Int32 {
	var runs, running atomic.Int32
	old := job
	t.Cleanup(func() { job = old })
	job = func(ctx context.Context) error {
		runs.Add(1)
		assert.EqualValues(t, 1, running.Add(1), "runs overlap")
		defer running.Add(-1)
		assert.True(t, sched.Sleep(ctx, d), "the job was stopped")
		return nil
	}
	return &runs
}

// runSchedule calls scheduled three times at each of three hours, as three machines would,
// and byHand once in between.
func runSchedule(t *testing.T, at time.Duration, scheduled, byHand func(context.Context) error) {
	var calls sync.WaitGroup
	call := func(at time.Duration, f func(context.Context) error) {
		calls.Go(func() {
			time.Sleep(at)
			assert.NoError(t, f(t.Context()))
		})
	}
	call(at, byHand)
	for hour := range 3 {
		for _, skew := range []time.Duration{0, time.Millisecond, 20 * time.Second} {
			call(time.Duration(hour)*time.Hour+skew, scheduled)
		}
	}
	calls.Wait()
}

// cleanUpHourly returns the scheduled code, with the two changes of "Runs by hand".
func cleanUpHourly(t *testing.T) func(context.Context) error {
	scheduled := fragmentWith(t, `"cleanup"`)
	return func(ctx context.Context) error {
		return scheduled(ctx, locker.With(lock.WithTTL(2*time.Minute)), cleanUp)
	}
}

func TestRunByHandSkipsNoScheduledRun(t *testing.T) {
	for at := time.Duration(0); at <= time.Hour; at += time.Minute {
		for _, work := range []time.Duration{time.Second, 150 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				use(t, testenv.NewWorld(t, true).Client, lock.WithMaxWait(5*time.Second))
				runs := useJob(t, work)
				runSchedule(t, at, cleanUpHourly(t), cleanUp)
				require.EqualValues(t, 4, runs.Load(), "by hand at %v, with %v of work", at, work)
			})
		}
	}
}

// This confirms the warning, and the runbook's steps for a job that has one name.
func TestRunByHandUnderOneName(t *testing.T) {
	for _, c := range []struct {
		breaks, holds bool
		runs          int32
	}{{false, true, 3}, {true, true, 3}, {true, false, 4}} {
		synctest.Test(t, func(t *testing.T) {
			use(t, testenv.NewWorld(t, true).Client)
			runs := useJob(t, time.Second)
			scheduled := func(ctx context.Context) error { return fragmentWith(t, `"cleanup"`)(ctx, locker, job) }
			runSchedule(t, 30*time.Minute, scheduled, func(ctx context.Context) error {
				if c.breaks {
					assert.NoError(t, locker.Break(ctx, "cleanup", "the job failed"))
				}
				if c.holds {
					return scheduled(ctx)
				}
				return locker.TryDo(ctx, "cleanup", job)
			})
			require.Equal(t, c.runs, runs.Load(), "%+v", c)
		})
	}
}

// The scheduled run waits for the run by hand, for longer than its first key lasts.
func TestJobWithSecondNameSurvivesOutage(t *testing.T) {
	const work, due = 150 * time.Second, 10 * time.Second
	for at := due - time.Second; at < 2*work; at += 11 * time.Second {
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, true)
			use(t, w.Client)
			runs := useJob(t, work)
			var all sync.WaitGroup
			all.Go(func() {
				time.Sleep(at)
				w.Proxy.Silence()
				time.Sleep(40 * time.Second)
				w.Proxy.Heal()
			})
			all.Go(func() { _ = cleanUp(t.Context()) }) // a release may fail; useJob checks the runs
			time.Sleep(due)
			_ = cleanUpHourly(t)(t.Context())
			all.Wait()
			require.EqualValues(t, 2, runs.Load(), "outage at %v", at)
		})
	}
}

// Each process lives for 40 minutes, which is less than the interval, and overlaps with the next.
func TestEvenIntervalSurvivesDeployments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const every, deployments = 45 * time.Minute, 100
		store, starts := locktest.New(t), make(chan time.Time, 2*deployments)
		var processes sync.WaitGroup
		for range deployments {
			time.Sleep(23*time.Minute + time.Millisecond)
			s, err := lockcron.NewScheduler(lock.NewWithStore(store))
			require.NoError(t, err)
			_, err = addEvenly(s, "refresh", every, gocron.NewTask(func() { starts <- time.Now() }))
			require.NoError(t, err)
			s.Start()
			processes.Go(func() {
				time.Sleep(40 * time.Minute)
				assert.NoError(t, s.Shutdown())
			})
		}
		processes.Wait()
		require.GreaterOrEqual(t, len(starts), deployments*23/45)
		for last := <-starts; len(starts) > 0; last = last.Add(every) {
			require.Equal(t, every, (<-starts).Sub(last))
		}
	})
}
