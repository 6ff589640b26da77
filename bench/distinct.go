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
	s.Title = fmt.Sprintf("Uncontended: %d goroutines, each on its own name", parallelism)
	s.Text = fmt.Sprintf("Throughput in %d rounds in random order, with %d operations per goroutine. "+
		"Ratios are medians with 95 %% intervals, and omit rounds with a stall. "+
		"All but rueidislock use go-redis with the same settings and its default pool of ten connections "+
		"per core. This library pipelines the commands of several goroutines, and rueidislock batches "+
		"all commands on one connection.", s.rounds, s.parallelOps())
	client := s.client(true)
	runners := []runner{{byHand, rawOn(client)}}
	for _, p := range append([]peer{peerOf(us), peerOf(usFenced)}, others...) {
		runners = append(runners, runner{p.name, s.open(p).once})
	}
	// Compare our pipelining with go-redis's.
	runners = append(runners,
		runner{"the `Store` alone", storeOnce(client)},
		runner{"raw, by go-redis's AutoPipeline", rawOn(must(client.AutoPipeline()))})
	fastestOther := func(rates [][]float64) int {
		const first = 3 // after the raw commands and our two rows
		best := first
		for i := first; i < first+len(others); i++ {
			if median(rates[i]).Center > median(rates[best]).Center {
				best = i
			}
		}
		return best
	}
	s.throughput(runners, fastestOther)
}

// throughput measures the runners in rounds, and compares each with the first and with
// the one that baseline selects.
func (s *env) throughput(runners []runner, baseline func(rates [][]float64) int) {
	rates, stalls := s.rates(s.rounds, runners)
	best := baseline(rates)
	t := s.Table("", "", "cycles/s", "relative to "+runners[0].name, "relative to "+runners[best].name, "stalls")
	for i, r := range runners {
		rate := median(rates[i]).Center
		t.Add(r.name, fmt.Sprintf("%.0f", rate),
			interval(ratios(rates[i], rates[0]), 2), interval(ratios(rates[i], rates[best]), 2), stalls[i])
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
