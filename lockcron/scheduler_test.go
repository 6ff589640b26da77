package lockcron_test

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/jonboulle/clockwork"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/lockcron"
)

const noScheduledTime = "gives no scheduled time"

func TestSchedulerReportsBadInput(t *testing.T) {
	_, err := lockcron.NewScheduler(nil)
	require.ErrorContains(t, err, "needs a Locker")
	onRedis(t, func(t *testing.T, w *world) {
		_, err = lockcron.NewScheduler(w.locker(), gocron.WithLocation(nil))
		require.ErrorIs(t, err, gocron.ErrWithLocationNil)

		s := w.process()
		job := w.add(s, minutely, "job", 0)
		bad, err := s.Update(job.ID(), gocron.CronJob("never", false), w.task("job", 0))
		require.ErrorIs(t, err, gocron.ErrCronJobParse)
		require.Nil(t, bad)
		require.Panics(t, func() { s.With(lock.WithTTL(-1)) })
		w.sleepUntil(90 * time.Second)
		require.Len(t, w.runs("job"), 1)
	})
}

func TestWithChangesOnlyJobsOfView(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		s := w.process()
		view := s.With(lock.WithPrefix("view:"))
		w.add(view, minutely, "added", time.Second)
		w.add(s, minutely, "plain", time.Second)
		id := w.add(s, minutely, "updated", 0).ID()
		_, err := view.Update(id, minutely, w.task("", time.Second), gocron.WithName("updated"))
		require.NoError(t, err)
		w.sleepUntil(60500 * time.Millisecond)
		require.Subset(t, w.servers[0].mini.Keys(), []string{"view:lock:added", "lock:plain", "view:lock:updated"})
		require.Len(t, view.Jobs(), 3)
	})
}

func TestJobWithDisabledLockerRunsInEveryProcess(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		for range 3 {
			w.add(w.process(), minutely, "job", time.Second, gocron.WithDisabledDistributedJobLocker(true))
		}
		w.sleepUntil(90 * time.Second)
		require.Len(t, w.runs("job"), 3)
		require.Empty(t, w.servers[0].mini.Keys())
	})
}

func TestMarkLastsUntilAfterNextRun(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, c := range map[string]struct {
		def  func(*world) gocron.JobDefinition
		want time.Duration
	}{
		"cron":     {func(*world) gocron.JobDefinition { return hourly }, 62 * time.Minute},
		"interval": {func(*world) gocron.JobDefinition { return gocron.DurationJob(time.Hour) }, 122 * time.Minute},
		"last run": {func(w *world) gocron.JobDefinition { return w.at(time.Hour) }, time.Hour},
		"too long": {func(w *world) gocron.JobDefinition { return w.at(time.Hour, 20*year) }, 10 * year},
	} {
		t.Run(name, func(t *testing.T) {
			onRedis(t, func(t *testing.T, w *world) {
				w.add(w.process().With(lock.WithMaxHold(time.Minute)), c.def(w), "job", 0)
				w.sleepUntil(time.Hour)
				synctest.Wait()
				require.InDelta(t, c.want, w.servers[0].mini.TTL("lock:job@due:946688400{lock:job}"), float64(time.Second))
			})
		})
	}
}

func TestSkippedRunLeavesNoMinHold(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		w.add(w.process().With(lock.WithMinHold(10*time.Minute)), hourly, "job", 0)
		w.add(w.process(lateBy(20*time.Minute)).With(lock.WithMinHold(50*time.Minute)), hourly, "job", 0)
		w.sleepUntil(130 * time.Minute)
		require.Equal(t, []time.Duration{time.Hour, 2 * time.Hour}, w.runs("job"))
	})
}

// The second job finds the first one's hold, and must not wait for it, as its own would then skip the next run.
func TestMinHoldSkipsSecondJobWithName(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		captureLog(t)
		s := w.process().With(lock.WithMinHold(50 * time.Minute))
		w.add(s, hourly, "job", 0)
		w.add(s, hourly, "job", 0)
		w.sleepUntil(179 * time.Minute)
		require.Equal(t, []time.Duration{time.Hour, 2 * time.Hour}, w.runs("job"))
	})
}

// Twenty runs are due within 20 s, and each takes about 10 s.
func TestBacklogRunsInFull(t *testing.T) {
	const length = 10010 * time.Millisecond // gocron can add a run if one ends at the very instant that another is due
	var due []time.Duration
	for i := range time.Duration(20) {
		due = append(due, (i+1)*time.Second)
	}
	for _, singleton := range []bool{true, false} {
		t.Run(fmt.Sprint("singleton=", singleton), func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *world) {
				logged := captureLog(t)
				if singleton {
					w.add(w.process(), w.at(due...), "job", length, queued)
				} else {
					w.add(w.process(limit(1)), w.at(due...), "job", length)
				}
				w.sleepUntil(time.Hour)
				require.Len(t, w.runs("job"), 20)
				require.Empty(t, logged.String())
			})
		})
	}
}

