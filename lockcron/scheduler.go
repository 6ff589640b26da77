package lockcron

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	"github.com/lock/lock"
)

// A Scheduler is a [gocron.Scheduler] that gives each run of a job to one process. It has all methods of
// that interface, and is safe for concurrent use. Create it with [NewScheduler]; the zero value is unusable.
type Scheduler struct {
	plainScheduler
	locker *lock.Locker
	shared *shared
}

// plainScheduler keeps the embedded field unexported, because jobs that were added through it would not lock.
type plainScheduler = gocron.Scheduler

// shared is what the views of a Scheduler have in common.
type shared struct {
	timetables       *registry[uuid.UUID, timetable] // by job ID
	started          atomic.Pointer[time.Time]       // by the latest call of Start
	warnedSharedName sync.Once

	ctx    context.Context // ends at the shutdown, after which gocron's jobs no longer reply
	cancel context.CancelFunc
}

// NewScheduler is like [gocron.NewScheduler], but its jobs lock their names with l, and mark their scheduled
// times. Give all processes the same jobs and time zone. Before exiting, call Shutdown and [lock.Locker.Wait].
//
// Give each job its own name with [gocron.WithName]. The default is its function's name. Jobs with one
// name wait for each other, provided that they use l or its variants. If they are due together, one process
// runs all of its jobs with that name, and the others skip theirs. But interval jobs that share a name
// within a process run in every process.
//
// A run is skipped if its job is still running, or another process holds the name. Job.RunNow is also skipped
// if another process has called it in the same second. Do not lock a job's name inside the job, as it is held.
//
// To run a job in every process, add it with [gocron.WithDisabledDistributedJobLocker]. To use another locker,
// pass [gocron.WithDistributedJobLocker] to NewJob; a locker in opts has no effect. With an elector, jobs take no lock.
//
// The Scheduler ignores [lock.WithMaxWait] and [lock.WithTimeToStop]. Set [lock.WithMinHold] only to limit
// how often a name runs: it skips runs that are due during the hold, including RunNow and other jobs with that name.
func NewScheduler(l *lock.Locker, opts ...gocron.SchedulerOption) (*Scheduler, error) {
	if l == nil {
		return nil, errors.New("lockcron: NewScheduler needs a Locker, but got nil")
	}
	plain, err := gocron.NewScheduler(opts...)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	return &Scheduler{plain, l, &shared{timetables: newRegistry[uuid.UUID](newTimetable), ctx: ctx, cancel: cancel}}, nil
}

// With returns a view of s that adds opts to the Locker of each job that you add or update through it.
// Its other methods act on all jobs of s. Like [lock.Locker.With], it panics on an invalid option.
func (s *Scheduler) With(opts ...lock.Option) *Scheduler {
	return &Scheduler{s.plainScheduler, s.locker.With(opts...), s.shared}
}

// NewJob adds a job that locks its name.
func (s *Scheduler) NewJob(def gocron.JobDefinition, task gocron.Task, opts ...gocron.JobOption) (gocron.Job, error) {
	j, opts := s.newJob(opts)
	return j.attach(s.plainScheduler.NewJob(def, task, opts...))
}

// Update replaces a job. Pass all of its options again. If you added it
// through [Scheduler.With], update it that way too.
//
// If the job is acquiring its lock at that moment, that run can be missed, and gocron also
// skips the next one in this process. So update only the jobs that have changed.
func (s *Scheduler) Update(
	id uuid.UUID, def gocron.JobDefinition, task gocron.Task, opts ...gocron.JobOption,
) (gocron.Job, error) {
	// gocron gives the old job's queued runs to the new one, but forgets their times.
	times := s.shared.timetables.get(id)
	defer runtime.KeepAlive(times)
	if old := times.job.Load(); old != nil {
		_ = times.readAsOf(s.shared.ctx, *old, time.Now()) // the timer of a later time is about to be stopped
	}
	j, opts := s.newJob(opts)
	return j.attach(s.plainScheduler.Update(id, def, task, opts...))
}

// newJob returns the locker for a job, and the options that install it.
func (s *Scheduler) newJob(opts []gocron.JobOption) (*job, []gocron.JobOption) {
	l := s.locker.With(lock.WithMaxWait(0), lock.WithTimeToStop(0)) // WithMaxWait would end the wait for a pause
	j := &job{locker: withRetryWindow(l), shared: s.shared, created: time.Now(), attached: make(chan struct{})}
	return j, append([]gocron.JobOption{gocron.WithDistributedJobLocker(j)}, opts...)
}

// attach completes j with the result of adding it to gocron.
func (j *job) attach(plain gocron.Job, err error) (gocron.Job, error) {
	if plain == nil { // err is nil too if the scheduler has shut down
		return nil, err
	}
	j.plain, j.times = plain, j.shared.timetables.get(plain.ID())
	j.times.job.Store(&plain)
	j.queue = queues.get(queueID{j.locker.Base(), j.locker.Key(plain.Name())})
	close(j.attached)
	return handle{plain, j.shared}, nil
}

// Jobs returns all jobs.
func (s *Scheduler) Jobs() []gocron.Job {
	jobs := s.plainScheduler.Jobs()
	for i, plain := range jobs {
		jobs[i] = handle{plain, s.shared}
	}
	return jobs
}

// Start begins to schedule the jobs.
func (s *Scheduler) Start() {
	s.shared.started.Store(new(time.Now()))
	s.plainScheduler.Start()
}

// Shutdown stops the scheduler for good, and waits for running jobs: see [gocron.WithStopTimeout].
func (s *Scheduler) Shutdown() error {
	s.shared.cancel()
	return s.plainScheduler.Shutdown()
}

// ShutdownWithContext is like Shutdown, but stops waiting when ctx ends.
func (s *Scheduler) ShutdownWithContext(ctx context.Context) error {
	s.shared.cancel()
	return s.plainScheduler.ShutdownWithContext(ctx)
}

// A handle is a gocron.Job whose RunNow is recorded, so that the run does not pass for a scheduled one.
type handle struct {
	gocron.Job
	shared *shared
}

func (h handle) RunNow() error {
	times, r := h.shared.timetables.get(h.ID()), run{kind: byHand, due: time.Now()}
	times.add(r)
	err := h.Job.RunNow()
	if err != nil {
		times.remove(r)
	}
	return err
}
