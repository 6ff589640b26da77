package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const stallTimeout = 10 * time.Second // how long to wait for a stalled peer

// contention is a measurement in which goroutines repeatedly acquire and hold one lock.
type contention struct {
	Name       string
	Goroutines int
	Each, Work time.Duration // length of the measurement, and of one hold
	Pause      time.Duration // from a release to the goroutine's next acquire
	Start      time.Time     // common start of several processes; zero for now
}

// tally is the result of a contention run.
type tally struct {
	Cycles  int64
	Longest time.Duration // the longest wait, including unsuccessful ones
	Took    time.Duration
	Starved bool // one wait lasted for practically the whole run
	Stalled bool // some goroutines did not return after the run
}

// run starts the goroutines and waits for them, up to stallTimeout past the end.
func (k contention) run(ctx context.Context, s *session) (tally, error) {
	ctx, cancel := context.WithTimeout(ctx, k.Each)
	defer cancel()
	contenders := make([]contender, k.Goroutines)
	var inside atomic.Int32
	var overlap atomic.Bool
	section := func() {
		if inside.Add(1) != 1 {
			overlap.Store(true)
		}
		if k.Work > 0 {
			time.Sleep(k.Work)
		}
		inside.Add(-1)
	}
	var wg sync.WaitGroup
	begin := time.Now()
	for i := range contenders {
		wg.Go(func() { contenders[i].loop(ctx, s, &k, section) })
	}
	done := make(chan struct{})
	go func() {
		wg.Wait()
		close(done)
	}()
	var t tally
	select {
	case <-done:
		for i := range contenders {
			t.Longest = max(t.Longest, contenders[i].longest)
		}
	case <-time.After(k.Each + stallTimeout):
		t.Stalled, t.Longest = true, k.Each+stallTimeout
	}
	// Not 100 %: a starved waiter often gets the lock as the others stop.
	t.Starved = t.Longest >= k.Each*95/100
	t.Took = min(time.Since(begin), k.Each+time.Second)
	for i := range contenders {
		t.Cycles += contenders[i].cycles.Load()
	}
	if overlap.Load() {
		return t, errors.New("two goroutines held the lock at once")
	}
	return t, nil
}

// contender is a goroutine that competes for the lock.
type contender struct {
	cycles  atomic.Int64
	longest time.Duration
}

func (t *contender) loop(ctx context.Context, s *session, k *contention, section func()) {
	for ctx.Err() == nil {
		start := time.Now()
		lk, err := s.acquire(ctx, k.Name)
		t.longest = max(t.longest, time.Since(start))
		if err != nil {
			continue
		}
		section()
		t.cycles.Add(1)
		_ = lk.Release(context.Background())
		time.Sleep(k.Pause)
	}
}

// contendJob runs a contention measurement in a child.
type contendJob struct {
	Peer       string
	Contention contention
}

func (j contendJob) run(s *env) tally {
	session := peerOf(j.Peer).open(s.url, true)
	time.Sleep(time.Until(j.Contention.Start))
	t := must(j.Contention.run(s.ctx, session))
	if !t.Stalled { // closing might stall too
		session.close()
	}
	return t
}

// inProcesses has n processes contend at the same time.
func (s *env) inProcesses(n int, urls string, j contendJob) (all tally) {
	if j.Contention.Start.IsZero() {
		j.Contention.Start = time.Now().Add(300 * time.Millisecond) // time for the processes to start
	}
	for _, t := range inChildren[tally](s, slices.Repeat([]job{{URL: urls, Contend: &j}}, n)) {
		all.Cycles += t.Cycles
		all.Longest, all.Took = max(all.Longest, t.Longest), max(all.Took, t.Took)
		all.Starved = all.Starved || t.Starved
		all.Stalled = all.Stalled || t.Stalled
	}
	return all
}

// rate returns cycles per second.
func (t *tally) rate() float64 { return float64(t.Cycles) / t.Took.Seconds() }

// longestWait formats the longest wait. A wait that spans the run measures only
// the run's length, so it is not shown as a duration.
func (t *tally) longestWait() string {
	switch {
	case t.Stalled:
		return "stalled"
	case t.Starved:
		return "starved"
	}
	return brief(t.Longest)
}

// brief formats the rate and the longest wait.
func (t *tally) brief() string { return fmt.Sprintf("%.0f/s, %s", t.rate(), t.longestWait()) }
