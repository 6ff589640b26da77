package jobs

import (
	"math/rand/v2"
	"time"

	"github.com/lock/lock/internal/testenv"
)

const (
	ms  = time.Millisecond
	ttl = testenv.TTL

	shortFault = 6 * time.Second // what any holder with the default TTL survives
)

// A kind is a kind of lock.
type kind string

const (
	plain     kind = "plain"
	onePermit kind = "semaphore"
	writer    kind = "writer"
	quorum    kind = "Redlock"
)

// A durability is a set of options that protect a lock from a loss of data.
// A Locker with any of them is strict.
type durability string

const (
	basic            durability = "basic"
	grace            durability = "grace period"
	replicas         durability = "replicas"
	graceAndReplicas durability = "grace period and replicas"
	majority         durability = "majority"
)

// A call is how a process starts the job.
type call string

const (
	tryDo       call = "TryDo"
	tryAcquire  call = "TryAcquire"
	tryOnce     call = "TryOnce"
	tryClaim    call = "TryClaim"
	tryOwnClaim call = "TryClaim with a token"
)

type faultKind string

const (
	pause       faultKind = "pause"
	refusal     faultKind = "refused connections"
	reset       faultKind = "reset"
	lostReply   faultKind = "lost reply"
	gracePeriod faultKind = "grace period" // after an instant restart that keeps the data
	restart     faultKind = "restart"      // refused connections, and then a grace period

	// These refuse connections, and then make a basic Locker pause.
	shutdown faultKind = "shutdown" // Redis loads a snapshot with all its data
	crash    faultKind = "crash"    // Redis comes back empty
)

// A fault hits one tick. Redis keeps its data, except in a crash.
type fault struct {
	kind          faultKind
	offset, lasts time.Duration // the offset is from the tick
	nodes         int           // how many servers it affects, at most
}

// A scenario is a job that several processes start at each tick.
type scenario struct {
	kind            kind
	durability      durability
	call            call
	skews           []time.Duration   // how late each process's clock is; one of them is zero
	fiveNodes       bool              // Redlock has five nodes instead of three
	distances       [][]time.Duration // if set, what each process adds to the round trip to each node
	restarted       bool              // each tick has new Lockers and clients, as under cron
	busy            bool              // the processes also use other locks
	wrapped         bool              // as on a cluster, WAIT takes a round trip of its own
	owners, fenced  bool
	ttl             time.Duration // 0 for the default
	window, maxHold time.Duration
	roundTrip, work time.Duration
	faults          []fault // one for each tick
}

func newScenario(seed uint64) scenario {
	r := rand.New(rand.NewPCG(seed, 0))
	s := scenario{
		kind:       pick(r, plain, plain, plain, onePermit, writer, quorum),
		durability: basic,
		call:       pick(r, tryDo, tryDo, tryDo, tryDo, tryOnce, tryOnce, tryClaim, tryOwnClaim),
		busy:       pick(r, true, false, false), owners: pick(r, true, false), fenced: pick(r, true, false),
		window:    pick(r, 20*time.Second, 20*time.Second, time.Minute), // outlasts a short fault and a grace period
		roundTrip: pick(r, ms, 10*ms, 40*ms),
	}
	s.work = pick(r, 0, 100*ms, 5*time.Second, between(r, 0, s.window), s.window+ttl)
	s.maxHold = pick(r, 0, 0, s.work+5*time.Second, 12*time.Hour)
	if s.kind != quorum && r.IntN(5) < 2 {
		s.durability = pick(r, grace, replicas, graceAndReplicas, majority)
		s.wrapped = pick(r, true, false)
	}
	switch {
	case s.hasGracePeriod() && (s.call == tryClaim || s.call == tryOwnClaim):
		s.call = tryDo // a claim cannot outlast the grace period, and so not the window
	case s.kind == quorum && s.call == tryOwnClaim:
		s.call = tryClaim
	}
	maxSkew := pick(r, ms, 200*ms, 200*ms, 3*time.Second, ttl, ttl)
	s.skews = make([]time.Duration, 1+r.IntN(5))
	for _, i := range r.Perm(len(s.skews))[1:] {
		s.skews[i] = between(r, 0, maxSkew)
	}
	s.restarted = r.IntN(4) == 0
	if s.kind == quorum {
		s.fiveNodes = r.IntN(3) == 0
		s.distances = s.newDistances(r, pick(r, ms, 40*ms))
	}
	s.faults = []fault{s.newShortFault(r), s.newOutage(r), pick(r, s.newShortFault, s.newOutage)(r)}
	return s
}

