package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

const (
	interval = 2 * time.Minute
	minHold  = interval - 10*time.Second // a pause that delays the release also delays the end of the hold
	claimTTL = interval - 2*window       // it counts from the grant
	lead     = 7 * time.Second           // how long before a tick its fault may begin
)

// A tick is what the processes did when the job was due.
type tick struct {
	runs     int
	failures []error // of the calls that neither ran the job nor found it taken
}

// A run is one execution of a scenario.
type run struct {
	scenario
	worlds      []*testenv.World
	replication *testenv.Replication
	lockers     []*lock.Locker // one for each process
}

// run executes s with the given retry window.
func (s scenario) run(t *testing.T, window time.Duration) (ticks []tick) {
	synctest.Test(t, func(t *testing.T) {
		r := &run{scenario: s}
		r.connect(t, window)
		first := time.Now().Add(interval)
		for i, f := range s.faults {
			ticks = append(ticks, r.tick(first.Add(time.Duration(i)*interval), f))
		}
	})
	return ticks
}

// connect starts the servers and the processes, and outlasts any grace period.
func (r *run) connect(t *testing.T, window time.Duration) {
	r.worlds = []*testenv.World{testenv.NewWorld(t, false)}
	if r.kind == quorum {
		r.worlds = append(r.worlds, testenv.NewWorld(t, false), testenv.NewWorld(t, false))
	} else {
		r.replication = r.worlds[0].Replicate(t)
	}
	testenv.Release(t, testenv.Acquire(t, r.newLocker(t, true), "first"))
	for _, w := range r.worlds {
		w.Proxy.Latency(r.roundTrip)
	}
	for i := range r.skews {
		l := r.newLocker(t, i%2 == 0).With(lock.WithRetryWindow(window), lock.WithMaxWait(2*time.Second))
		if r.owners {
			l = l.With(lock.WithOwner(fmt.Sprint("process ", i)))
		}
		if r.fenced {
			l = l.With(lock.WithFencing())
		}
		r.lockers = append(r.lockers, l)
	}
}

func (r *run) newLocker(t *testing.T, contextTimeouts bool) (l *lock.Locker) {
	var nodes []redis.UniversalClient
	for i, w := range r.worlds {
		nodes = append(nodes, w.Proxy.Client(t, func(o *redis.Options) {
			o.Addr = fmt.Sprint("node:", i) // never dialled; Redlock compares them
			o.ContextTimeoutEnabled = contextTimeouts
		}))
	}
	switch r.kind {
	case basic:
		l = lock.New(nodes[0])
	case wrapped:
		nodes[0] = &struct{ redis.UniversalClient }{nodes[0]}
		fallthrough
	case strict:
		l = lock.New(nodes[0], lock.WithGracePeriod(testenv.TTL), lock.WithReplicas(1))
	case onePermit:
		l = semaphore.New(nodes[0], 1)
	case writer:
		_, l = rwlock.New(nodes[0])
	case quorum:
		l = redlock.New(nodes)
	}
	t.Cleanup(func() { testenv.Settle(t, l) })
	return l
}

// tick has every process start the job by its own clock, and injects f.
func (r *run) tick(due time.Time, f fault) (result tick) {
	var mu sync.Mutex // guards result
	var calls, others sync.WaitGroup
	time.Sleep(time.Until(due) - lead)
	others.Go(func() {
		time.Sleep(lead + f.offset)
		r.inject(f)
	})
	running, stop := context.WithCancel(context.Background())
	for i, l := range r.lockers {
		if r.busy {
			others.Go(func() { serveRequests(running, l, fmt.Sprint("request:", i)) })
		}
		calls.Go(func() {
			time.Sleep(lead + r.skews[i])
			ran, err := r.start(l, fmt.Sprintf("%018d%018d", due.Unix(), i), due)
			mu.Lock()
			defer mu.Unlock()
			if ran {
				result.runs++
			} else if !errors.Is(err, lock.ErrHeld) {
				result.failures = append(result.failures, err)
			}
		})
	}
	calls.Wait()
	stop()
	others.Wait()
	return result
}

// start runs the job unless another process has done so.
func (r *run) start(l *lock.Locker, token string, due time.Time) (ran bool, err error) {
	ctx := context.Background()
	job := func(ctx context.Context) error {
		ran = true
		sched.Sleep(ctx, r.work)
		return nil
	}
	switch r.call {
	case tryDo:
		err = l.With(lock.WithMinHold(minHold)).TryDo(ctx, "job", job)
	case tryOnce:
		err = l.TryOnce(ctx, fmt.Sprint("job:", due.Unix()), time.Hour, job)
	case tryClaim:
		token = ""
		fallthrough
	case tryOwnClaim:
		if _, err = l.TryClaim(ctx, "job", token, claimTTL); err == nil {
			err = job(ctx)
		}
	}
	return ran, err
}

// serveRequests keeps the client's connections in use until ctx ends.
func serveRequests(ctx context.Context, l *lock.Locker, name string) {
	for sched.Sleep(ctx, 700*ms) {
		_ = l.Do(ctx, name, func(context.Context) error { return nil }) // requests may fail during the fault
	}
}

// inject returns when f has ended.
func (r *run) inject(f fault) {
	worlds := r.worlds
	if !f.allNodes {
		worlds = worlds[:1]
	}
	for _, w := range worlds {
		switch f.kind {
		case pause:
			w.Proxy.Silence()
		case refusal:
			w.Proxy.RefuseAll()
		case reset:
			w.Proxy.Cut()
		case lostReply:
			onJob := func(args []string) bool { return slices.ContainsFunc(args, isJobKey) }
			defer w.Proxy.On(onJob, redistest.SwallowReply()).Times(1).Off()
		case gracePeriod:
			w.Proxy.Cut()
			r.replication.ID.Add(1)
		}
		defer w.Proxy.Heal()
	}
	time.Sleep(f.lasts)
}

func isJobKey(arg string) bool { return strings.Contains(arg, "lock:job") }
