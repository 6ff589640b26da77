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

// Task is a cleanup operation that can be retried.
type Task struct {
	// Do makes one attempt and reports whether the task is complete. It must
	// return when ctx ends.
	Do func(ctx context.Context) (done bool)
	// Until is when retries stop. The last attempt is scheduled for that time,
	// but one that the concurrency limit delays beyond it is skipped.
	Until time.Time
	// OnFinish, if not nil, is called when the task completes or expires.
	OnFinish func()
}

// Sweeper retries tasks with exponential backoff until they complete or expire.
// It runs no goroutine between attempts, and is safe for concurrent use.
type Sweeper struct {
	ctx     context.Context // parent of each attempt's context
	limit   int
	timeout time.Duration
	queue   *TimerQueue[*job]

	pending Counter // tasks that are not finished

	mu      sync.Mutex // guards the fields below
	running int
	ready   []*job // due, but held back by limit
}

type job struct {
	Task
	delay time.Duration
	TimerItem[*job]
}

// NewSweeper returns a Sweeper that runs at most limit attempts at a time, each
// with the given timeout.
func NewSweeper(ctx context.Context, limit int, timeout time.Duration) *Sweeper {
	s := &Sweeper{ctx: ctx, limit: limit, timeout: timeout}
	s.queue = NewTimerQueue(s.start)
	return s
}

// Add starts t in the background, as soon as the concurrency limit allows.
func (s *Sweeper) Add(t Task) {
	j := &job{Task: t, delay: minSweepDelay}
	j.Value = j
	s.pending.Add(1)
	s.start([]*job{j})
}

// start runs each job in its own goroutine, and queues those over the limit.
func (s *Sweeper) start(jobs []*job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range jobs {
		if s.running >= s.limit {
			s.ready = append(s.ready, j)
			continue
		}
		s.running++
		go s.work(j)
	}
}

// work runs j and then whatever has become due meanwhile.
func (s *Sweeper) work(j *job) {
	defer func() {
		if j == nil {
			return
		}
		// A client hook called runtime.Goexit. Continue in a new goroutine, so
		// that the queued jobs still run.
		if j = s.finish(j, !time.Now().Before(j.Until)); j != nil {
			go s.work(j)
		}
	}()
	for j != nil {
		j = s.finish(j, s.try(j))
	}
}

// finish schedules a retry of j unless it is done, and returns the next queued
// job, if any.
func (s *Sweeper) finish(j *job, done bool) *job {
	if !done {
		s.scheduleRetry(j)
	}
	return s.next(done)
}

// try makes one attempt. A panic counts as a failure, because there is no
// caller to propagate it to.
func (s *Sweeper) try(j *job) (done bool) {
	ctx, cancel := context.WithTimeout(s.ctx, s.timeout)
	defer cancel()
	defer func() {
		_ = recover()
		if done = done || !time.Now().Before(j.Until); done && j.OnFinish != nil {
			j.OnFinish()
		}
	}()
	return j.Do(ctx)
}

// scheduleRetry schedules the next attempt, no later than j.Until.
func (s *Sweeper) scheduleRetry(j *job) {
	at := time.Now().Add(j.delay)
	if at.After(j.Until) {
		at = j.Until
	}
	j.delay = min(2*j.delay, maxSweepDelay)
	s.queue.Put(&j.TimerItem, at)
}

// next records the end of an attempt and returns the next job for the same
// goroutine, if any. It finishes expired jobs without running them.
func (s *Sweeper) next(done bool) *job {
	s.mu.Lock()
	defer s.mu.Unlock()
	if done {
		s.pending.Add(-1)
	}
	for len(s.ready) > 0 {
		j := s.ready[0]
		s.ready[0] = nil
		s.ready = s.ready[1:]
		if time.Now().Before(j.Until) {
			return j
		}
		go func() {
			defer s.pending.Add(-1)
			if j.OnFinish != nil {
				j.OnFinish()
			}
		}()
	}
	s.running--
	return nil
}

// Pending returns how many tasks are not finished.
func (s *Sweeper) Pending() int { return s.pending.Count() }

// Wait returns nil once no task is left, or ctx's error.
func (s *Sweeper) Wait(ctx context.Context) error { return s.pending.Wait(ctx) }
