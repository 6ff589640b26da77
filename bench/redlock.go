package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/lock/lock/internal/redistest"
)

// quorum compares Redlock with redsync on the same nodes: all up, one paused, and under
// contention. It always starts its own nodes.
func quorum(s *env) {
	s.pairs = max(s.pairs/5, 10)
	s.Title = "Redlock: a quorum of 3 and of 5 nodes"
	s.Text = fmt.Sprintf("Compared with redsync on the same nodes, in %d paired rounds of %d.", s.pairs, s.ops)
	pairs := s.Table("", "nodes", "", "time / redsync", "CPU time / redsync", "time", "allocations")
	stopped := s.Table("With one node paused:", "nodes", "", "time / all nodes up", "time")
	for _, n := range []int{3, 5} {
		var servers []*redistest.Server
		var nodes []string
		for range n {
			server := redistest.Start(s, redistest.Redis7)
			servers, nodes = append(servers, server), append(nodes, "redis://"+server.Addr())
		}
		urls := strings.Join(nodes, ",")
		operation := func(name string) func() error {
			session := peerOf(name).open(urls, nil)
			s.Cleanup(session.close)
			return on(s.ctx, session.once)
		}
		redsync := operation(byRedsync)
		theirs := s.allocs(redsync)
		for _, name := range []string{byRedsync, us, usFenced} {
			op := operation(name)
			c, heap := s.compare(name, s.pairs, op, redsync), s.allocs(op)
			pairs.Add(n, name, interval(c.time, 3), interval(c.cpu, 2), brief(c.each),
				fmt.Sprintf("%.1f (redsync: %.1f)", heap.count, theirs.count))
		}
		downs, ups := s.oneStopped(servers, operation(us))
		stopped.Add(n, us, interval(ratios(downs, ups), 2), brief(time.Duration(median(downs).Center)))
		const processes = 8
		caption := fmt.Sprintf("%d single-goroutine processes compete for one lock on %d nodes:", processes, n)
		s.tallies(caption, "processes", []int{processes},
			[]peer{peerOf(us), peerOf(usFenced), peerOf(byRedsync)}, func(n int, p peer) tally {
				k := contention{Name: newName(), Goroutines: 1, Each: s.each}
				return s.inProcesses(n, urls, contendJob{p.name, k})
			})
	}
}

// oneStopped measures an operation in alternating rounds, with one node paused and with
// all nodes up.
func (s *env) oneStopped(servers []*redistest.Server, op func() error) (downs, ups []float64) {
	for i := range max(s.pairs/5, 10) {
		s.progress("%d nodes, one stopped: round %d", len(servers), i)
		up, _ := s.round(op)
		victim := servers[i%len(servers)]
		victim.Pause()
		var down float64
		err := try(func() { down, _ = s.round(op) })
		victim.Resume()
		check(err)
		s.round(op) // the node catches up
		downs, ups = append(downs, down), append(ups, up)
	}
	return downs, ups
}