// newContest returns a scenario in which new processes call together, while a minority
// of Redlock's nodes is out. Their votes are slow, and split the other nodes.
func newContest(seed uint64) scenario {
	r := rand.New(rand.NewPCG(seed, 0))
	s := scenario{
		kind: quorum, durability: basic, call: pick(r, tryDo, tryAcquire, tryOnce, tryClaim),
		skews: make([]time.Duration, pick(r, 2, 3, 3, 4)), fiveNodes: pick(r, true, false), restarted: true,
		owners: pick(r, true, false), fenced: pick(r, true, false), window: pick(r, 0, time.Minute, time.Minute),
	}
	s.distances = s.newDistances(r, pick(r, 40*ms, 80*ms))
	for range 3 {
		s.faults = append(s.faults, fault{
			kind: pick(r, pause, refusal), offset: -time.Second, lasts: 20 * time.Second, nodes: pick(r, 1, s.nodes()/2),
		})
	}
	return s
}

// newRestarts returns a scenario in which Redis restarts without the append-only file at each
// tick, under basic Lockers with the manual's window. A crash begins before the first call,
// because nothing could show later callers that the job has run.
func newRestarts(seed uint64) scenario {
	s, r := newScenario(seed), rand.New(rand.NewPCG(seed, 1))
	s.durability, s.window, s.ttl = basic, time.Minute, pick(r, 0, 2*time.Minute)
	for i := range s.faults {
		f := fault{kind: pick(r, shutdown, crash), offset: between(r, -shortFault, 0), nodes: pick(r, 1, 2, 3, 5, 5)}
		f.lasts = pick(r, 0, between(r, 0, shortFault), between(r, shortFault, 15*time.Second))
		if f.kind == shutdown {
			f.offset = pick(r, f.offset, s.duringCall(r), s.duringCall(r), between(r, 0, ttl))
		}
		s.faults[i] = f
	}
	return s
}

// nodes returns the number of servers.
func (s scenario) nodes() int {
	switch {
	case s.kind != quorum:
		return 1
	case s.fiveNodes:
		return 5
	}
	return 3
}

func (s scenario) newDistances(r *rand.Rand, limit time.Duration) [][]time.Duration {
	distances := make([][]time.Duration, len(s.skews))
	for process := range distances {
		for range s.nodes() {
			distances[process] = append(distances[process], between(r, 0, limit))
		}
	}
	return distances
}

// newShortFault returns a fault that begins before the tick or during a call.
func (s scenario) newShortFault(r *rand.Rand) fault {
	kinds := []faultKind{pause, pause, refusal, reset, lostReply}
	if s.hasGracePeriod() {
		kinds = append(kinds, gracePeriod, gracePeriod)
	}
	f := fault{kind: pick(r, kinds...), lasts: between(r, 200*ms, shortFault), nodes: pick(r, 1, 2, 3)}
	if f.offset = between(r, -f.lasts, 0); r.IntN(2) == 0 || f.kind == reset {
		f.offset = s.duringCall(r)
	}
	return f
}

// newOutage returns a fault that lasts up to the window. It may begin after the tick,
// and so end after the first process's window.
func (s scenario) newOutage(r *rand.Rand) fault {
	kinds := []faultKind{pause, refusal}
	if s.hasGracePeriod() {
		kinds = append(kinds, restart)
	}
	return fault{
		kind:   pick(r, kinds...),
		offset: pick(r, between(r, -shortFault, 0), s.duringCall(r), between(r, 0, 3*time.Second), between(r, 0, ttl)),
		lasts:  between(r, shortFault, s.window),
		nodes:  pick(r, 1, 2, 2, 3, 3),
	}
}

// duringCall returns an offset at which some process's first attempt is under way or has just ended.
func (s scenario) duringCall(r *rand.Rand) time.Duration {
	return pick(r, s.skews...) + between(r, 0, 4*s.roundTrip)
}

func (s scenario) hasGracePeriod() bool { return s.durability != basic && s.durability != replicas }

func pick[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func between(r *rand.Rand, low, high time.Duration) time.Duration {
	return low + time.Duration(r.Int64N(int64(high-low)))
}
