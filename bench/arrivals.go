package main

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/lock/lock/bench/internal/report"
)

// goodTail is the 99th percentile up to which a library counts as keeping up.
const goodTail = 100 * time.Millisecond

// sweep holds one library's latencies at each rate of the busy name, from zero up.
type sweep struct {
	peer   string
	points []sweepPoint
}

type sweepPoint struct {
	rate         int
	median, tail time.Duration // tail is the 99th percentile
}

// arrivals measures the latency of a service whose requests keep arriving, while a
// growing share of them needs the same lock. Every peer gets the same requests. Each step
// lasts for s.run, 4.5 s by default, after a warm-up. A latency counts from the moment at which
// the request was due until its release has returned, and a failure counts as the whole deadline.
// See also sweeps, sweep.add and undisturbed.
//
// It needs a quiet machine: if the hypervisor keeps stealing CPU time, the highest rates can
// be much lower.
func arrivals(s *env) {
	var nodes []string
	for _, url := range s.threeNodes() {
		nodes = append(nodes, s.delayed(url, serviceRoundTrip))
	}
	single := s.sweeps(s.delayed(s.url, serviceRoundTrip), us, usLinger, byFastPolls, bySlowPolls, byRedsync, byRueidis)
	quorum := s.sweeps(strings.Join(nodes, ","), us, byRedsync, byFastRedsync)

	s.Text = fmt.Sprintf("%d processes with default clients receive %d requests a second in all, at random times. "+
		"Each request has a deadline of %v, and holds a lock for %v. A proxy adds %v to each round trip. "+
		"Some requests lock one busy name, and the others lock a new name each. The busy name's rate "+
		"rises in steps of %d a second.",
		serviceProcesses, serviceRate, serviceDeadline, serviceWork, serviceRoundTrip, s.rateStep)
	const shown = 100 // the rate of the last column
	t := s.Table("", "Servers", "Library", fmt.Sprintf("Highest rate with a 99th percentile under %v", goodTail),
		"Median and 99th percentile without a busy name", fmt.Sprintf("The same at %d a second", shown))
	chart := report.Chart{
		X: "Requests per second for the busy name", Y: "99th percentile of latency",
		Latency: true, Mark: goodTail.Seconds(),
	}
	for i, sweeps := range [][]sweep{single, quorum} {
		panel := report.Panel{Title: []string{"One server", "Redlock on three servers"}[i]}
		for _, w := range sweeps {
			t.Add([]string{"one", "three"}[i], label(w.peer), w.highestGoodRate(), w.at(0), w.at(shown))
			panel.Series = append(panel.Series, w.series())
		}
		chart.Panels = append(chart.Panels, panel)
	}
	s.saveChart(&chart)
}

// sweeps raises the busy name's rate until every peer is saturated, that is, until over
// 1 % of its requests fail or miss the deadline. At each rate, the peers run in random order.
func (s *env) sweeps(urls string, peers ...string) []sweep {
	sweeps := make([]sweep, len(peers))
	for i := range sweeps {
		sweeps[i].peer = peers[i]
	}
	for rate := 0; rate <= serviceRate; rate += s.rateStep {
		for _, i := range rand.Perm(len(peers)) {
			if w := &sweeps[i]; rate == 0 || w.points[len(w.points)-1].tail < serviceDeadline {
				s.progress("%d a second: %s", rate, w.peer)
				measure := func() sweepPoint { return s.measureArrivals(urls, w.peer, rate) }
				w.add(func() sweepPoint { return undisturbed(stolenTime, measure) })
			}
		}
	}
	return sweeps
}

// add measures the next point. The first bad tail decides the library's result, and one
// stall of the machine can cause it, so that point is the median of three runs.
func (w *sweep) add(measure func() sweepPoint) {
	isBad := func(p sweepPoint) bool { return p.tail >= goodTail }
	runs := []sweepPoint{measure()}
	if isBad(runs[0]) && !slices.ContainsFunc(w.points, isBad) {
		runs = append(runs, measure(), measure())
	}
	slices.SortFunc(runs, func(a, b sweepPoint) int { return cmp.Compare(a.tail, b.tail) })
	w.points = append(w.points, runs[len(runs)/2])
}

func (s *env) measureArrivals(urls, peer string, rate int) sweepPoint {
	name, start := newName(), time.Now().Add(300*time.Millisecond) // time for the processes to start
	var jobs []job
	for seed := range uint64(serviceProcesses) {
		jobs = append(jobs, job{URL: urls, Arrivals: &arrivalsJob{
			Peer: peer, BusyName: name, BusyRate: rate, Seed: seed, Start: start, WarmUp: s.run / 9, Run: s.run,
		}})
	}
	latencies := slices.Concat(inChildren[[]time.Duration](s, jobs)...)
	return sweepPoint{rate, quantile(latencies, 0.5), quantile(latencies, 0.99)}
}

// highestGoodRate returns the last rate before the first one with a bad tail.
func (w sweep) highestGoodRate() string {
	highest := "none"
	for _, p := range w.points {
		if p.tail >= goodTail {
			break
		}
		highest = fmt.Sprintf("%d/s", p.rate)
	}
	return highest
}

// at formats the latencies at a rate, if the sweep has included it.
func (w sweep) at(rate int) string {
	if i := slices.IndexFunc(w.points, func(p sweepPoint) bool { return p.rate == rate }); i >= 0 {
		return w.points[i].String()
	}
	return "not measured"
}

func (w sweep) series() report.Series {
	series := report.Series{Name: strings.ReplaceAll(label(w.peer), "`", "")}
	for _, p := range w.points {
		series.Add(float64(p.rate), p.tail.Seconds())
	}
	return series
}

func (p sweepPoint) String() string {
	if p.tail >= serviceDeadline {
		return brief(p.median) + ", failed"
	}
	return brief(p.median) + ", " + brief(p.tail)
}
