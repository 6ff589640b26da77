package main

import (
	"fmt"
	"time"
)

const aboutContention = "Commands are counted on the connections. The longest wait includes unfinished waits. " +
	"Jain's index is 1 if all goroutines got equal shares, and 1/n if one of n got everything."

func contended(s *env) {
	s.Title = "Contended: goroutines of one process compete for one lock"
	s.Text = fmt.Sprintf("Each measurement takes %v, and the libraries run in random order. %s",
		s.each, aboutContention)
	s.versusRueidis()
	s.contentionTables("goroutines", s.goroutines, func(k contention, n int, p peer) tally {
		k.Goroutines = n
		return contend(s.ctx, p, s.url, k)
	})
}

func processes(s *env) {
	s.Title = "Contended: several processes"
	s.Text = fmt.Sprintf("Processes compete for one lock for %v. %s", s.each, aboutContention)
	for _, in := range []struct {
		each int // goroutines per process
		what string
	}{{1, "processes of 1 goroutine"}, {8, "processes of 8 goroutines"}} {
		s.contentionTables(in.what, s.processes, func(k contention, n int, p peer) tally {
			k.Goroutines = in.each
			return s.inProcesses(n, s.url, contendJob{p.name, k})
		})
	}
}

// contentionTables measures empty critical sections, which show the lock's own cost, and
// sections as long as a fast SQL statement.
func (s *env) contentionTables(what string, counts []int, measure func(k contention, n int, p peer) tally) {
	for _, work := range []time.Duration{0, time.Millisecond} {
		s.tallies(fmt.Sprintf("Holding for %v:", work), what, counts, waiting, func(n int, p peer) tally {
			return measure(contention{Name: newName(), Each: s.each, Work: work}, n, p)
		})
	}
}

// versusRueidis compares this library in short rounds with rueidislock, which also wakes
// its waiters.
func (s *env) versusRueidis() {
	sides := []peer{peerOf(us), peerOf(usFenced), peerOf(byRueidis)}
	k := contention{Goroutines: 8, Each: s.each / 4}
	rounds := max(s.rounds/2, 10)
	rates, stalls := withoutStalls(s.inRounds(rounds, len(sides), func(i int) float64 {
		k.Name = newName()
		t := contend(s.ctx, sides[i], s.url, k)
		return t.rate()
	}))
	caption := fmt.Sprintf("%d goroutines, no hold, %d rounds of %v in random order. Rounds in which a library "+
		"falls below a tenth of its median rate are omitted as stalls:", k.Goroutines, rounds, k.Each)
	t := s.Table(caption, "", "cycles/s", "rate / rueidislock, median (95 % interval)", "stalls")
	for i, p := range sides {
		r := ratios(rates[i], rates[len(sides)-1])
		t.Add(p.name, fmt.Sprintf("%.0f", median(rates[i]).Center), interval(r, 1), stalls[i])
	}
}
