package lockcron_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"
)

func TestRunNowNearTickRunsBesideIt(t *testing.T) {
	const ms = time.Millisecond
	for _, offset := range []time.Duration{-1500 * ms, -150 * ms, -50 * ms, 50 * ms, 1500 * ms} {
		t.Run(offset.String(), func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *world) {
				logged := captureLog(t)
				w.add(w.process(), minutely, "job", 5*ms)
				s := w.process(lateBy(10 * ms))
				w.add(s, minutely, "job", 5*ms)
				w.sleepUntil(time.Minute + offset)
				require.NoError(t, s.Jobs()[0].RunNow())
				w.sleepUntil(130 * time.Second)
				require.Len(t, w.runs("job"), 3)
				require.Empty(t, logged.String())
			})
		})
	}
}

// The other process is a little early, so it has the lock at each tick.
func TestRunNowJustBeforeTickLeavesTickToOthers(t *testing.T) {
	const ms = time.Millisecond
	for name, def := range everyMinute {
		for _, before := range []time.Duration{10 * ms, 50 * ms, 100 * ms, 101 * ms} {
			t.Run(fmt.Sprint(name, "/", before), func(t *testing.T) {
				onEachStore(t, func(t *testing.T, w *world) {
					for _, server := range w.servers {
						server.proxy.Latency(ms / 2)
					}
					w.add(w.process(), def, "job", ms)
					job := w.add(w.process(lateBy(ms/4)), def, "job", ms)
					for tick := time.Minute; tick <= 10*time.Minute; tick += time.Minute {
						w.sleepUntil(tick - before)
						require.NoError(t, job.RunNow())
					}
					time.Sleep(time.Second)
					require.Len(t, w.runs("job"), 20)
				})
			})
		}
	}
}

// A call of a monitor's Job has no scheduled time.
func TestMarksOfRunNowDoNotPileUp(t *testing.T) {
	for _, ofMonitor := range []bool{false, true} {
		onRedis(t, func(t *testing.T, w *world) {
			captureLog(t)
			var job gocron.Job
			s := w.process(gocron.WithSchedulerMonitor(monitor{onAdd: func(j gocron.Job) { job = j }}))
			if added := w.add(s, gocron.DurationJob(24*time.Hour), "job", 0); !ofMonitor {
				job = added
			}
			for range 150 {
				require.NoError(t, job.RunNow())
				time.Sleep(time.Second)
			}
			require.Len(t, w.runs("job"), 150)
			require.InDelta(t, 120, len(w.servers[0].mini.Keys()), 1, "of a monitor: %v", ofMonitor)
		})
	}
}

func TestRunNowInEveryProcessRunsOncePerSecond(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		jobs := []gocron.Job{w.add(w.process(), hourly, "job", 0), w.add(w.process(), hourly, "job", 0)}
		for i, at := range seconds(10, 10.999, 11, 11.5, 11.7) {
			w.sleepUntil(at)
			require.NoError(t, jobs[i%2].RunNow())
		}
		w.sleepUntil(20 * time.Second)
		require.Equal(t, seconds(10, 11, 11.7), w.runs("job"))
		require.InDelta(t, 110*time.Second, w.servers[0].mini.TTL("lock:job@due:manual:946684810{lock:job}"), 1e7)
	})
}

func TestRunNowNeedsLock(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		w.add(w.process(), minutely, "job", 20*time.Second)
		job := w.add(w.process(lateBy(time.Second)), minutely, "job", 0)
		w.sleepUntil(70 * time.Second)
		require.NoError(t, job.RunNow())
		w.sleepUntil(110 * time.Second)
		require.Equal(t, seconds(60), w.runs("job"))
	})
}

// busyAround returns a job that is due every minute in two processes. The scheduler
// of the returned one drops whatever is due between two times.
func busyAround(w *world, from, until time.Duration) gocron.Job {
	w.add(w.process(), minutely, "job", 0)
	s := w.process(gocron.WithLimitConcurrentJobs(1, gocron.LimitModeReschedule), lateBy(10*time.Millisecond))
	w.add(s, w.at(from), "long", until-from)
	return w.add(s, minutely, "job", 0)
}

func TestRunNowAfterDroppedTickRuns(t *testing.T) {
	onEachStore(t, func(t *testing.T, w *world) {
		job := busyAround(w, 50*time.Second, 70*time.Second)
		w.sleepUntil(80 * time.Second)
		require.NoError(t, job.RunNow())
		w.sleepUntil(130 * time.Second)
		require.Equal(t, seconds(60, 80, 120), w.runs("job"))
	})
}

