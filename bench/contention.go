package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lock/lock/bench/internal/report"
)

const (
	stallTimeout = 10 * time.Second // how long to wait for a stalled peer
	maxWaits     = 20_000           // the most waits that are kept
)

// contention is a measurement in which goroutines repeatedly acquire and hold one lock.
type contention struct {
	Name       string
	Goroutines int
	Each, Work time.Duration // length of the measurement, and of one hold
	Pause      time.Duration // from a release to the goroutine's next acquire
	Shared     bool          // the goroutines are readers, and may overlap
	Start      time.Time     // common start of several processes; zero for now
}

// tally is the result of a contention run.
type tally struct {
	Cycles   []int           // per goroutine
	Waits    []time.Duration // a random sample
	Longest  time.Duration   // the longest wait, including unsuccessful ones
	Commands int64
	Took     time.Duration
	Starved  bool // one wait lasted for practically the whole run
	Stalled  bool // some goroutines did not return after the run
}

// contend measures a peer on new connections.
func contend(ctx context.Context, p peer, url string, k contention) tally {
	var w wire
	s := p.open(url, &w)
	time.Sleep(time.Until(k.Start))
	before := w.commands.Load()
	t := must(k.run(ctx, s))
	t.Commands = w.commands.Load() - before
	if !t.Stalled { // closing might stall too
		s.close()
	}
	return t
}

// run starts the goroutines and waits for them, up to stallTimeout past the end.
func (k contention) run(ctx context.Context, s *session) (tally, error) {
	ctx, cancel := context.WithTimeout(ctx, k.Each)
	defer cancel()
	contenders := make([]contender, k.Goroutines)
	var inside atomic.Int32
	var overlap atomic.Bool
	section := func() {
		if inside.Add(1) != 1 && !k.Shared {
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
			t.Waits, t.Longest = append(t.Waits, contenders[i].waits...), max(t.Longest, contenders[i].longest)
		}
		t.thin(maxWaits)
	case <-time.After(k.Each + stallTimeout):
		t.Stalled, t.Longest = true, k.Each+stallTimeout
	}
	// Not 100 %: a starved waiter often gets the lock as the others stop.
	t.Starved = t.Longest >= k.Each*95/100
	t.Took = min(time.Since(begin), k.Each+time.Second)
	for i := range contenders {
		t.Cycles = append(t.Cycles, int(contenders[i].cycles.Load()))
	}
	if overlap.Load() {
		return t, errors.New("two goroutines held the lock at once")
	}
	return t, nil
}

// contender is a goroutine that competes for the lock.
type contender struct {
	cycles  atomic.Int64
	waits   []time.Duration
	longest time.Duration
}

func (t *contender) loop(ctx context.Context, s *session, k *contention, section func()) {
	for ctx.Err() == nil {
		start := time.Now()
		lk, err := s.acquire(ctx, k.Name)
		wait := time.Since(start)
		t.longest = max(t.longest, wait)
		if err != nil {
			continue
		}
		t.waits = append(t.waits, wait)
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

func (j contendJob) run(s *env) any {
	t := contend(s.ctx, peerOf(j.Peer), s.url, j.Contention)
	t.thin(maxWaits / 8)
	return t
}

// inProcesses has n processes contend at the same time.
func (s *env) inProcesses(n int, urls string, j contendJob) (all tally) {
	if j.Contention.Start.IsZero() {
		j.Contention.Start = time.Now().Add(300 * time.Millisecond) // time for the processes to start
	}
	tallies, errs := make([]tally, n), make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		cmd := job{URL: urls, Contend: &j}.command(s.ctx)
		wg.Go(func() { tallies[i], errs[i] = resultOf[tally](cmd) })
	}
	wg.Wait()
	check(errors.Join(errs...))
	for _, t := range tallies {
		all.Cycles, all.Waits = append(all.Cycles, t.Cycles...), append(all.Waits, t.Waits...)
		all.Longest, all.Took = max(all.Longest, t.Longest), max(all.Took, t.Took)
		all.Commands += t.Commands
		all.Starved = all.Starved || t.Starved
		all.Stalled = all.Stalled || t.Stalled
	}
	return all
}

// thin keeps a random sample of n waits.
func (t *tally) thin(n int) {
	rand.Shuffle(len(t.Waits), func(i, j int) { t.Waits[i], t.Waits[j] = t.Waits[j], t.Waits[i] })
	t.Waits = t.Waits[:min(len(t.Waits), n)]
}

func (t *tally) sum() float64 {
	sum := 0
	for _, n := range t.Cycles {
		sum += n
	}
	return float64(sum)
}

// rate returns cycles per second.
func (t *tally) rate() float64 { return t.sum() / t.Took.Seconds() }

// commands returns commands per cycle.
func (t *tally) commands() float64 { return float64(t.Commands) / max(t.sum(), 1) }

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

// jain returns Jain's fairness index: 1 for equal shares, 1/n if one of n got everything.
func (t *tally) jain() float64 {
	squares := 0.0
	for _, n := range t.Cycles {
		squares += float64(n) * float64(n)
	}
	return t.sum() * t.sum() / (float64(len(t.Cycles)) * max(squares, 1))
}

// tallies adds a table with a row for each count and peer. Peers run in random order.
func (s *env) tallies(text, what string, counts []int, peers []peer, measure func(n int, p peer) tally) {
	t := s.Table(text, what, "", "cycles/s", "commands per cycle", "wait p50, p99, max",
		"min, max per goroutine", "Jain's index")
	for _, n := range counts {
		all := make([]tally, len(peers))
		for _, i := range rand.Perm(len(peers)) {
			s.progress("%d %s: %s", n, what, peers[i].name)
			all[i] = measure(n, peers[i])
			check(s.ctx.Err())
		}
		for i := range peers {
			all[i].addTo(t, n, peers[i].name)
		}
	}
}

func (t *tally) addTo(table *report.Table, n int, name string) {
	if t.Stalled {
		name += " (stalled)"
	}
	table.Add(n, name, fmt.Sprintf("%.0f", t.rate()), fmt.Sprintf("%.3f", t.commands()),
		fmt.Sprintf("%s, %s, %s", brief(quantile(t.Waits, 0.5)), brief(quantile(t.Waits, 0.99)), t.longestWait()),
		fmt.Sprintf("%d, %d", slices.Min(t.Cycles), slices.Max(t.Cycles)), fmt.Sprintf("%.2f", t.jain()))
}
