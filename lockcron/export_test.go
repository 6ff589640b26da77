package lockcron

import (
	"context"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	"github.com/lock/lock"
)

// Adapter lets a test make gocron's calls itself, to choose their moment and see their results.
// Each context and name stand for one job, whose runs are due in the second of their call.
func Adapter(l *lock.Locker) gocron.Locker {
	s := &Scheduler{locker: l, shared: &shared{timetables: newRegistry[uuid.UUID](newTimetable)}}
	s.shared.started.Store(new(time.Now()))
	return &adapter{scheduler: s, jobs: map[adapterKey]*job{}}
}

type adapter struct {
	scheduler *Scheduler
	mu        sync.Mutex
	jobs      map[adapterKey]*job
}

type adapterKey struct {
	ctx  context.Context
	name string
}

func (a *adapter) Lock(ctx context.Context, name string) (gocron.Lock, error) {
	a.mu.Lock()
	j := a.jobs[adapterKey{ctx, name}]
	if j == nil {
		j, _ = a.scheduler.newJob(nil)
		_, _ = j.attach(untimedJob{id: uuid.New(), name: name}, nil)
		j.warnedUntimed.Do(func() {})
		a.jobs[adapterKey{ctx, name}] = j
	}
	a.mu.Unlock()
	return j.Lock(ctx, name)
}

// An untimedJob has no scheduled times.
type untimedJob struct {
	gocron.Job
	id   uuid.UUID
	name string
}

func (j untimedJob) ID() uuid.UUID                   { return j.id }
func (j untimedJob) Name() string                    { return j.name }
func (untimedJob) Schedule() gocron.JobSchedule      { return nil }
func (untimedJob) NextRuns(int) ([]time.Time, error) { return nil, nil }
