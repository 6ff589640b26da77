package lockcron_test

// These tests check the limits and remedies that docs/jobs.md lists for gocron's schedules and options.

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/lockcron"
)

func TestIntervalRunsCanBeCloseOrAlmostTwoIntervalsApart(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		def, first := gocron.DurationJob(time.Minute), w.process()
		w.add(first, def, "job", 0)
		w.sleepUntil(59 * time.Second)
		w.add(w.process(), def, "job", 0)
		w.sleepUntil(61 * time.Second)
		require.NoError(t, first.Shutdown())
		w.sleepUntil(121 * time.Second)
		w.add(w.process(), def, "job", 0)
		w.sleepUntil(200 * time.Second)
		require.Equal(t, seconds(60, 179, 181), w.runs("job"))
	})
}

// Three processes start one after another.
func TestRemediesForOptionsThatApplyInEachProcess(t *testing.T) {
	const day = 24 * time.Hour
	midnight := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	otherDay := gocron.DailyJob(2, gocron.NewAtTimes(gocron.NewAtTime(0, 0, 0)))
	start := gocron.WithStartAt(gocron.WithStartDateTimePast(midnight))
	grace := []gocron.JobOption{start, gocron.WithStartAtGrace(time.Minute)}
	stop := gocron.WithStopAt(gocron.WithStopDateTime(midnight.Add(150 * time.Minute)))
	for name, c := range map[string]struct {
		def         gocron.JobDefinition
		opts        []gocron.JobOption
		hold        time.Duration
		apart, ends time.Duration
		want        int
	}{
		"every other day": {otherDay, nil, 0, day + time.Hour, 11 * day, 8},
		"every day, hold": {gocron.CronJob("@daily", false), nil, 45 * time.Hour, day + time.Hour, 11 * day, 5},
		"grace":           {hourly, grace, 0, 10 * time.Second, time.Minute, 3},
		"grace, hold":     {hourly, grace, 2 * time.Minute, 10 * time.Second, time.Minute, 1},
		"limited runs":    {hourly, []gocron.JobOption{gocron.WithLimitedRuns(2)}, 0, 10 * time.Second, day, 6},
		"stop time":       {hourly, []gocron.JobOption{stop}, 0, 10 * time.Second, day, 2},
	} {
		t.Run(name, func(t *testing.T) {
			onRedis(t, func(t *testing.T, w *world) {
				for range 3 {
					time.Sleep(c.apart)
					w.add(w.process().With(lock.WithMinHold(c.hold)), c.def, "job", 0, c.opts...)
				}
				w.sleepUntil(c.ends - time.Second)
				require.Len(t, w.runs("job"), c.want)
			})
		})
	}
}

// The job takes 20 s, and should then rest for a minute.
func TestOnlyCampaignKeepsRestAfterCompletion(t *testing.T) {
	for _, elect := range []bool{false, true} {
		onRedis(t, func(t *testing.T, w *world) {
			for range 3 {
				var opts []gocron.SchedulerOption
				if elect {
					opts = append(opts, gocron.WithDistributedElector(lockcron.Campaign(t.Context(), w.locker(), "cron")))
				}
				w.add(w.process(opts...), gocron.DurationJob(time.Minute), "job", 20*time.Second,
					gocron.WithIntervalFromCompletion())
				time.Sleep(17 * time.Second)
			}
			w.sleepUntil(590 * time.Second)
			runs, shortest := w.runs("job"), time.Hour
			for i := 1; i < len(runs); i++ {
				shortest = min(shortest, runs[i]-runs[i-1])
			}
			require.Equal(t, elect, shortest == 80*time.Second, runs)
		})
	}
}

func TestProcessThatDeclinesRunsMustStopItsJobs(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		decline := gocron.BeforeJobRunsSkipIfBeforeFuncErrors(func(uuid.UUID, string) error { return errors.New("no") })
		broken := w.process()
		w.add(broken, gocron.DurationJob(time.Minute), "job", 0, gocron.WithEventListeners(decline))
		w.sleepUntil(17 * time.Second)
		w.add(w.process(), gocron.DurationJob(time.Minute), "job", 0)
		w.sleepUntil(150 * time.Second)
		require.NoError(t, broken.StopJobs())
		w.sleepUntil(5 * time.Minute)
		require.Equal(t, seconds(197, 257), w.runs("job"))
	})
}

// The broken process is always due first.
func TestOnceNeedsJobWithoutLockerToPassBrokenProcess(t *testing.T) {
	for disabled, want := range map[bool]int{false: 0, true: 3} {
		onRedis(t, func(t *testing.T, w *world) {
			succeeded := make(chan int, 100)
			for late, result := range map[time.Duration]error{0: errors.New("broken"), time.Millisecond: nil} {
				l := w.locker()
				task := gocron.NewTask(func(ctx context.Context) {
					hour := time.Now().UTC().Hour()
					if l.Once(ctx, fmt.Sprint("job:", hour), 2*time.Hour, func(context.Context) error { return result }) == nil {
						succeeded <- hour
					}
				})
				_, err := w.scheduler(l, lateBy(late)).NewJob(gocron.CronJob("*/20 * * * *", false), task,
					gocron.WithName("job"), gocron.WithDisabledDistributedJobLocker(disabled))
				require.NoError(t, err)
			}
			w.sleepUntil(170 * time.Minute)
			require.Len(t, succeeded, want)
		})
	}
}

func TestTryAcquireReportsWhatRunNowDoesNot(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		l := w.locker()
		job := w.add(w.scheduler(l), minutely, "job", 20*time.Second)
		w.sleepUntil(70 * time.Second)
		require.NoError(t, job.RunNow())
		_, err := l.TryAcquire(t.Context(), "job")
		require.ErrorIs(t, err, lock.ErrHeld)
		w.sleepUntil(110 * time.Second)
		lk, err := l.TryAcquire(t.Context(), "job")
		require.NoError(t, err)
		assert.NoError(t, lk.Do(func(context.Context) error { w.sleepUntil(130 * time.Second); return nil }))
		w.sleepUntil(190 * time.Second)
		require.Equal(t, seconds(60, 180), w.runs("job"))
	})
}
