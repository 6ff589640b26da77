package sched

import (
	"context"
	"sync"
	"time"
)

const (
	minSweepDelay = 50 * time.Millisecond
	maxSweepDelay = 2 * time.Second
)

// Progress is the result of one attempt at a Task.
type Progress int

const (
	Failed     Progress = iota // the server did not serve the attempt
	Incomplete                 // it did, but the task needs another
	Complete
)

// Task is a cleanup operation that can be retried.
type Task struct {
	// Do makes one attempt. It must return when ctx ends.
	Do func(ctx context.Context) Progress
	// Server names the server that the task needs. Each has its own limit.
	Server string
	// Until is when retries stop. The last attempt is scheduled for that time,
	// but one that the concurrency limit delays beyond it is skipped.
	Until time.Time
	// OnFinish, if not nil, is called when the task completes or expires.
	OnFinish func()
}

// Sweeper retries tasks with exponential backoff until they complete or expire.
// It runs no goroutine between attempts, and is safe for concurrent use.
//
// A failed attempt counts against the concurrency limit for its whole timeout. So
// a server that fails at once gets no more attempts than one that is silent.
type Sweeper struct {
	ctx     context.Context // parent of each attempt's context
	limit   int
	timeout time.Duration
	queue   *TimerQueue[*job]

	pending Counter // tasks that are not finished

	mu      sync.Mutex // guards servers
	servers map[string]*server
}

// server holds the attempts on one server. It exists while there are any.
type server struct {
	running int
	ready   []*job // due, but held back by the limit
}

type job struct {
	Task
	added time.Time
	TimerItem[*job]
}

// NewSweeper returns a Sweeper that runs at most limit attempts at a time on each
// server, with the given timeout.
func NewSweeper(ctx context.Context, limit int, timeout time.Duration) *Sweeper {
	s := &Sweeper{ctx: ctx, limit: limit, timeout: timeout, servers: map[string]*server{}}
	s.queue = NewTimerQueue(s.start)
	return s
}

// Add starts t in the background, as soon as the concurrency limit allows.
func (s *Sweeper) Add(t Task) {
	j := &job{Task: t, added: time.Now()}
	j.Value = j
	s.pending.Add(1)
	s.start([]*job{j})
}

// start runs each job in its own goroutine, and queues those over the limit.
func (s *Sweeper) start(jobs []*job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range jobs {
		if s.servers[j.Server] == nil {
			s.servers[j.Server] = new(server)
		}
		if on := s.servers[j.Server]; on.running < s.limit {
			on.running++
			go s.try(j)
		} else {
			on.ready = append(on.ready, j)
		}
	}
}

// try makes one attempt. A panic or runtime.Goexit counts as a failure, because
// there is no caller to propagate it to.
func (s *Sweeper) try(j *job) {
	end, progress := time.Now().Add(s.timeout), Failed
	ctx, cancel := context.WithDeadline(s.ctx, end)
	defer cancel()
	defer func() {
		_ = recover()
		if progress == Failed {
			time.AfterFunc(time.Until(end), func() { s.next(j.Server) })
		} else {
			s.next(j.Server)
		}
		if progress == Complete || !time.Now().Before(j.Until) {
			s.finish(j)
		} else {
			s.scheduleRetry(j)
		}
	}()
	progress = j.Do(ctx)
}

func (s *Sweeper) finish(j *job) {
	defer s.pending.Add(-1)
	if j.OnFinish != nil {
		j.OnFinish()
	}
}

// scheduleRetry schedules the next attempt, no later than j.Until. The delay grows
// with the job's age, so one that waited out an outage does not start over.
func (s *Sweeper) scheduleRetry(j *job) {
	at := time.Now().Add(min(time.Since(j.added)+minSweepDelay, maxSweepDelay))
	if at.After(j.Until) {
		at = j.Until
	}
	s.queue.Put(&j.TimerItem, at)
}

// next starts the next queued job of a server in place of an attempt that has
// ended. It finishes expired jobs without running them.
func (s *Sweeper) next(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	on := s.servers[name]
	for len(on.ready) > 0 {
		j := on.ready[0]
		on.ready[0] = nil
		on.ready = on.ready[1:]
		if time.Now().Before(j.Until) {
			go s.try(j)
			return
		}
		go s.finish(j)
	}
	on.running--
	if on.running == 0 {
		delete(s.servers, name)
	}
}

// Pending returns how many tasks are not finished.
func (s *Sweeper) Pending() int { return s.pending.Count() }

// Wait returns nil once no task is left, or ctx's error.
func (s *Sweeper) Wait(ctx context.Context) error { return s.pending.Wait(ctx) }
