package deadlines

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// An outcome describes the part of a request that its deadline covers.
type outcome struct {
	began, ended time.Time
	err          error
}

// A process has the Lockers on one set of clients. They differ only for a read-write lock.
type process struct{ read, write *lock.Locker }

// A run is one execution of a workload.
type run struct {
	*workload
	worlds    []*testenv.World
	processes []process

	disturbed, recovered time.Time

	slowing atomic.Bool   // work that starts now is affected by hang or slow
	hung    chan struct{} // closed when the only call that hangs has done so

	mu    sync.Mutex  // guards calls
	calls [][]outcome // by class
}

// run executes w, and allows the given time for a recovery.
func (w *workload) run(t *testing.T, recovery time.Duration) *run {
	r := &run{workload: w, calls: make([][]outcome, len(w.classes))}
	synctest.Test(t, func(t *testing.T) {
		r.hung = make(chan struct{})
		r.connect(t)
		running, stop := context.WithCancel(t.Context())
		var workers sync.WaitGroup
		for i, c := range w.classes {
			for k := range c.workers {
				p, random := r.process(t, c.lockerOf(k)), rand.New(rand.NewPCG(w.seed, uint64(i<<8+k+1)))
				workers.Go(func() {
					for running.Err() == nil {
						r.request(i, p, c.vary(random, c.work))
						time.Sleep(c.vary(random, c.pause))
					}
				})
				synctest.Wait()
			}
		}
		time.Sleep(measuredRounds * w.round())
		r.disturbed = time.Now()
		r.disturb(t)
		r.recovered = time.Now().Add(recovery)
		time.Sleep(recovery + measuredRounds*w.round())
		stop()
		workers.Wait()
	})
	return r
}

// before returns the calls of the i-th class that ended before the disturbance.
func (r *run) before(i int) []outcome {
	return slices.DeleteFunc(slices.Clone(r.calls[i]), func(c outcome) bool { return !c.ended.Before(r.disturbed) })
}

// after returns those that began after the time for the recovery.
func (r *run) after(i int) []outcome {
	return slices.DeleteFunc(slices.Clone(r.calls[i]), func(c outcome) bool { return c.began.Before(r.recovered) })
}

func (c *class) vary(random *rand.Rand, d time.Duration) time.Duration {
	return d - time.Duration(c.variation*random.Float64()*float64(d))
}

// connect starts the servers, and outlasts any grace period.
func (r *run) connect(t *testing.T) {
	r.worlds = []*testenv.World{testenv.NewWorld(t, false)}
	if r.kind == quorum {
		r.worlds = append(r.worlds, testenv.NewWorld(t, false), testenv.NewWorld(t, false))
	} else {
		r.worlds[0].Replicate(t)
	}
	testenv.Release(t, testenv.Acquire(t, r.newProcess(t, true).write, "n"))
	for _, w := range r.worlds {
		w.Proxy.Latency(r.roundTrip)
	}
}

// process returns the i-th process. Every second one has a default client.
func (r *run) process(t *testing.T, i int) process {
	for len(r.processes) <= i {
		r.processes = append(r.processes, r.newProcess(t, len(r.processes)%2 == 0))
	}
	return r.processes[i]
}

func (r *run) newProcess(t *testing.T, contextTimeouts bool) (p process) {
	var nodes []redis.UniversalClient
	for i, w := range r.worlds {
		nodes = append(nodes, w.Proxy.Client(t, func(o *redis.Options) {
			o.Addr, o.ContextTimeoutEnabled = o.Addr+strconv.Itoa(i), contextTimeouts
		}))
	}
	switch rdb := nodes[0]; r.kind {
	case basic:
		p.write = lock.New(rdb)
	case strict:
		p.write = lock.New(rdb, lock.WithGracePeriod(testenv.TTL), lock.WithMajority(3), lock.WithClockFencing())
	case noHandoffs:
		p.write = lock.New(rdb, lock.WithMaxHandoffs(0))
	case lingering:
		p.write = lock.New(rdb, lock.WithLinger(10*ms))
	case quorum:
		p.write = redlock.New(nodes)
	case twoPermits:
		p.write = semaphore.New(rdb, 2)
	case readWrite:
		p.read, p.write = rwlock.New(rdb)
	}
	p.read = cmp.Or(p.read, p.write)
	t.Cleanup(func() {
		testenv.Settle(t, p.read)
		testenv.Settle(t, p.write)
	})
	return p
}

// disturb returns when the disturbance has ended.
func (r *run) disturb(t *testing.T) {
	switch r.disturbance {
	case crash:
		_, err := r.newProcess(t, true).write.Claim(t.Context(), "n", "", r.lasts)
		require.NoError(t, err)
		time.Sleep(r.lasts)
	case hang, slow:
		r.slowing.Store(true)
		if time.Sleep(r.lasts); r.lasts == 0 {
			select {
			case <-r.hung:
			case <-time.After(measuredRounds * r.round()):
				t.Error("the first class no longer gets the lock")
			}
		}
		r.slowing.Store(false)
	}
}

// work does the work of a holder in the i-th class, until ctx ends.
func (r *run) work(ctx context.Context, i int, d time.Duration) error {
	switch {
	case r.disturbance == slow && r.slowing.Load():
		d *= 3
	case r.disturbance != hang || i != 0:
	case r.lasts == 0 && r.slowing.CompareAndSwap(true, false):
		defer close(r.hung)
		d = cmp.Or(r.classes[i].deadline, r.round())
	case r.slowing.Load():
		d = cmp.Or(r.classes[i].deadline, r.round())
	}
	sched.Sleep(ctx, d)
	return ctx.Err()
}

// request makes and records one call of the i-th class.
func (r *run) request(i int, p process, d time.Duration) {
	c, l := &r.classes[i], p.write
	if c.reads {
		l = p.read
	}
	ctx, unlimited := context.Background(), context.Background()
	if c.deadline > 0 && !r.ignoreDeadlines {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.deadline)
		defer cancel()
	}
	work := func(ctx context.Context) error { return r.work(ctx, i, d) }
	names, o := []string{"n", "o"}, outcome{began: time.Now()}
	var release func(context.Context) error
	switch c.call {
	case do:
		o.err = l.Do(ctx, "n", work)
	case doAll:
		o.err = l.DoAll(ctx, names, work)
	case acquire:
		lk, err := l.Acquire(ctx, "n")
		o.err, release = err, lk.Release
	case acquireAll:
		all, err := l.AcquireAll(ctx, names)
		o.err, release = err, all.Release
	case claim:
		held, err := l.Claim(ctx, "n", "", testenv.TTL)
		o.err, release = err, func(ctx context.Context) error { return l.ReleaseClaim(ctx, "n", held.Token) }
	}
	o.ended = time.Now()
	if release != nil && o.err == nil {
		o.err = cmp.Or(work(unlimited), release(unlimited))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.calls[i] = append(r.calls[i], o)
}
