package lockcron_test

// This file has the helpers with which a test runs several schedulers, each of which stands for a process.

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jonboulle/clockwork"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/lockcron"
	"github.com/lock/lock/redlock"
)

var (
	minutely = gocron.CronJob("* * * * *", false)
	hourly   = gocron.CronJob("0 * * * *", false)
	atOnce   = gocron.WithStartAt(gocron.WithStartImmediately())
	queued   = gocron.WithSingletonMode(gocron.LimitModeWait)

	everyMinute = map[string]gocron.JobDefinition{"cron": minutely, "interval": gocron.DurationJob(time.Minute)}
)

// A world has the servers of a test, and records the runs of its jobs.
type world struct {
	t       *testing.T
	began   time.Time
	locker  func(...lock.Option) *lock.Locker // of a new process
	servers []*crashable                      // in virtual time only

	mu     sync.Mutex
	starts map[string][]time.Duration // since began, by the label of the task
}

func newWorld(t *testing.T, locker func(...lock.Option) *lock.Locker) *world {
	return &world{t: t, began: time.Now(), locker: locker, starts: map[string][]time.Duration{}}
}

// onRedis runs test in virtual time, which begins at midnight.
func onRedis(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		server := newCrashable(t)
		w := newWorld(t, server.locker)
		w.servers = []*crashable{server}
		test(t, w)
	})
}

// onRedlock is like onRedis, with three nodes.
func onRedlock(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		servers := []*crashable{newCrashable(t), newCrashable(t), newCrashable(t)}
		w := newWorld(t, func(opts ...lock.Option) *lock.Locker {
			var nodes []redis.UniversalClient
			for i, server := range servers {
				nodes = append(nodes, server.proxy.Client(t, func(o *redis.Options) { o.Addr = fmt.Sprint("node:", i) }))
			}
			return redlock.New(nodes, lock.WithLogger(slog.New(slog.DiscardHandler))).With(opts...)
		})
		w.servers = servers
		test(t, w)
	})
}

func onEachStore(t *testing.T, test func(*testing.T, *world)) {
	t.Run("Redis", func(t *testing.T) { onRedis(t, test) })
	t.Run("Redlock", func(t *testing.T) { onRedlock(t, test) })
}

// process starts a scheduler with a Locker of its own.
func (w *world) process(opts ...gocron.SchedulerOption) *lockcron.Scheduler {
	return w.scheduler(w.locker(), opts...)
}

// scheduler starts a scheduler that runs until the test ends, unless it is shut down earlier.
func (w *world) scheduler(l *lock.Locker, opts ...gocron.SchedulerOption) *lockcron.Scheduler {
	opts = append(opts, gocron.WithLocation(time.UTC), gocron.WithStopTimeout(24*time.Hour))
	s, err := lockcron.NewScheduler(l, opts...)
	require.NoError(w.t, err)
	s.Start()
	w.t.Cleanup(func() {
		if w.servers != nil {
			synctest.Wait() // gocron times out if a second Shutdown follows the first at once
		}
		assert.NoError(w.t, s.Shutdown())
	})
	return s
}

// task records its start under label, and takes the given time.
func (w *world) task(label string, length time.Duration) gocron.Task {
	return gocron.NewTask(func() {
		w.mu.Lock()
		w.starts[label] = append(w.starts[label], time.Since(w.began))
		w.mu.Unlock()
		time.Sleep(length)
	})
}

// add adds a job whose name is its label, unless opts give it another.
func (w *world) add(
	s gocron.Scheduler, def gocron.JobDefinition, label string, length time.Duration, opts ...gocron.JobOption,
) gocron.Job {
	job, err := s.NewJob(def, w.task(label, length), append([]gocron.JobOption{gocron.WithName(label)}, opts...)...)
	require.NoError(w.t, err)
	return job
}

// at returns the definition of a job that is due at the given times since began.
func (w *world) at(offsets ...time.Duration) gocron.JobDefinition {
	var times []time.Time
	for _, d := range offsets {
		times = append(times, w.began.Add(d))
	}
	return gocron.OneTimeJob(gocron.OneTimeJobStartDateTimes(times...))
}

func (w *world) sleepUntil(d time.Duration) { time.Sleep(time.Until(w.began.Add(d))) }

// runs returns when the runs with a label have started.
func (w *world) runs(label string) []time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.starts[label])
}

// lateBy stands for a process that reaches each run late, or whose clock is behind.
func lateBy(d time.Duration) gocron.SchedulerOption {
	return gocron.WithClock(lateClock{clockwork.NewRealClock(), d})
}

type lateClock struct {
	clockwork.Clock
	by time.Duration
}

func (c lateClock) AfterFunc(d time.Duration, f func()) clockwork.Timer {
	return c.Clock.AfterFunc(d+c.by, f)
}

func limit(n uint) gocron.SchedulerOption {
	return gocron.WithLimitConcurrentJobs(n, gocron.LimitModeWait)
}

// seconds returns its arguments as durations.
func seconds(all ...float64) (durations []time.Duration) {
	for _, s := range all {
		durations = append(durations, time.Duration(s*float64(time.Second)).Round(time.Millisecond))
	}
	return durations
}
