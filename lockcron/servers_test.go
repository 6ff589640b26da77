package lockcron_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/redlock"
)

// deployments start real servers, and return a function that makes a process's Locker.
var deployments = map[string]func(*testing.T) func(...lock.Option) *lock.Locker{
	"Redis": func(t *testing.T) func(...lock.Option) *lock.Locker {
		server := redistest.Start(t, redistest.Redis7)
		return func(opts ...lock.Option) *lock.Locker { return lock.New(server.Client(t), opts...) }
	},
	"Sentinel": func(t *testing.T) func(...lock.Option) *lock.Locker {
		sentinel := redistest.StartSentinel(t)
		return func(opts ...lock.Option) *lock.Locker { return lock.New(sentinel.Client(t), opts...) }
	},
	"Cluster": func(t *testing.T) func(...lock.Option) *lock.Locker {
		cluster := redistest.StartCluster(t, redistest.Redis7, 3)
		return func(opts ...lock.Option) *lock.Locker { return lock.New(cluster.Client(t), opts...) }
	},
	"Redlock": func(t *testing.T) func(...lock.Option) *lock.Locker {
		var servers []*redistest.Server
		for range 3 {
			servers = append(servers, redistest.Start(t, redistest.Redis7))
		}
		return func(opts ...lock.Option) *lock.Locker {
			var nodes []redis.UniversalClient
			for _, server := range servers {
				nodes = append(nodes, server.Client(t))
			}
			return redlock.New(nodes, opts...)
		}
	},
}

// An adder adds a job that is due once. The test waits until it has run or been skipped.
type adder func(s gocron.Scheduler, def gocron.JobDefinition, label string, opts ...gocron.JobOption)

// Each scenario adds jobs that are due from w.began on, and returns how often each label must run.
var scenarios = map[string]func(w *world, add adder) map[string]int{
	"late process": func(w *world, add adder) map[string]int {
		add(w.process(), w.at(0), "job")
		add(w.process(lateBy(2500*time.Millisecond)), w.at(0), "job")
		return map[string]int{"job": 1}
	},
	"limit": func(w *world, add adder) map[string]int {
		want := map[string]int{}
		for range 3 {
			s := w.process(limit(2))
			for job := range 20 {
				add(s, w.at(0), fmt.Sprint(job))
				want[fmt.Sprint(job)] = 1
			}
		}
		return want
	},
	"interval": func(w *world, add adder) map[string]int {
		const every = 6 * time.Second
		first := w.began.Add(every).Truncate(every)
		for i := range time.Duration(3) {
			start := gocron.WithStartAt(gocron.WithStartDateTime(first.Add(i * time.Second)))
			add(w.process(), gocron.DurationJob(every), "job", start, gocron.WithStopAt(
				gocron.WithStopDateTime(first.Add(every))))
		}
		return map[string]int{"job": 1}
	},
	"shared name": func(w *world, add adder) map[string]int {
		for range 3 {
			l := w.locker()
			for _, label := range []string{"a", "b", "c"} {
				add(w.scheduler(l), w.at(0), label, gocron.WithName("job"))
			}
		}
		return map[string]int{"a": 1, "b": 1, "c": 1}
	},
	"several runs in a second": func(w *world, add adder) map[string]int {
		s := w.process(limit(1))
		add(s, w.at(0), "job")
		for i, due := range seconds(0.25, 0.5, 1, 1.25, 2) {
			add(s, w.at(due), fmt.Sprint(i), gocron.WithName("job"))
		}
		return map[string]int{"job": 1, "0": 1, "1": 1, "2": 1, "3": 1, "4": 1}
	},
}

func TestEachTimeRunsOnceOnRealServers(t *testing.T) {
	for deployment, start := range deployments {
		t.Run(deployment, func(t *testing.T) {
			t.Parallel()
			locker := start(t)
			for name, scenario := range scenarios {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					prefix := lock.WithPrefix(uuid.NewString())
					w := newWorld(t, func(...lock.Option) *lock.Locker { return locker(prefix) })
					w.began = w.began.Add(4 * time.Second).Truncate(time.Second)
					var calls sync.WaitGroup
					want := scenario(w, func(s gocron.Scheduler, def gocron.JobDefinition, label string, opts ...gocron.JobOption) {
						calls.Add(1)
						w.add(s, def, label, 300*time.Millisecond, append(opts, gocron.WithEventListeners(
							gocron.AfterJobRuns(func(uuid.UUID, string) { calls.Done() }),
							gocron.AfterLockError(func(uuid.UUID, string, error) { calls.Done() })))...)
					})
					calls.Wait()
					for label, n := range want {
						require.Len(t, w.runs(label), n, label)
					}
				})
			}
		})
	}
}
