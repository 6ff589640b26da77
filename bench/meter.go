package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"time"

	"golang.org/x/perf/benchmath"
	"golang.org/x/sys/unix"
)

// compare returns the time of a relative to b. It runs paired rounds in random order,
// after one warm-up round of each.
func (s *env) compare(pairs int, a, b func() error) benchmath.Summary {
	ops := [2]func() error{a, b}
	round := func(i int) float64 {
		start := time.Now()
		check(repeat(s.ops, ops[i]))
		return float64(time.Since(start))
	}
	s.inRounds(1, len(ops), round)
	times := s.inRounds(pairs, len(ops), round)
	return ratios(times[0], times[1])
}

// inRounds measures each of n subjects once per round, in random order, and returns the
// figures by subject.
func (s *env) inRounds(rounds, n int, measure func(i int) float64) [][]float64 {
	figures := make([][]float64, n)
	for round := range rounds {
		s.progress("%d of %d rounds", round, rounds)
		for _, i := range rand.Perm(n) {
			figures[i] = append(figures[i], measure(i))
			check(s.ctx.Err())
		}
	}
	return figures
}

const stallShare = 0.1 // a round below this share of the median rate counts as a stall

// withoutStalls drops the rounds in which any subject stalled, and counts each one's
// stalls.
func withoutStalls(rates [][]float64) (good [][]float64, stalls []int) {
	good, stalls = make([][]float64, len(rates)), make([]int, len(rates))
	usual := make([]float64, len(rates))
	for i := range rates {
		usual[i] = median(rates[i]).Center
	}
	for n := range rates[0] {
		fine := true
		for i := range rates {
			if rates[i][n] < stallShare*usual[i] {
				stalls[i]++
				fine = false
			}
		}
		for i := range rates {
			if fine {
				good[i] = append(good[i], rates[i][n])
			}
		}
	}
	return good, stalls
}

// heap returns the bytes in use. It collects twice, because only the second cycle empties
// sync.Pools.
func heap() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// cpuTime returns this process's user and system CPU time.
func cpuTime() time.Duration {
	var u unix.Rusage
	check(unix.Getrusage(unix.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// allocated is the heap allocation per operation.
type allocated struct{ count, bytes float64 }

// allocs measures an operation's allocations, after a warm-up of the same length.
func (s *env) allocs(op func() error) allocated {
	n := min(2000, s.pairs*s.ops)
	var before, after runtime.MemStats
	check(repeat(n, op))
	runtime.ReadMemStats(&before)
	check(repeat(n, op))
	runtime.ReadMemStats(&after)
	return allocated{
		float64(after.Mallocs-before.Mallocs) / float64(n),
		float64(after.TotalAlloc-before.TotalAlloc) / float64(n),
	}
}

func repeat(n int, op func() error) error {
	for range n {
		if err := op(); err != nil {
			return err
		}
	}
	return nil
}

// median returns the median with a distribution-free 95 % interval. It copies the values,
// because NewSample sorts them and callers pair rounds by index.
func median(values []float64) benchmath.Summary {
	sample := benchmath.NewSample(slices.Clone(values), &benchmath.DefaultThresholds)
	return benchmath.AssumeNothing.Summary(sample, 0.95)
}

// ratios returns the median of a[i]/b[i], over the rounds that have both values.
func ratios(a, b []float64) benchmath.Summary {
	var all []float64
	for i := range min(len(a), len(b)) {
		if r := a[i] / b[i]; !math.IsNaN(r) {
			all = append(all, r)
		}
	}
	if len(all) == 0 {
		return benchmath.Summary{Center: math.NaN(), Lo: math.Inf(-1), Hi: math.Inf(1)}
	}
	return median(all)
}

// ratio formats a median, with its 95 % interval if there are enough values.
func ratio(s benchmath.Summary) string {
	if math.IsInf(s.Lo, 0) || math.IsInf(s.Hi, 0) {
		return fmt.Sprintf("%.2f", s.Center)
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f)", s.Center, s.Lo, s.Hi)
}

// quantile sorts the times and returns the q-quantile, or zero if there are none.
func quantile(times []time.Duration, q float64) time.Duration {
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return times[int(q*float64(len(times)-1))]
}

// brief formats a duration to about three digits.
func brief(d time.Duration) string {
	unit := time.Nanosecond
	for d >= 1000*unit {
		unit *= 10
	}
	return d.Round(unit).String()
}
