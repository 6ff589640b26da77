package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// burst measures many goroutines that start at once, each locking its own name.
func burst(s *env) {
	s.Title = "Burst: many goroutines at once, each on its own name"
	s.Text = "Each goroutine calls `Do` once, without a deadline. The baseline is raw `SET NX` and a " +
		"compare-and-delete script. Client and server share the cores (`taskset`), and the pool is " +
		"go-redis's default. *Failed* counts errors and lost locks."
	t := s.Table("", "goroutines", "cores", "ContextTimeoutEnabled", "raw", "failed", "ours", "failed", "time / raw")
	for _, n := range s.config.burst {
		for _, cores := range []string{"0", "0,1"} {
			for _, inline := range []bool{false, true} {
				s.progress("%d goroutines on cores %s", n, cores)
				raw, ours := s.burstOn(cores, burstJob{n, true, inline}), s.burstOn(cores, burstJob{n, false, inline})
				t.Add(n, (len(cores)+1)/2, inline, brief(raw.Took), raw.Failed, brief(ours.Took), ours.Failed,
					fmt.Sprintf("%.2f", ours.Took.Seconds()/raw.Took.Seconds()))
			}
		}
	}
}

func (s *env) burstOn(cores string, j burstJob) burstResult {
	ctx, cancel := context.WithTimeout(s.ctx, 2*time.Minute)
	defer cancel()
	return must(resultOf[burstResult](job{Burst: &j}.command(ctx, "taskset", "-c", cores)))
}

type burstJob struct {
	Goroutines  int
	Raw, Inline bool
}

type burstResult struct {
	Took   time.Duration
	Failed int64
}

// run starts its own server, which inherits the same cores.
func (j *burstJob) run(s *env) any {
	s.url = "redis://" + redistest.Start(s, redistest.Redis7).Addr()
	rdb := s.client(j.Inline)
	l := lock.New(rdb)
	once := func(ctx context.Context, name string) error {
		return l.Do(ctx, name, func(context.Context) error { return nil })
	}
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
	return burstResult{time.Since(start), failed.Load()}
}
