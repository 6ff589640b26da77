package main

import (
	"fmt"
	"time"
)

const (
	aboutContention = "Commands are counted on the connections. A wait that was not over in the end counts for the longest. " +
		"Jain's index is 1 if all goroutines got the same, and 1/n if one of n got all."
)

func contended(s *scene) {
	s.Title = "Contended: goroutines of one process want one lock"
	s.Text = fmt.Sprintf("%v for each measurement, in random order for each number of goroutines. %s", s.each, aboutContention)
	s.duel()
	s.wantOneLock("goroutines", s.goroutines, func(k contention, n int, p peer) tally {
		k.Goroutines = n
		return contend(s.ctx, p, s.url, k)
	})
}

func processes(s *scene) {
	s.Title = "Contended: several processes"
	s.Text = fmt.Sprintf("Processes want one lock, for %v. %s", s.each, aboutContention)
	for _, in := range []struct {
		each int // goroutines in each process
		what string
	}{{1, "processes of 1 goroutine"}, {8, "processes of 8 goroutines"}} {
		s.wantOneLock(in.what, s.processes, func(k contention, n int, p peer) tally {
			k.Goroutines = in.each
			return s.inProcesses(n, s.url, contendJob{p.name, k})
		})
	}
}

// wantOneLock measures sections that take no time, which shows what the lock costs, and some that take as long as a fast
// statement.
func (s *scene) wantOneLock(what string, counts []int, measure func(k contention, n int, p peer) tally) {
	for _, work := range []time.Duration{0, time.Millisecond} {
		s.tallies(fmt.Sprintf("A section takes %v:", work), what, counts, waiting, func(n int, p peer) tally {
			return measure(contention{Name: newName(), Each: s.each, Work: work}, n, p)
		})
	}
}

// duel compares ours with rueidislock, whose waiters are woken too, in short rounds.
func (s *scene) duel() {
	sides := []peer{peerOf(us), peerOf(usFenced), peerOf(byRueidis)}
	k := contention{Goroutines: 8, Each: s.each / 4}
	rounds := max(s.rounds/2, 10)
	rates, stalls := withoutStalls(s.inRounds(rounds, len(sides), func(i int) float64 {
		k.Name = newName()
		t := contend(s.ctx, sides[i], s.url, k)
		return t.rate()
	}))
	t := s.Table(fmt.Sprintf("%d goroutines, nothing to do, %d rounds of %v in random order. Rounds in which one has less than a tenth of its "+
		"usual rate are left out, as stalls:", k.Goroutines, rounds, k.Each),
		"", "sections a second", "of rueidislock, median (95 % interval)", "stalls")
	for i, p := range sides {
		r := ratios(rates[i], rates[len(sides)-1])
		t.Add(p.name, fmt.Sprintf("%.0f", median(rates[i]).Center), interval(r, 1), stalls[i])
	}
}
