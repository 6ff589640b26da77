package lockcron_test

// These tests pin what this package relies on in gocron, and use none of its code.

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"
)

// A probe is a locker that calls a function, and grants the lock unless that fails.
type probe func(ctx context.Context) error

func (p probe) Lock(ctx context.Context, _ string) (gocron.Lock, error) { return p, p(ctx) }
func (probe) Unlock(context.Context) error                              { return nil }

// Each run is 20 s late. Lock must see its time first and the next time second, and no time of an earlier run.
func TestGocronListsDueTimesDuringLock(t *testing.T) {
	type options = []gocron.SchedulerOption
	for mode, opts := range map[string]options{
		"plain":                 nil,
		"singleton, wait":       {gocron.WithGlobalJobOptions(queued)},
		"singleton, reschedule": {gocron.WithGlobalJobOptions(gocron.WithSingletonMode(gocron.LimitModeReschedule))},
		"limit, wait":           {limit(1)},
		"limit, reschedule":     {gocron.WithLimitConcurrentJobs(1, gocron.LimitModeReschedule)},
	} {
		for kind, def := range everyMinute {
			for outcome, refusal := range map[string]error{"granted": nil, "refused": errors.New("held")} {
				t.Run(mode+"/"+kind+"/"+outcome, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						s, err := gocron.NewScheduler(append(opts, lateBy(20*time.Second))...)
						require.NoError(t, err)
						var job gocron.Job
						var got []time.Duration
						began := time.Now()
						job, err = s.NewJob(def, gocron.NewTask(func() {}), gocron.WithDistributedJobLocker(
							probe(func(context.Context) error {
								times, err := job.NextRuns(2)
								for _, due := range times {
									got = append(got, due.Sub(began))
								}
								return errors.Join(err, refusal)
							})))
						require.NoError(t, err)
						s.Start()
						time.Sleep(210 * time.Second)
						require.NoError(t, s.Shutdown())
						require.Equal(t, seconds(60, 120, 120, 180, 180, 240), got)
					})
				})
			}
		}
	}
}

func TestGocronListsTimeOfRunAtStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := gocron.NewScheduler()
		require.NoError(t, err)
		var job gocron.Job
		var due time.Time
		job, err = s.NewJob(hourly, gocron.NewTask(func() {}), atOnce, gocron.WithDistributedJobLocker(
			probe(func(context.Context) (err error) {
				due, err = job.NextRun()
				return err
			})))
		require.NoError(t, err)
		time.Sleep(time.Minute)
		s.Start()
		synctest.Wait()
		require.NoError(t, s.Shutdown())
		require.WithinDuration(t, time.Now(), due, 0)
	})
}

func TestGocronGivesEachJobItsOwnContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		contexts := make(chan context.Context, 10)
		s, err := gocron.NewScheduler(gocron.WithGlobalJobOptions(gocron.WithContext(t.Context()),
			gocron.WithDistributedJobLocker(probe(func(ctx context.Context) error { contexts <- ctx; return nil }))))
		require.NoError(t, err)
		first, err := s.NewJob(hourly, gocron.NewTask(func() {}))
		require.NoError(t, err)
		second, err := s.NewJob(hourly, gocron.NewTask(func() {}))
		require.NoError(t, err)
		s.Start()
		contextOf := func(job gocron.Job) context.Context {
			require.NoError(t, job.RunNow())
			return <-contexts
		}
		ctx := contextOf(first)
		require.Same(t, ctx, contextOf(first))
		require.NotSame(t, ctx, contextOf(second))
		_, err = s.Update(first.ID(), hourly, gocron.NewTask(func() {}))
		require.NoError(t, err)
		require.Error(t, ctx.Err())
		require.NoError(t, s.Shutdown())
	})
}
