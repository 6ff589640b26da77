package redlock_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/redlock"
)

var (
	seeds    = flag.Uint64("seeds", 150, "number of simulation runs")
	fromSeed = flag.Uint64("seed", 1, "seed of the first simulation run")
)

// breach is an assumption that a simulation violates, to show that the checker notices.
type breach int

const (
	none     breach = iota
	drift           // keys expire early, which cancels the drift allowance
	dataLoss        // nodes restart at once, without their data
)

// simulation runs processes that contend for one lock on a faulty quorum, in virtual
// time. The seed determines nodes, workload, latencies and faults. The order of
// simultaneous events and the library's jitter differ between runs.
type simulation struct {
	seed        uint64
	rng         *rand.Rand
	ttl         time.Duration
	fence       lock.Option
	clockFences bool
	size        int
	nodes       []*memNode
	links       []*link
	faultFree   bool
	timeToStop  bool // the default one, and not zero

	mu         sync.Mutex // guards all below
	held       []*lock.Lock
	last       lock.Fence
	grants     int
	lost       int
	violations []string
}

func newSimulation(seed uint64, mayBeFaultFree bool) *simulation {
	s := &simulation{seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), faultFree: mayBeFaultFree && seed%4 == 0}
	s.ttl = time.Duration(200+s.rng.IntN(2000)) * time.Millisecond
	s.size = 3 + 2*s.rng.IntN(2)
	s.fence = lock.WithFencing()
	if s.clockFences = s.rng.IntN(2) == 0; s.clockFences {
		s.fence = lock.WithClockFencing()
	}
	return s
}

// process returns a Locker over stores.
func (s *simulation) process(stores []driver.Store) *lock.Locker {
	var linger time.Duration
	if s.seed%5 < 2 {
		linger = s.ttl / 2
	}
	l := redlock.NewWithStores(stores,
		s.fence, lock.WithTTL(s.ttl), lock.WithLinger(linger), lock.WithLogger(slog.New(slog.DiscardHandler)))
	if s.timeToStop {
		return l
	}
	return l.With(lock.WithTimeToStop(0))
}

// connect returns the links of a new process to all nodes.
func (s *simulation) connect() []driver.Store {
	stores := make([]driver.Store, len(s.nodes))
	for i, n := range s.nodes {
		l := &link{memNode: n, rng: rand.New(rand.NewPCG(s.seed, uint64(len(s.links)+1))), noQueue: s.seed%3 == 0}
		l.set(time.Millisecond, 0)
		s.links = append(s.links, l)
		stores[i] = l
	}
	return stores
}

func (s *simulation) violated(format string, args ...any) {
	s.violations = append(s.violations, fmt.Sprintf(format, args...))
}

// granted checks the guarantee at the instant of a grant: no other holder is valid, and
// the fence is the highest so far.
func (s *simulation) granted(lk *lock.Lock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !lk.Valid() {
		return
	}
	s.grants++
	for _, other := range s.held {
		if other.Valid() {
			s.violated("two valid holders: one until %v from now, another until %v",
				time.Until(other.Deadline()), time.Until(lk.Deadline()))
		}
	}
	if f := lk.Fence(); f != 0 {
		if f <= s.last {
			s.violated("fence %d after %d", f, s.last)
		}
		s.last = max(s.last, f)
	}
	s.held = append(s.held, lk)
}

// ended records that the holder of lk has finished its work.
func (s *simulation) ended(lk *lock.Lock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, h := range s.held {
		if h == lk {
			s.held = append(s.held[:i], s.held[i+1:]...)
			break
		}
	}
	if errors.Is(context.Cause(lk.Context()), lock.ErrLost) {
		s.lost++
	}
}

// work acquires and releases the lock a few times.
func (s *simulation) work(l *lock.Locker, rng *rand.Rand) {
	for range 1 + rng.IntN(4) {
		time.Sleep(time.Duration(rng.Int64N(int64(s.ttl))))
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rng.Int64N(int64(10*s.ttl))))
		lk, err := l.Acquire(ctx, "n")
		cancel()
		if err != nil {
			continue
		}
		s.granted(lk)
		hold := time.NewTimer(time.Duration(rng.Int64N(int64(s.ttl * 3 / 2))))
		select {
		case <-hold.C:
		case <-lk.Context().Done():
		}
		hold.Stop()
		s.ended(lk)
		_ = lk.Release(context.Background())
	}
}

// injectFaults injects node and link faults until ctx ends.
func (s *simulation) injectFaults(ctx context.Context, b breach) {
	randDuration := func() time.Duration { return time.Duration(s.rng.Int64N(int64(s.ttl))) }
	for ctx.Err() == nil {
		time.Sleep(randDuration() / 4)
		n, l := s.nodes[s.rng.IntN(len(s.nodes))], s.links[s.rng.IntN(len(s.links))]
		switch s.rng.IntN(6) {
		case 0: // a slow, lossy link
			l.set(randDuration()/2, s.rng.Float64()/2)
			time.AfterFunc(randDuration(), func() { l.set(time.Millisecond, 0) })
		case 1: // a link is cut
			l.set(time.Millisecond, 1)
			time.AfterFunc(2*randDuration(), func() { l.set(time.Millisecond, 0) })
		case 2: // a process is cut off from all nodes
			first := s.rng.IntN(len(s.links)/len(s.nodes)) * len(s.nodes)
			downtime := 2 * randDuration()
			for _, l := range s.links[first : first+len(s.nodes)] {
				l.set(time.Millisecond, 1)
				time.AfterFunc(downtime, func() { l.set(time.Millisecond, 0) })
			}
		case 3:
			n.pause()
			time.AfterFunc(2*randDuration(), n.resume)
		case 4:
			s.restart(n, randDuration(), b == dataLoss)
		case 5: // a node loses its data, and stays down until every lease has expired
			if wipe := b == dataLoss || s.clockFences; wipe {
				s.restart(n, randDuration()+s.ttl*11/10, true)
			}
		}
	}
}

