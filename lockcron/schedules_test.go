package lockcron_test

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
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/locktest"
)

func TestSchedulerExampleRunsEachJobOncePerHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, logged := locktest.New(t), captureLog(t)
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Hour+time.Minute)
		defer cancel()
		runs := map[string]*atomic.Int32{"a": {}, "b": {}, "c": {}}
		bill := func(customer string) { runs[customer].Add(1) }
		var all sync.WaitGroup
		for range 3 {
			time.Sleep(17 * time.Minute)
			all.Go(func() {
				hourly := gocron.CronJob("0 * * * *", false)
				assert.NoError(t, runBilling(ctx, lock.NewWithStore(store), hourly, []string{"a", "b", "c"}, bill))
			})
		}
		all.Wait()
		for customer, n := range runs {
			require.EqualValues(t, 4, n.Load(), customer)
		}
		require.Empty(t, logged.String())
	})
}

// The job is due at 1:00 and 2:00.
func TestRunByHandUnderMinHold(t *testing.T) {
	for name, c := range map[string]struct {
		at     time.Duration
		runNow bool
		want   []time.Duration
	}{
		"RunNow is skipped":         {90 * time.Minute, true, []time.Duration{time.Hour, 2 * time.Hour}},
		"RunNow skips the next run": {115 * time.Minute, true, []time.Duration{time.Hour, 115 * time.Minute}},
		"a call runs":               {90 * time.Minute, false, []time.Duration{time.Hour, 90 * time.Minute, 2 * time.Hour}},
		"a call delays the next run": {
			119 * time.Minute, false, []time.Duration{time.Hour, 119 * time.Minute, 121 * time.Minute},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locker, began := lock.NewWithStore(locktest.New(t)), time.Now()
				var starts []time.Duration
				work := func() {
					assert.NoError(t, locker.Do(t.Context(), "job:run", func(context.Context) error {
						starts = append(starts, time.Since(began).Round(time.Minute))
						time.Sleep(2 * time.Minute)
						return nil
					}))
				}
				s, err := lockcron.NewScheduler(locker.With(lock.WithMinHold(50*time.Minute)), gocron.WithLocation(time.UTC))
				require.NoError(t, err)
				job, err := s.NewJob(gocron.CronJob("0 * * * *", false), gocron.NewTask(work), gocron.WithName("job"))
				require.NoError(t, err)
				s.Start()
				if time.Sleep(c.at); c.runNow {
					require.NoError(t, job.RunNow())
				} else {
					work()
				}
				time.Sleep(150*time.Minute - time.Since(began))
				require.NoError(t, s.Shutdown())
				require.Equal(t, c.want, starts)
			})
		})
	}
}

func TestCampaignRunsIntervalJobOncePerInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := locktest.New(t)
		var runs atomic.Int32
		for range 3 {
			defer start(t, store, time.Minute, func() { runs.Add(1) })()
			time.Sleep(17 * time.Second)
		}
		time.Sleep(3 * time.Minute)
		require.EqualValues(t, 4, runs.Load())
	})
}

func TestCampaignExampleRunsThroughFrequentDeployments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, stop := locktest.New(t), func() {}
		var runs atomic.Int32
		time.Sleep(time.Minute)
		for range 6 {
			stopNext := startSchedule(t, store, onTheHour, func() { runs.Add(1) })
			time.Sleep(time.Minute)
			stop()
			stop = stopNext
			time.Sleep(39 * time.Minute)
		}
		stop()
		require.EqualValues(t, 4, runs.Load())
	})
}

func TestSchedulerWarnsOnceOfSharedName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logged := captureLog(t)
		s, err := lockcron.NewScheduler(lock.NewWithStore(locktest.New(t)))
		require.NoError(t, err)
		defer func() { assert.NoError(t, s.Shutdown()) }()
		warnings := func() int {
			time.Sleep(4*time.Minute + time.Second)
			synctest.Wait()
			return strings.Count(logged.String(), "gocron.WithName")
		}
		everyMinute, bill := gocron.CronJob("* * * * *", false), func(string) {}

		job, err := s.NewJob(everyMinute, gocron.NewTask(bill, "a"))
		require.NoError(t, err)
		s.Start()
		require.Zero(t, warnings(), "one job")

		_, err = s.Update(job.ID(), everyMinute, gocron.NewTask(bill, "b"))
		require.NoError(t, err)
		require.Zero(t, warnings(), "an updated job")

		require.NoError(t, s.StopJobs())
		s.Start()
		require.Zero(t, warnings(), "a restarted scheduler")

		for _, customer := range []string{"c", "d"} {
			_, err = s.NewJob(everyMinute, gocron.NewTask(bill, customer))
			require.NoError(t, err)
		}
		require.Equal(t, 1, warnings())
		require.Contains(t, logged.String(), job.Name())
	})
}