// gocron forgets the times that pass while Lock waits for Redis, or while a listener delays the job's start.
func TestQueuedRunsKeepTimesThatGocronForgets(t *testing.T) {
	slowStart := gocron.WithEventListeners(gocron.BeforeJobRuns(func(uuid.UUID, string) { time.Sleep(3 * time.Second) }))
	for name, add := range map[string]func(*world){
		"slow Lock": func(w *world) {
			w.servers[0].proxy.On(isMark, redistest.DelayReply(900*time.Millisecond)).Times(4)
			w.add(w.process(), w.at(seconds(1, 2, 3)...), "job", 0, queued)
		},
		"slow listener": func(w *world) { w.add(w.process(), w.at(seconds(1, 2)...), "job", 0, queued, slowStart) },
	} {
		t.Run(name, func(t *testing.T) {
			onRedis(t, func(t *testing.T, w *world) {
				logged := captureLog(t)
				add(w)
				w.sleepUntil(20 * time.Second)
				require.Contains(t, w.servers[0].mini.Keys(), "lock:job@due:946684802{lock:job}")
				require.NotContains(t, logged.String(), noScheduledTime)
			})
		})
	}
}

// The release takes until after its next run is due.
func TestSlowReleaseLosesNoRun(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		captureLog(t)
		_, err := w.process().NewJob(gocron.CronJob(everySecond, true), w.task("job", 600*time.Millisecond),
			gocron.WithName("job"), gocron.WithEventListeners(gocron.AfterJobRuns(func(uuid.UUID, string) {
				w.servers[0].proxy.On(redistest.Arg("lock:job"), redistest.DelayReply(450*time.Millisecond)).Times(1)
			})))
		require.NoError(t, err)
		w.sleepUntil(5500 * time.Millisecond)
		require.Len(t, w.runs("job"), 5)
		require.Greater(t, w.runs("job")[1], 2*time.Second, "it has waited for the release")
	})
}

func TestTwoSchedulersOnOneLockerRunAllJobs(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		captureLog(t)
		for range 2 {
			l := w.locker()
			first, second := w.scheduler(l), w.scheduler(l.With(lock.WithTTL(time.Minute)))
			for label, s := range map[string]gocron.Scheduler{"a": first, "b": first, "c": second} {
				w.add(s, minutely, label, 2*time.Second, gocron.WithName("job"))
			}
		}
		w.sleepUntil(630 * time.Second)
		for _, label := range []string{"a", "b", "c"} {
			require.Len(t, w.runs(label), 10, label)
		}
	})
}

func TestMarkOfProcessOutlivesRemovedJob(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		s, now := w.process(), gocron.OneTimeJob(gocron.OneTimeJobStartImmediately())
		for range 9 {
			w.add(s, now, "job", 0, gocron.WithLimitedRuns(1))
			time.Sleep(100 * time.Millisecond)
			require.Empty(t, s.Jobs())
			runtime.GC()
		}
		require.Len(t, w.runs("job"), 9)
	})
}

// In both processes, the job's first or second run is queued behind a long job when the job is updated.
func TestUpdateKeepsQueuedRun(t *testing.T) {
	for name, def := range everyMinute {
		for due, want := range map[time.Duration][]time.Duration{
			time.Minute: seconds(70, 125), 2 * time.Minute: seconds(130, 185),
		} {
			t.Run(fmt.Sprint(name, "/", due), func(t *testing.T) {
				onEachStore(t, func(t *testing.T, w *world) {
					logged := captureLog(t)
					for i := range time.Duration(2) {
						s := w.process(limit(1))
						w.add(s, w.at(due-10*time.Second), fmt.Sprint("long", i), (i+2)*10*time.Second)
						id := w.add(s, def, "job", 0).ID()
						time.AfterFunc(time.Until(w.began.Add(due+5*time.Second)), func() {
							_, err := s.Update(id, gocron.DurationJob(time.Minute), w.task("updated", 0), gocron.WithName("job"))
							assert.NoError(t, err)
						})
						time.Sleep(time.Second)
					}
					w.sleepUntil(due + 70*time.Second)
					require.Equal(t, want, w.runs("updated"))
					require.Empty(t, logged.String())
				})
			})
		}
	}
}

