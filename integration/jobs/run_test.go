package jobs

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/sched"
)

const (
	interval = 10 * time.Minute
	minHold  = interval / 2             // also the TTL of a claim
	lead     = shortFault + time.Second // how long before a tick its fault may begin
)

// A tick is what the processes did when the job was due.
type tick struct {
	starts, completions int
	failures            []error // of the calls that neither started the job nor found it taken
	earlierRestart      bool    // no call had noticed an earlier tick's restart, so its grace period begins only now
}

func (k tick) String() string {
	text := fmt.Sprintf("%d starts, %d completions, errors %q", k.starts, k.completions, k.failures)
	if k.earlierRestart {
		text += "; an earlier tick's restart was noticed only now"
	}
	return text
}

// A run is one execution of a scenario.
type run struct {
	scenario
	site    *site
	lockers []*lock.Locker // one for each process
}

// run executes s in virtual time.
func (s scenario) run(t *testing.T) (ticks []tick) {
	synctest.Test(t, func(t *testing.T) {
		r := &run{scenario: s, site: newSite(t, s)}
		due := time.Now().Add(interval)
		for i, f := range s.faults {
			if i == 0 || s.restarted {
				r.connect(t)
			}
			ticks = append(ticks, r.tick(due, f))
			due = due.Add(interval)
		}
		time.Sleep(time.Until(due)) // a rollback may go on for as long as its key could last
	})
	return ticks
}

// connect gives each process a new Locker.
func (r *run) connect(t *testing.T) {
	r.lockers = nil
	for i := range r.skews {
		l, _ := r.site.connect(t, i)
		r.lockers = append(r.lockers, l.With(lock.WithRetryWindow(r.window), lock.WithMaxHold(r.maxHold)))
	}
}

// tick has every process start the job by its own clock, and injects f.
func (r *run) tick(due time.Time, f fault) (result tick) {
	var mu sync.Mutex // guards result
	var calls, others sync.WaitGroup
	time.Sleep(time.Until(due) - lead)
	result.earlierRestart = r.site.restartIsUnnoticed()
	running, stop := context.WithCancel(context.Background())
	others.Go(func() {
		defer stop()
		time.Sleep(lead + f.offset)
		r.site.inject(f)
		time.Sleep(2 * time.Second) // the requests compete with the job's recovery
	})
	for i, l := range r.lockers {
		if r.busy {
			others.Go(func() { serveRequests(running, l, fmt.Sprint("request:", i)) })
		}
		calls.Go(func() {
			time.Sleep(lead + r.skews[i])
			started, completed, err := r.start(l, fmt.Sprintf("%018d%018d", due.Unix(), i), due)
			mu.Lock()
			defer mu.Unlock()
			if completed {
				result.completions++
			}
			if started {
				result.starts++
			} else if !errors.Is(err, lock.ErrHeld) {
				result.failures = append(result.failures, err)
			}
		})
	}
	calls.Wait()
	others.Wait()
	return result
}

// start runs the job unless another process has done so.
func (r *run) start(l *lock.Locker, token string, due time.Time) (started, completed bool, err error) {
	ctx := context.Background()
	job := func(ctx context.Context) error {
		started = true
		sched.Sleep(ctx, r.work)
		completed = ctx.Err() == nil
		return ctx.Err()
	}
	switch r.call {
	case tryDo:
		err = l.With(lock.WithMinHold(minHold)).TryDo(ctx, "job", job)
	case tryAcquire:
		var lk *lock.Lock
		if lk, err = l.With(lock.WithMinHold(minHold)).TryAcquire(ctx, "job"); err == nil {
			err = errors.Join(job(lk.Context()), lk.Release(ctx))
		}
	case tryOnce:
		err = l.TryOnce(ctx, fmt.Sprint("job:", due.Unix()), time.Hour, job)
	case tryClaim:
		token = ""
		fallthrough
	case tryOwnClaim:
		if _, err = l.TryClaim(ctx, "job", token, minHold); err == nil {
			err = job(ctx)
		}
	}
	return started, completed, err
}

// serveRequests keeps the client's connections in use until ctx ends.
func serveRequests(ctx context.Context, l *lock.Locker, name string) {
	for sched.Sleep(ctx, 700*ms) {
		_ = l.Do(ctx, name, func(context.Context) error { return nil }) // requests may fail during the fault
	}
}