func TestTickAfterDroppedRunNowIsNotRepeated(t *testing.T) {
	for _, at := range seconds(55, 59.5) {
		onRedis(t, func(t *testing.T, w *world) {
			job := busyAround(w, 50*time.Second, 59900*time.Millisecond)
			w.sleepUntil(at)
			require.NoError(t, job.RunNow())
			w.sleepUntil(130 * time.Second)
			require.Equal(t, seconds(60, 120), w.runs("job"))
		})
	}
}

// The tick at 60 is queued in one process and has run in the other. Then RunNow is queued too, or fails.
func TestQueuedTickDoesNotPassForRunNow(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		w.add(w.process(), minutely, "job", 0)
		stall := make(chan struct{})
		s := w.process(limit(1), gocron.WithSchedulerMonitor(monitor{onRemove: func() { <-stall }}))
		w.add(s, w.at(50*time.Second), "long", 30*time.Second)
		job := w.add(s, minutely, "job", 0)
		w.sleepUntil(65 * time.Second)
		require.NoError(t, job.RunNow())
		require.NoError(t, s.RemoveJob(w.add(s, hourly, "removed", 0).ID()))
		require.ErrorIs(t, job.RunNow(), gocron.ErrJobRunNowFailed)
		close(stall)
		w.sleepUntil(110 * time.Second)
		require.Equal(t, seconds(60, 80), w.runs("job"))
	})
}

// A monitor gets gocron's own Job, whose RunNow this package cannot see.
func TestRunNowOfMonitorRuns(t *testing.T) {
	for name, def := range everyMinute {
		t.Run(name, func(t *testing.T) {
			onEachStore(t, func(t *testing.T, w *world) {
				logged := captureLog(t)
				var job gocron.Job
				w.add(w.process(), def, "job", 0)
				watcher := gocron.WithSchedulerMonitor(monitor{onAdd: func(j gocron.Job) { job = j }})
				w.add(w.process(watcher, lateBy(time.Millisecond)), def, "job", 0)
				for _, at := range seconds(10, 70, 80) {
					w.sleepUntil(at)
					require.NoError(t, job.RunNow())
				}
				w.sleepUntil(130 * time.Second)
				require.Equal(t, seconds(10, 60, 70, 80, 120), w.runs("job"))
				require.Equal(t, 1, strings.Count(logged.String(), noScheduledTime))
			})
		})
	}
}

// The job is still running at 120, 180 and 240. Only the last of those is left for calls without a time of their own.
func TestTicksThatFindJobRunningDoNotPileUp(t *testing.T) {
	onRedis(t, func(t *testing.T, w *world) {
		captureLog(t)
		var job gocron.Job
		watcher := gocron.WithSchedulerMonitor(monitor{onAdd: func(j gocron.Job) { job = j }})
		s := w.process(watcher)
		id := w.add(s, minutely, "job", 190*time.Second).ID()
		w.sleepUntil(260 * time.Second)
		_, err := s.Update(id, hourly, w.task("job", 0), gocron.WithName("job"))
		require.NoError(t, err)
		for range 2 {
			require.NoError(t, job.RunNow())
			time.Sleep(time.Second)
		}
		require.ElementsMatch(t, []string{"lock:job@due:946685040{lock:job}", "lock:job@due:946685061{lock:job}"},
			w.servers[0].mini.Keys())
	})
}

// A monitor calls its functions, if they are set, and ignores all other events.
type monitor struct {
	onAdd    func(gocron.Job)
	onRemove func()
}

func (m monitor) JobRegistered(j gocron.Job) {
	if m.onAdd != nil {
		m.onAdd(j)
	}
}

func (m monitor) JobUnregistered(gocron.Job) {
	if m.onRemove != nil {
		m.onRemove()
	}
}

func (monitor) SchedulerStarted()                                   {}
func (monitor) SchedulerStopped()                                   {}
func (monitor) SchedulerShutdown()                                  {}
func (monitor) JobStarted(gocron.Job)                               {}
func (monitor) JobRunning(gocron.Job)                               {}
func (monitor) JobFailed(gocron.Job, error)                         {}
func (monitor) JobCompleted(gocron.Job)                             {}
func (monitor) JobExecutionTime(gocron.Job, time.Duration)          {}
func (monitor) JobSchedulingDelay(gocron.Job, time.Time, time.Time) {}
func (monitor) ConcurrencyLimitReached(string, gocron.Job)          {}
