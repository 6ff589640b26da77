package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// processes has processes, and then goroutines, compete for one lock.
func processes(s *env) {
	peers := []string{us, byFasterPolls, bySlowPolls, byRedsync, byRueidis}
	most := s.processes
	working := s.compete(peers, most, contention{Goroutines: 1, Work: time.Millisecond})
	empty := s.compete(peers, most, contention{Goroutines: 1})
	local := s.compete(peers, 1, contention{Goroutines: parallelism})
	t := s.Table(fmt.Sprintf("Cycles per second and longest wait on one name, in runs of %v:", s.run), "Library",
		fmt.Sprintf("%d processes, 1ms hold", most), fmt.Sprintf("%d processes, no hold", most),
		fmt.Sprintf("%d goroutines in one process, no hold", parallelism))
	for i, name := range peers {
		t.Add(label(name), working[i].brief(), empty[i].brief(), local[i].brief())
	}
}

// quorum compares Redlock with redsync.
func quorum(s *env) {
	s.url = strings.Join(s.threeNodes(), ",")
	peers, n := []string{us, usFenced, byRedsync}, min(8, s.processes)
	caption := fmt.Sprintf("Three nodes; the last two columns are for %d competing processes, no hold:", n)
	t := s.Table(caption, "Library", "Uncontended time relative to redsync", "Cycles/s", "Longest wait")
	redsync := on(s.ctx, s.open(peerOf(byRedsync)).once)
	for i, result := range s.compete(peers, n, contention{Goroutines: 1}) {
		c := s.compare(s.fewerPairs(), on(s.ctx, s.open(peerOf(peers[i])).once), redsync)
		t.Add(peers[i], ratio(c), fmt.Sprintf("%.0f", result.rate()), result.longestWait())
	}
}

// threeNodes starts the servers for Redlock, and returns their URLs.
func (s *env) threeNodes() []string {
	return []string{s.startNode().url(), s.startNode().url(), s.startNode().url()}
}

// compete has n processes contend for one lock with each peer, in random order.
func (s *env) compete(peers []string, n int, k contention) []tally {
	results := make([]tally, len(peers))
	for _, i := range rand.Perm(len(peers)) {
		s.progress("%d processes: %s", n, peers[i])
		k.Name, k.Each = newName(), s.run
		// A process that starts late also ends late, with fewer competitors.
		k.Start = time.Now().Add(time.Duration(n+4) * 40 * time.Millisecond)
		results[i] = s.inProcesses(n, s.url, contendJob{peers[i], k})
	}
	return results
}