// The old job has no timer left, so gocron has dropped it when it reports the new one.
func TestQueuedRunOutlivesCollectionDuringUpdate(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		s := w.process(limit(1), gocron.WithSchedulerMonitor(monitor{onAdd: func(gocron.Job) { runtime.GC() }}))
		w.add(s, w.at(50*time.Second), "long", 20*time.Second)
		id := w.add(s, w.at(time.Minute), "job", 0).ID()
		w.sleepUntil(65 * time.Second)
		_, err := s.Update(id, hourly, w.task("job", 0), gocron.WithName("job"))
		require.NoError(t, err)
		w.sleepUntil(80 * time.Second)
		require.Contains(t, w.servers[0].mini.Keys(), "lock:job@due:946684860{lock:job}")
	})
}

func TestUpdateJustBeforeTickLeavesItToOthers(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		w.add(w.process(), minutely, "job", 0)
		s := w.process()
		id := w.add(s, minutely, "job", 0).ID()
		w.sleepUntil(59950 * time.Millisecond)
		_, err := s.Update(id, hourly, w.task("job", 0), gocron.WithName("job"), atOnce)
		require.NoError(t, err)
		w.sleepUntil(70 * time.Second)
		require.Equal(t, seconds(59.95, 60), w.runs("job"))
	})
}

func TestUpdateAfterShutdownIsPrompt(t *testing.T) {
	for _, shutDown := range []func(gocron.Scheduler) error{
		gocron.Scheduler.Shutdown, func(s gocron.Scheduler) error { return s.ShutdownWithContext(context.Background()) },
	} {
		onRedis(t, func(t *testing.T, w *world) {
			s := w.process()
			id := w.add(s, minutely, "job", 0).ID()
			require.NoError(t, shutDown(s))
			_, err := s.Update(id, hourly, w.task("job", 0))
			require.NoError(t, err)
			require.Zero(t, time.Since(w.began))
		})
	}
}

func TestFakeClockRunsEveryTick(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, offset := range []time.Duration{-year, -3 * time.Hour, 0, year} {
		for name, def := range map[string]gocron.JobDefinition{"cron": hourly, "interval": gocron.DurationJob(time.Hour)} {
			t.Run(fmt.Sprint(offset, "/", name), func(t *testing.T) {
				onRedis(t, func(t *testing.T, w *world) {
					logged := captureLog(t)
					clock := clockwork.NewFakeClockAt(time.Now().Add(offset))
					w.add(w.process(gocron.WithClock(clock)), def, "job", 0)
					for range 10 {
						clock.Advance(time.Hour)
						time.Sleep(time.Millisecond)
					}
					require.Len(t, w.runs("job"), 10)
					require.LessOrEqual(t, strings.Count(logged.String(), "\n"), 1)
					require.True(t, offset < 0 || strings.Contains(logged.String(), noScheduledTime))
				})
			})
		}
	}
}

// Shutdown meets Lock at any of its steps, and does not wait for a scheduler that no longer replies.
func TestShutdownDuringLockIsPrompt(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		captureLog(t)
		l := w.locker()
		for round := range 200 {
			s := w.scheduler(l)
			for job := range 5 {
				w.add(s, gocron.CronJob(everySecond, true), fmt.Sprint(job), 0)
			}
			time.Sleep(time.Second)
			for range round {
				runtime.Gosched()
			}
			began := time.Now()
			require.NoError(t, s.Shutdown())
			require.Less(t, time.Since(began), time.Second/2)
		}
	})
}

// A forgetfulStore grants every lock, and so needs no memory.
type forgetfulStore struct{ lock.Store }

func (forgetfulStore) Acquire(context.Context, driver.AcquireRequest) (driver.AcquireReply, error) {
	return driver.AcquireReply{}, nil
}

func (forgetfulStore) Release(context.Context, driver.ReleaseRequest) (driver.ReleaseReply, error) {
	return driver.ReleaseReply{}, nil
}

func TestRemovedJobsLeaveNoMemory(t *testing.T) {
	const jobs = 2000
	synctest.Test(t, func(t *testing.T) {
		s, err := lockcron.NewScheduler(lock.NewWithStore(forgetfulStore{}))
		require.NoError(t, err)
		s.Start()
		var runs atomic.Int32
		churn := func() (heap uint64) {
			for i := range jobs {
				_, err := s.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()),
					gocron.NewTask(func() { runs.Add(1) }), gocron.WithName(uuid.NewString()), gocron.WithLimitedRuns(1))
				require.NoError(t, err)
				if time.Sleep(100 * time.Millisecond); i%100 == 0 {
					runtime.GC() // or the registries' maps stay as large as their peak
				}
			}
			time.Sleep(time.Minute)
			var stats runtime.MemStats
			runtime.GC()
			runtime.GC()
			runtime.ReadMemStats(&stats)
			return stats.HeapAlloc
		}
		before, after := churn(), churn()
		require.NoError(t, s.Shutdown())
		require.EqualValues(t, 2*jobs, runs.Load())
		require.Less(t, after, before+30*jobs)
	})
}
