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
	patience = 10 * time.Second // with a peer that does not come back when its time is over
	sample   = 20_000           // of waits that are kept
)

// contention is a measurement: goroutines take one lock again and again, and stay a while.
type contention struct {
	Name       string
	Goroutines int
	Each, Work time.Duration // of the measurement, and of a section
	Start      time.Time     // of several processes; zero: at once
}

// tally is what they did.
type tally struct {
	Sections []int           // of each goroutine
	Waits    []time.Duration // a sample of them
	Longest  time.Duration   // wait, also one that was in vain
	Commands int64
	Took     time.Duration
	Starved  bool // one wait lasted for practically the whole run
	Stalled  bool // goroutines did not come back when the time was over
}

// contend measures a peer from the beginning, with connections of its own.
func contend(ctx context.Context, p peer, url string, k contention) tally {
	var w wire
	s := p.open(url, &w)
	time.Sleep(time.Until(k.Start))
	before := w.commands.Load()
	t := must(k.run(ctx, s))
	t.Commands = w.commands.Load() - before
	if !t.Stalled { // else closing it might stall too
		s.close()
	}
	return t
}

// run lets the goroutines go, and waits for them, but not for ever.
func (k contention) run(ctx context.Context, s *session) (tally, error) {
	ctx, cancel := context.WithTimeout(ctx, k.Each)
	defer cancel()
	takers := make([]taker, k.Goroutines)
	var inside atomic.Int32
	var two atomic.Bool
	section := func() {
		if inside.Add(1) != 1 {
			two.Store(true)
		}
		if k.Work > 0 {
			time.Sleep(k.Work)
		}
		inside.Add(-1)
	}
	var wg sync.WaitGroup
	begin := time.Now()
	for i := range takers {
		wg.Go(func() { takers[i].takeTurns(ctx, s, k.Name, section) })
	}
	back := make(chan struct{})
	go func() {
		wg.Wait()
		close(back)
	}()
	var t tally
	select {
	case <-back:
		for i := range takers {
			t.Waits, t.Longest = append(t.Waits, takers[i].waits...), max(t.Longest, takers[i].longest)
		}
		t.thin(sample)
	case <-time.After(k.Each + patience):
		t.Stalled, t.Longest = true, k.Each+patience
	}
	// Not 100 %: a starved waiter often gets the lock as the others stop.
	t.Starved = t.Longest >= k.Each*95/100
	t.Took = min(time.Since(begin), k.Each+time.Second)
	for i := range takers {
		t.Sections = append(t.Sections, int(takers[i].sections.Load()))
	}
	if two.Load() {
		return t, errors.New("two goroutines were inside")
	}
	return t, nil
}

// taker is a goroutine that wants the lock.
type taker struct {
	sections atomic.Int64
	waits    []time.Duration
	longest  time.Duration
}

func (t *taker) takeTurns(ctx context.Context, s *session, name string, section func()) {
	for ctx.Err() == nil {
		asked := time.Now()
		taken, err := s.take(ctx, name)
		wait := time.Since(asked)
		t.longest = max(t.longest, wait)
		if err != nil {
			continue
		}
		t.waits = append(t.waits, wait)
		section()
		t.sections.Add(1)
		_ = taken.Release(context.Background())
	}
}

// contendJob is contention in a child.
type contendJob struct {
	Peer       string
	Contention contention
}

func (j contendJob) run(s *scene) any {
	t := contend(s.ctx, peerOf(j.Peer), s.url, j.Contention)
	t.thin(sample / 8)
	return t
}

// inProcesses has n processes contend at the same time.
func (s *scene) inProcesses(n int, urls string, j contendJob) (all tally) {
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
		all.Sections, all.Waits = append(all.Sections, t.Sections...), append(all.Waits, t.Waits...)
		all.Longest, all.Took = max(all.Longest, t.Longest), max(all.Took, t.Took)
		all.Commands += t.Commands
		all.Starved = all.Starved || t.Starved
		all.Stalled = all.Stalled || t.Stalled
	}
	return all
}

// thin keeps some of the waits, at random.
func (t *tally) thin(n int) {
	rand.Shuffle(len(t.Waits), func(i, j int) { t.Waits[i], t.Waits[j] = t.Waits[j], t.Waits[i] })
	t.Waits = t.Waits[:min(len(t.Waits), n)]
}

func (t *tally) sum() float64 {
	sum := 0
	for _, n := range t.Sections {
		sum += n
	}
	return float64(sum)
}

// rate is sections a second.
func (t *tally) rate() float64 { return t.sum() / t.Took.Seconds() }

// commands is what a section costs the server.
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

// jain is Jain's index of fairness: 1 if all had the same, 1/n if one of n had all.
func (t *tally) jain() float64 {
	squares := 0.0
	for _, n := range t.Sections {
		squares += float64(n) * float64(n)
	}
	return t.sum() * t.sum() / (float64(len(t.Sections)) * max(squares, 1))
}

// tallies adds a table with what n of something did, for each n and each of the peers, which take turns in random order.
func (s *scene) tallies(text, what string, counts []int, peers []peer, measure func(n int, p peer) tally) {
	t := s.Table(text, what, "", "sections a second", "commands a section", "wait p50, p99, max", "least, most of a goroutine", "Jain's index")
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
		fmt.Sprintf("%s, %s, %s", brief(at(t.Waits, 0.5)), brief(at(t.Waits, 0.99)), t.longestWait()),
		fmt.Sprintf("%d, %d", slices.Min(t.Sections), slices.Max(t.Sections)), fmt.Sprintf("%.2f", t.jain()))
}
