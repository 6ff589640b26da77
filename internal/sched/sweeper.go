// Package cleanup repeats clean-up tasks until they are done or their time is over. Pauses grow, few tasks run at once,
// and nothing is left running in between.
package sched

import (
	"context"
	"sync"
	"time"
)

const (
	firstPause = 50 * time.Millisecond
	maxPause   = 2 * time.Second
)

// Task is one thing to clean up.
type Task struct {
	// Do makes one try, ends when ctx does, and tells whether nothing is left to do.
	Do func(ctx context.Context) (done bool)
	// Until is when trying ends: one is made close to it, and none that had to wait for others begins after it.
	Until time.Time
	// Over, if there is one, is called when no try is left to make.
	OnFinish func()
}

// Sweeper runs tasks. It is safe for concurrent use.
type Sweeper struct {
	ctx   context.Context // parent of the context of each try
	limit int
	each  time.Duration
	queue *TimerQueue[*job]

	left Counter // tasks that are not finished

	mu      sync.Mutex // guards the fields below
	running int
	ready   []*job // due, but limit tasks are running
}

type job struct {
	Task
	pause time.Duration
	TimerItem[*job]
}

// NewSweeper returns a Sweeper that runs at most limit tasks at a time and gives each try the time in each.
func NewSweeper(ctx context.Context, limit int, each time.Duration) *Sweeper {
	s := &Sweeper{ctx: ctx, limit: limit, each: each}
	s.queue = NewTimerQueue(s.start)
	return s
}

// Add makes the first try of t at once, in the background.
func (s *Sweeper) Add(t Task) {
	j := &job{Task: t, pause: firstPause}
	j.Value = j
	s.left.Add(1)
	s.start([]*job{j})
}

// start runs jobs, as many as the limit allows, each in its own goroutine; the others wait for a free place.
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
		// A client's hook has ended the goroutine. The others must not wait for it.
		if j = s.finish(j, !time.Now().Before(j.Until)); j != nil {
			go s.work(j)
		}
	}()
	for j != nil {
		j = s.finish(j, s.try(j))
	}
}

// finish plans the next try of a job that is not done, and returns another that is due, if any.
func (s *Sweeper) finish(j *job, done bool) *job {
	if !done {
		s.again(j)
	}
	return s.next(done)
}

// try tries once. A panic counts as a try that has failed: there is no caller whom it could go to.
func (s *Sweeper) try(j *job) (done bool) {
	ctx, cancel := context.WithTimeout(s.ctx, s.each)
	defer cancel()
	defer func() {
		_ = recover()
		if done = done || !time.Now().Before(j.Until); done && j.OnFinish != nil {
			j.OnFinish()
		}
	}()
	return j.Do(ctx)
}

// again plans the next try: after a pause that grows, but not after the task's time.
func (s *Sweeper) again(j *job) {
	at := time.Now().Add(j.pause)
	if at.After(j.Until) {
		at = j.Until
	}
	j.pause = min(2*j.pause, maxPause)
	s.queue.Put(&j.TimerItem, at)
}

// next accounts for a finished try and returns the next job for the same goroutine, if any. Those whose time is over
// are done.
func (s *Sweeper) next(done bool) *job {
	s.mu.Lock()
	defer s.mu.Unlock()
	if done {
		s.left.Add(-1)
	}
	for len(s.ready) > 0 {
		j := s.ready[0]
		s.ready[0] = nil
		s.ready = s.ready[1:]
		if time.Now().Before(j.Until) {
			return j
		}
		go func() {
			defer s.left.Add(-1)
			if j.OnFinish != nil {
				j.OnFinish()
			}
		}()
	}
	s.running--
	return nil
}

// Pending returns how many tasks are not finished.
func (s *Sweeper) Pending() int { return s.left.Count() }

// Wait returns nil once no task is left, or ctx's error.
func (s *Sweeper) Wait(ctx context.Context) error { return s.left.Wait(ctx) }
