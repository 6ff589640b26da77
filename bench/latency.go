package main

import (
	"context"
	"fmt"
	"time"

	"github.com/lock/lock"
)

const linger = 5 * time.Millisecond

// lingering holds the peers that use WithLinger.
var lingering = []peer{
	{usLinger, ours(lock.WithLinger(linger))},
	{usLingerFenced, ours(lock.WithLinger(linger), lock.WithFencing())},
}

// latency compares the libraries with a millisecond added to each round trip.
func latency(s *env) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	s.url = s.delayed(s.url, time.Millisecond)

	peers := []string{us, usFenced, usLinger, usLingerFenced, byFasterPolls, bySlowPolls, byRedsync, byRueidis}
	n, pairs := min(8, s.processes), max(s.pairs/15, 6)
	runs := [][]tally{
		s.compete(peers, n, contention{Goroutines: 1, Work: time.Millisecond}),
		s.compete(peers, n, contention{Goroutines: 1}),
		s.compete(peers, n, contention{Goroutines: 1, Work: time.Millisecond, Pause: 2 * linger}),
	}
	t := s.Table(fmt.Sprintf("The first two columns give the time of a free lock relative to bsm/redislock, "+
		"in %d paired rounds of %d cycles. The other three give the cycles per second and the longest wait "+
		"of %d competing processes. `WithLinger` is %v:",
		pairs, s.ops, n, linger),
		"Library", "New names", "One name", "1ms hold", "No hold", fmt.Sprintf("1ms hold, %v pause", 2*linger))
	baseline := s.open(peerOf(byFasterPolls))
	for i, name := range peers {
		subject := s.open(peerOf(name))
		fresh := func(l *session) func() error { return func() error { return l.once(ctx, newName()) } }
		row := []any{
			label(name),
			ratio(s.compare(pairs, fresh(subject), fresh(baseline))),
			ratio(s.compare(pairs, on(ctx, subject.once), on(ctx, baseline.once))),
		}
		for _, run := range runs {
			row = append(row, run[i].brief())
		}
		t.Add(row...)
	}
}
