package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

const (
	// overloaded is the size of burst from which its time is checked. A smaller one is over too
	// soon for a reliable ratio.
	overloaded = 100_000

	// maxBurstRatio limits the library's time relative to that of the raw commands. It is meant
	// to catch a collapse, because the ratio depends on the machine.
	maxBurstRatio = 1.5
)

// burst measures many goroutines that start at once, each locking its own name.
// It fails unless the result is acceptable.
func burst(s *env) {
	runs := min(s.rounds, 3)
	s.Text = fmt.Sprintf("All goroutines start at once, and each locks its own name, with a default client and no "+
		"deadline. The process and its Redis share the cores. Each row is the median of %d runs; failures, which "+
		"include lost locks, are those of all runs.", runs)
	t := s.Table("", "Goroutines", "Cores", "Library", "Time", "Time relative to raw", "Peak memory", "Failed")
	for _, cores := range []string{"0", "0,1"} {
		for _, n := range s.config.burst {
			s.progress("%d goroutines on cores %s", n, cores)
			var raws, ours []burstResult
			for range runs {
				raws = append(raws, s.burstOn(cores, burstJob{n, true}))
				ours = append(ours, s.burstOn(cores, burstJob{n, false}))
			}
			raw, our := medianBurst(raws), medianBurst(ours)
			for i, r := range []burstResult{raw, our} {
				t.Add(n, (len(cores)+1)/2, []string{byHand, us}[i], brief(r.Took),
					fmt.Sprintf("%.2f", r.Took.Seconds()/raw.Took.Seconds()), fmt.Sprint(r.PeakMB, " MB"), r.Failed)
			}
			if !acceptableBurst(n, our, raw) {
				check(fmt.Errorf("%d goroutines on cores %s: lock: %+v; raw: %+v", n, cores, our, raw))
			}
		}
	}
}

// acceptableBurst reports whether no call of the library has failed, and the burst was not too slow.
func acceptableBurst(goroutines int, our, raw burstResult) bool {
	return our.Failed == 0 && (goroutines < overloaded || our.Took.Seconds() <= maxBurstRatio*raw.Took.Seconds())
}

// medianBurst returns the run with the median time, and the failures of all.
func medianBurst(runs []burstResult) burstResult {
	slices.SortFunc(runs, func(a, b burstResult) int { return cmp.Compare(a.Took, b.Took) })
	median := runs[len(runs)/2]
	median.Failed = 0
	for _, r := range runs {
		median.Failed += r.Failed
	}
	return median
}

func (s *env) burstOn(cores string, j burstJob) burstResult {
	ctx, cancel := context.WithTimeout(s.ctx, 2*time.Minute)
	defer cancel()
	return must(resultOf[burstResult](job{Burst: &j}.command(ctx, "taskset", "-c", cores)))
}

type burstJob struct {
	Goroutines int
	Raw        bool
}

type burstResult struct {
	Took           time.Duration
	PeakMB, Failed int64
}

// run starts its own server, which inherits the same cores.
func (j *burstJob) run(s *env) any {
	s.url = "redis://" + redistest.Start(s, redistest.Redis7).Addr()
	rdb := s.client(false)
	l := lock.New(rdb)
	once := func(ctx context.Context, name string) error { return l.Do(ctx, name, nothing) }
	if j.Raw {
		once = rawOn(rdb)
	}
	var all sync.WaitGroup
	var failed atomic.Int64
	start := time.Now()
	for i := range j.Goroutines {
		all.Go(func() {
			if once(s.ctx, fmt.Sprint("bench:burst:", i)) != nil {
				failed.Add(1)
			}
		})
	}
	all.Wait()
	took := time.Since(start)
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return burstResult{took, usage.Maxrss / 1024, failed.Load()}
}
