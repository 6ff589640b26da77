package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// parallelism is the number of goroutines in throughput measurements.
const parallelism = 64

// runner is a named lock cycle that is safe for concurrent use.
type runner struct {
	name string
	once func(ctx context.Context, name string) error
}

// distinct compares the throughput of goroutines that share a client but lock separate
// names.
func distinct(s *env) {
	runners := []runner{{byHand, rawOn(s.client(true))}}
	for _, p := range append([]peer{peerOf(us), peerOf(usFenced)}, others...) {
		runners = append(runners, runner{p.name, s.open(p).once})
	}
	rates, stalls := s.rates(s.rounds, runners)
	t := s.Table(fmt.Sprintf("%d goroutines, each locking its own name:", parallelism),
		"Library", "Cycles/s", "Throughput relative to raw")
	for i, r := range runners {
		name := label(r.name)
		if stalls[i] > 0 {
			name += fmt.Sprintf(" (stalled rounds omitted: %d)", stalls[i])
		}
		t.Add(name, fmt.Sprintf("%.0f", median(rates[i]).Center), ratio(ratios(rates[i], rates[0])))
	}
}

// rates returns each runner's throughput per round, and its number of stalls.
func (s *env) rates(rounds int, runners []runner) (rates [][]float64, stalls []int) {
	prefix := newName()
	for _, r := range runners { // warm-up
		s.parallelRate(r, prefix)
	}
	return withoutStalls(s.inRounds(rounds, len(runners), func(i int) float64 {
		return s.parallelRate(runners[i], prefix)
	}))
}

// parallelRate returns the cycles per second of one round, or zero if it stalls.
func (s *env) parallelRate(r runner, prefix string) float64 {
	ctx, cancel := context.WithTimeout(s.ctx, 5*time.Second)
	defer cancel()
	start := time.Now()
	err := each(parallelism, func(i int) error {
		name := fmt.Sprint(prefix, ":", r.name, ":", i)
		return repeat(s.parallelOps(), func() error { return r.once(ctx, name) })
	})
	if stalled(s.ctx, err) {
		return 0
	}
	check(err)
	return float64(parallelism*s.parallelOps()) / time.Since(start).Seconds()
}

// each calls f in n goroutines and waits for them.
func each(n int, f func(i int) error) error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