func (s *simulation) restart(n *memNode, downtime time.Duration, wipe bool) {
	if n.isDown() {
		return
	}
	n.crash()
	if wipe {
		n.wipe()
	}
	time.AfterFunc(downtime, n.start)
}

// run runs the workload and the faults, and then checks that nothing is left.
func (s *simulation) run(b breach) {
	var processes []*lock.Locker
	var workers sync.WaitGroup
	for range 2 + s.rng.IntN(3) {
		l := s.process(s.connect())
		processes = append(processes, l)
		for range 1 + s.rng.IntN(2) {
			rng := rand.New(rand.NewPCG(s.rng.Uint64(), 0))
			workers.Go(func() { s.work(l, rng) })
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var chaos sync.WaitGroup
	if !s.faultFree {
		chaos.Go(func() { s.injectFaults(ctx, b) })
	}
	workers.Wait()
	cancel()
	chaos.Wait()
	time.Sleep(15 * s.ttl) // until the faults are over
	for _, l := range processes {
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		if err := l.Wait(ctx); err != nil {
			s.violated("background work remains: %v", err)
		}
		cancel()
	}
	time.Sleep(2 * s.ttl)
	for i, n := range s.nodes {
		if held, ok := n.holder("n"); ok {
			s.violated("node %d still has %q", i, held)
		}
	}
	ctx, cancel = context.WithTimeout(context.Background(), 10*s.ttl)
	defer cancel()
	if lk, err := processes[0].Acquire(ctx, "n"); err != nil {
		s.violated("acquire after the faults ended: %v", err)
	} else {
		s.granted(lk)
		_ = lk.Release(context.Background())
	}
	if s.faultFree && s.lost > 0 {
		s.violated("%d lost without a fault", s.lost)
	}
	ctx, cancel = context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	if err := processes[0].Wait(ctx); err != nil {
		s.violated("background work remains at the end: %v", err)
	}
}

// inMemory runs a simulation on in-memory nodes.
func inMemory(seed uint64, b breach) *simulation {
	s := newSimulation(seed, b == none)
	// Most runs have no time to stop, because it hides any shorter overlap from the checker.
	s.timeToStop = b == none && seed%7 < 2
	if b == dataLoss {
		s.clockFences, s.fence = true, lock.WithClockFencing()
	}
	for range s.size {
		m := newMemNode((s.rng.Float64()*2 - 1) / 100)
		if b == drift {
			m.expireEarly = func(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }
		}
		s.nodes = append(s.nodes, m)
	}
	s.run(b)
	return s
}

// simulate runs seeds until one has a violation. It returns that seed, or zero if there
// is none.
func simulate(t *testing.T, from, to uint64, b breach) (violated uint64, grants, lost int) {
	t.Helper()
	var mu sync.Mutex // guards the results
	var next atomic.Uint64
	next.Store(from - 1)
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for {
				seed := next.Add(1)
				mu.Lock()
				stop := seed >= to || violated != 0
				mu.Unlock()
				if stop {
					return
				}
				var s *simulation
				synctest.Test(t, func(*testing.T) { s = inMemory(seed, b) })
				mu.Lock()
				grants, lost = grants+s.grants, lost+s.lost
				if len(s.violations) > 0 && (violated == 0 || seed < violated) {
					violated = seed
					t.Logf("seed %d: %s", seed, s.violations[0])
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return violated, grants, lost
}

func TestSimulationKeepsGuarantee(t *testing.T) {
	n := scaled(*seeds, min(*seeds, 12))
	if redistest.Race {
		n = min(n, 100) // slow under the race detector; CI runs many more without it
	}
	violated, grants, lost := simulate(t, *fromSeed, *fromSeed+n, none)
	require.Zero(t, violated, "rerun with -seed %d -seeds 1", violated)
	t.Logf("%d runs, %d grants, %d of them lost, no violation", n, grants, lost)
	require.Greater(t, grants, int(n))
	require.Greater(t, lost, int(n)/20, "too few locks were lost to test the guarantee")
}

func TestSimulationDetectsBreaches(t *testing.T) {
	skipIfShort(t)
	redistest.WithoutRace(t, "too slow under the race detector")
	for name, b := range map[string]breach{"no drift allowance": drift, "data loss": dataLoss} {
		t.Run(name, func(t *testing.T) {
			violated, _, _ := simulate(t, 1, 50_000, b)
			require.NotZero(t, violated, "the checker must detect the breach")
		})
	}
}
