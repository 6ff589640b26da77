package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const crowd = 64 // goroutines

// runner does an operation on a name, from many goroutines.
type runner struct {
	name string
	once func(ctx context.Context, name string) error
}

// distinct compares the throughput of goroutines that don't get into each other's way, but share a client.
func distinct(s *scene) {
	s.Title = fmt.Sprintf("Uncontended: %d goroutines, each on a name of its own", crowd)
	s.Text = fmt.Sprintf("Throughput in %d rounds, in each of which all take turns in random order, with %d operations a goroutine. "+
		"Ratios are the median of the rounds with its 95 %% interval; rounds in which one stalls are left out. All but rueidislock share a go-redis client of the same settings, "+
		"with the default pool of ten connections a core, on which this library sends commands of several goroutines together; "+
		"rueidislock sends all on one connection, in batches.", s.rounds, s.crowdOps())
	client := s.client(true)
	runners := []runner{{byHand, rawOn(client)}}
	for _, p := range append([]peer{peerOf(us), peerOf(usFenced)}, others...) {
		runners = append(runners, runner{p.name, s.open(p).once})
	}
	// Our pipelines beside those of go-redis.
	runners = append(runners, runner{"the `Store` alone", storeOnce(client)}, runner{"raw, by go-redis's AutoPipeline", rawOn(must(client.AutoPipeline()))})
	fastestOther := func(rates [][]float64) int {
		const first = 3 // before them are raw commands and ours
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

// throughput measures the runners in rounds, and compares them with the first and with the one that beside picks.
func (s *scene) throughput(runners []runner, beside func(rates [][]float64) int) {
	rates, stalls := s.rates(s.rounds, runners)
	best := beside(rates)
	t := s.Table("", "", "operations a second", "of "+runners[0].name, "of "+runners[best].name, "stalls")
	for i, r := range runners {
		rate := median(rates[i]).Center
		t.Add(r.name, fmt.Sprintf("%.0f", rate), interval(ratios(rates[i], rates[0]), 2), interval(ratios(rates[i], rates[best]), 2), stalls[i])
	}
}

// rates returns each runner's throughput per round, and its number of stalls.
func (s *scene) rates(rounds int, runners []runner) (rates [][]float64, stalls []int) {
	prefix := newName()
	for _, r := range runners { // warm-up
		s.together(r, prefix)
	}
	return withoutStalls(s.inRounds(rounds, len(runners), func(i int) float64 {
		return s.together(runners[i], prefix)
	}))
}

// together returns how many operations a second the crowd does: none if it stalls.
func (s *scene) together(r runner, prefix string) float64 {
	ctx, cancel := context.WithTimeout(s.ctx, 5*time.Second)
	defer cancel()
	start := time.Now()
	err := each(crowd, func(i int) error {
		name := fmt.Sprint(prefix, ":", r.name, ":", i)
		return repeat(s.crowdOps(), func() error { return r.once(ctx, name) })
	})
	if stalled(s.ctx, err) {
		return 0
	}
	check(err)
	return float64(crowd*s.crowdOps()) / time.Since(start).Seconds()
}

// each calls f in n goroutines, and returns when all are back.
func each(n int, f func(i int) error) error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
