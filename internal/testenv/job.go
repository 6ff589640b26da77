package testenv

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
)

// A JobProcess is the code of a process that several machines start to get job done.
// The process exits when it returns.
type JobProcess func(ctx context.Context, locker *lock.Locker, job func(context.Context) error) error

// RequireJobSurvivesOutage starts three processes in virtual time, with an outage of 40 s
// at various moments. Redis keeps its data. The job must run once, and to its end.
func RequireJobSurvivesOutage(t *testing.T, process JobProcess) {
	const ms, s = time.Millisecond, time.Second
	faults := map[string]func(*redistest.Proxy){
		"pause": (*redistest.Proxy).Silence, "restart": (*redistest.Proxy).RefuseAll,
	}
	for name, fault := range faults {
		for _, work := range Scale([]time.Duration{s, 30 * s, 100 * s}, []time.Duration{30 * s}) {
			moments := []time.Duration{-s, work + 5*ms}
			for at := time.Duration(0); at < 20*ms; at += Scale(2*ms, 10*ms) { // during the first call
				moments = append(moments, at)
			}
			for at := s / 2; at < work; at += Scale(6500*ms, 15*s) {
				moments = append(moments, at)
			}
			for _, at := range moments {
				t.Run(fmt.Sprintf("%s at %v of %v", name, at, work), func(t *testing.T) {
					t.Parallel()
					synctest.Test(t, func(t *testing.T) { runJob(t, process, work, at, fault) })
				})
			}
		}
	}
}

// runJob runs one trial. The outage begins at a time after the first process's start.
func runJob(t *testing.T, process JobProcess, work, at time.Duration, fault func(*redistest.Proxy)) {
	const lead, outage = time.Second, 40 * time.Second
	w := NewWorld(t, true)
	w.Proxy.Latency(4 * time.Millisecond)
	var starts, completions atomic.Int32
	job := func(ctx context.Context) error {
		starts.Add(1)
		if !sched.Sleep(ctx, work) {
			return context.Cause(ctx)
		}
		completions.Add(1)
		return nil
	}
	var all sync.WaitGroup
	all.Go(func() {
		time.Sleep(lead + at)
		fault(w.Proxy)
		time.Sleep(outage)
		w.Proxy.Heal()
	})
	for _, skew := range []time.Duration{0, 3 * time.Millisecond, 2 * time.Second} {
		all.Go(func() {
			time.Sleep(lead + skew)
			rdb := w.Proxy.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = true })
			defer rdb.Close() // its background work can no longer reach Redis
			assert.NoError(t, process(t.Context(), lock.New(rdb), job))
		})
	}
	all.Wait()
	time.Sleep(3 * time.Minute) // until that work has given up
	assert.EqualValues(t, 1, starts.Load(), "starts")
	assert.EqualValues(t, 1, completions.Load(), "completions")
}
