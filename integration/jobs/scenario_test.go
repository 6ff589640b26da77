package jobs

import (
	"math/rand/v2"
	"time"
)

const ms = time.Millisecond

// A kind is a kind of lock, with its options.
type kind string

const (
	basic     kind = "basic"
	strict    kind = "strict"
	wrapped   kind = "strict, wrapped" // as on a cluster, WAIT takes a round trip of its own
	onePermit kind = "semaphore"
	writer    kind = "writer"
	quorum    kind = "Redlock"
)

// A call is how a process starts the job.
type call string

const (
	tryDo       call = "TryDo"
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
	gracePeriod faultKind = "grace period" // after a restart that keeps the data
)

// A fault hits one tick. On Redlock it affects one node, or the link to all of them.
type fault struct {
	kind          faultKind
	offset, lasts time.Duration // the offset is from the tick
	allNodes      bool
}

// A scenario is a job that several processes start at each tick.
type scenario struct {
	kind            kind
	call            call
	skews           []time.Duration // how late each process's clock is
	busy            bool            // the processes also use other locks
	owners, fenced  bool
	roundTrip, work time.Duration
	faults          []fault // one for each tick
}

func newScenario(seed uint64) scenario {
	r := rand.New(rand.NewPCG(seed, 0))
	between := func(low, high time.Duration) time.Duration { return low + time.Duration(r.Int64N(int64(high-low))) }
	s := scenario{
		kind: pick(r, basic, basic, strict, wrapped, onePermit, writer, quorum),
		call: pick(r, tryDo, tryDo, tryDo, tryOnce, tryOnce, tryClaim, tryOwnClaim),
		busy: pick(r, true, false), owners: pick(r, true, false), fenced: pick(r, true, false),
		roundTrip: pick(r, ms, 10*ms, 40*ms), work: pick(r, 0, 100*ms, 5*time.Second),
	}
	switch {
	case s.isStrict() && (s.call == tryClaim || s.call == tryOwnClaim):
		s.call = tryDo // a claim cannot outlast the grace period, and so not the window
	case s.kind == quorum && s.call == tryOwnClaim:
		s.call = tryClaim
	}
	maxSkew := pick(r, ms, 200*ms, 200*ms, 3*time.Second)
	for range 1 + r.IntN(5) {
		s.skews = append(s.skews, between(0, maxSkew))
	}
	kinds := []faultKind{pause, pause, refusal, reset, lostReply}
	if s.isStrict() {
		kinds = append(kinds, gracePeriod, gracePeriod)
	}
	for range 3 {
		// A holder with the default TTL survives 6 s.
		f := fault{kind: pick(r, kinds...), lasts: between(200*ms, 6*time.Second), allNodes: pick(r, true, false)}
		if f.offset = between(-f.lasts, 0); r.IntN(2) == 0 || f.kind == reset { // during a call
			f.offset = pick(r, s.skews...) + between(0, 4*s.roundTrip)
		}
		s.faults = append(s.faults, f)
	}
	return s
}

func (s scenario) isStrict() bool { return s.kind == strict || s.kind == wrapped }

func pick[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }
