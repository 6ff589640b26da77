package lockcron

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	"github.com/lock/lock"
)

// Adapter lets a test make gocron's calls itself, to choose their moment and see their results. Each context
// and name stand for one job. Each call is for a run that is scheduled for that moment, with the next an hour later.
func Adapter(l *lock.Locker) gocron.Locker { return AdapterEvery(l, time.Hour) }

// UntimedAdapter is like Adapter, but its jobs list no scheduled times. Use it only to test that fallback.
func UntimedAdapter(l *lock.Locker) gocron.Locker { return AdapterEvery(l, 0) }

// AdapterEvery is like Adapter, with another time between runs.
func AdapterEvery(l *lock.Locker, period time.Duration) gocron.Locker {
	s := &Scheduler{locker: l, shared: &shared{timetables: newRegistry[uuid.UUID](newTimetable)}}
	s.shared.started.Store(new(time.Now()))
	return &adapter{scheduler: s, period: period, jobs: map[adapterKey]*job{}}
}

type adapter struct {
	scheduler *Scheduler
	period    time.Duration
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
		_, _ = j.attach(&fakeJob{id: uuid.New(), name: name, period: a.period}, nil)
		a.jobs[adapterKey{ctx, name}] = j
	}
	if a.period > 0 {
		j.plain.(*fakeJob).becomeDue()
	}
	a.mu.Unlock()
	return j.Lock(ctx, name)
}

// A fakeJob lists its times as gocron does during Lock.
type fakeJob struct {
	gocron.Job
	id     uuid.UUID
	name   string
	period time.Duration
	due    atomic.Pointer[time.Time] // of the latest run
}

func (j *fakeJob) becomeDue() {
	due := time.Now()
	if last := j.due.Load(); last != nil && !due.After(*last) { // virtual time stands still between calls
		due = last.Add(time.Nanosecond)
	}
	j.due.Store(&due)
}

func (j *fakeJob) ID() uuid.UUID              { return j.id }
func (j *fakeJob) Name() string               { return j.name }
func (*fakeJob) Schedule() gocron.JobSchedule { return nil }

func (j *fakeJob) NextRuns(n int) (times []time.Time, _ error) {
	if due := j.due.Load(); due != nil {
		for i := range time.Duration(n) {
			times = append(times, due.Add(i*j.period))
		}
	}
	return times, nil
}
