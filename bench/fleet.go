package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/lock/lock/bench/internal/fleet"
)

// fleets asks how much Redis a fleet of processes needs. A simulation predicts what real processes do, and then goes where this machine
// can't.
func fleets(s *scene) {
	s.Title = "Capacity: how much Redis a fleet of processes needs"
	s.Text = "A simulation of the library's protocol and of the server's one thread (bench/internal/fleet). It is calibrated on this machine with one and two " +
		"processes, compared with more of them, and then run for fleets that no machine has room for."
	f, connect := s.calibrate()
	s.compareWithProcesses(f, connect)
	s.growFleet(f)
}

// compareWithProcesses has real and simulated processes want one lock. connect is how many commands each real one sends besides.
func (s *scene) compareWithProcesses(f fleet.Fleet, connect float64) {
	t := s.Table("Real processes that want one lock all the time. The simulation's figure is in brackets, as a share of theirs:",
		"processes", "a section takes", "sections a second", "commands a section", "wait p50", "longest wait")
	beside := func(shown string, real, simulated float64) string {
		return fmt.Sprintf("%s (%.2f)", shown, simulated/real)
	}
	for _, n := range upTo(2*slices.Max(s.processes), []int{4, 8, 16, 32, 64}) {
		for _, f.Work = range []time.Duration{time.Millisecond, 20 * time.Millisecond} {
			s.progress("%d processes", n)
			f.Processes = n
			real := s.realFleet(n, f.Work)
			r := f.Run(real.Took)
			sections, wait := float64(r.Sections), at(real.Waits, 0.5)
			commands := (float64(r.Total) + connect*float64(n)) / sections
			t.Add(n, f.Work, beside(fmt.Sprintf("%.0f", real.rate()), real.sum(), sections), beside(fmt.Sprintf("%.2f", real.commands()), real.commands(), commands),
				beside(brief(wait), wait.Seconds(), at(r.Waits, 0.5).Seconds()), beside(brief(real.Longest), real.Longest.Seconds(), r.Longest.Seconds()))
		}
	}
}

// growFleet simulates larger and larger fleets, which use locks in different ways.
func (s *scene) growFleet(f fleet.Fleet) {
	const seconds = 10
	f.Work, f.Pause = 10*time.Millisecond, time.Second
	t := s.Table(fmt.Sprintf("Simulated, for %d s. Each process wants a lock %v after the last, on average, and works for %v under it. The TTL is %v:", seconds, f.Pause, f.Work, f.TTL),
		"", "processes", "sections a second", "commands a second", "server busy", "longest queue there", "wait p50", "longest", "leases lost", "full")
	for _, use := range []struct {
		name        string
		names, held int     // for each process
		die         float64 // the share of sections, and of waits, that end with a crash
	}{{"ten names a process", 10, 0, 0}, {"the same, 1 of 1000 crashes", 10, 0, 0.001}, {"the same, and ten names held", 10, 10, 0}, {"one name for all", 0, 0, 0}} {
		for _, n := range upTo(slices.Max(s.names), []int{10, 1000, 10_000, 100_000}) {
			s.progress("%d simulated processes: %s", n, use.name)
			f.Processes, f.Names, f.Held, f.DieInside, f.DieInLine = n, max(use.names*n, 1), use.held*n, use.die, use.die
			r := f.Run(seconds * time.Second)
			busy, full := r.Busy.Seconds()/seconds, "nothing"
			if busy > 0.95 {
				full = "Redis"
			} else if float64(r.Sections)*f.Work.Seconds() > 0.8*seconds*float64(f.Names) {
				full = "the lock"
			}
			t.Add(use.name, n, r.Sections/seconds, r.Total/seconds, fmt.Sprintf("%.1f %%", 100*busy), brief(r.Queued), brief(at(r.Waits, 0.5)), brief(r.Longest), r.Lost, full)
		}
	}
}
