package simulation

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/lock/lock/integration/history"
)

// The kinds of lock.
const (
	plainLock = "lock"
	counting  = "semaphore"
	readWrite = "read-write lock"
	quorum    = "Redlock"
)

// plan holds all that a seed decides before the run begins.
type plan struct {
	kind      string
	permits   int           // of a semaphore
	fencing   string        // "", "counter" or "clock"
	pace      time.Duration // the scale of holds, pauses and waits
	roundTrip time.Duration
	handoffs  int
	linger    time.Duration
	ttls      []time.Duration // of each process's Locker
	grace     time.Duration   // 0 for no grace period
	majority  int             // the servers of WithMajority, or 0
	firstUse  bool            // the run begins with a grace period
	unchecked bool            // without a grace period, WithGracePeriod(0) turns the restart check off
	stopUnset bool            // groups without a time to stop get the default, instead of 0
	restarts  bool            // the faults include restarts
	offset    time.Duration   // of the start, within the period of the fairness windows
	faulty    bool
	noPubSub  bool    // the servers refuse subscriptions
	stuck     bool    // a crashed holder has stuckName
	claims    float64 // the share of groups that take claims
	phases    []phase
}

// phase is a part of the run in which each goroutine keeps to one habit. Habits
// that last reach states which calls drawn one by one would almost never reach.
type phase struct {
	lasts  time.Duration // unless it uses up its share of the commands before that
	groups []group
	faults []fault
}

// group is a number of goroutines in one process with the same habit.
type group struct {
	process, goroutines int
	method              string // of a group that takes no claims; "" for Acquire
	intoWindow          bool   // holds until the next fairness window
	reads               bool
	claims, ownToken    bool
	abandons            bool          // leaves its claims to expire
	reclaims            bool          // hangs up during a release, and claims again with the same token
	tries               float64       // the share of calls that do not wait
	ttl                 time.Duration // of its claims or its variant; 0 for the Locker's
	timeToStop          time.Duration // which its work needs after a loss; claims ignore it
	patience            time.Duration // how long it waits
	maxWait             bool          // it limits the wait with WithMaxWait, not with its context
	short               history.Limit // if set, each call waits between a round trip and patience
	hold, pause         time.Duration // the longest
}

// The kinds of fault.
const (
	silence = "silence" // traffic is held, and arrives afterwards
	loss    = "loss"    // traffic is held, and then the connections are cut
	outage  = "outage"  // connections are refused
	flush   = "flush"   // all data is lost

	restart  = "restart"  // all connections are cut, and the data is lost or goes back to a snapshot
	snapshot = "snapshot" // part of a restart
)

// fault is one fault in a phase.
type fault struct {
	kind          string
	process, node int     // from 1; 0 for all
	after         float64 // the share of the phase that comes before it
	lasts         time.Duration
	snapshotAge   time.Duration // of a restart; 0 if the server comes back empty
}

// dice draws the values of a plan.
type dice struct{ *rand.Rand }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

// between draws a duration whose every order of magnitude is equally likely.
func (d dice) between(least, most time.Duration) time.Duration {
	x := float64(least) * math.Pow(float64(most)/float64(least), d.Float64())
	return time.Duration(x).Round(time.Microsecond)
}

func (d dice) upTo(most time.Duration) time.Duration { return time.Duration(d.Int64N(int64(most) + 1)) }

func pick[T any](d dice, among ...T) T { return among[d.IntN(len(among))] }

const (
	ms  = time.Millisecond
	day = 24 * time.Hour

	// hot is the pace of a name that is granted as fast as it can be.
	hot = 200 * time.Microsecond
)

func newPlan(seed uint64) *plan {
	d := dice{rand.New(rand.NewPCG(seed, 0))}
	p := &plan{
		kind:     pick(d, plainLock, plainLock, counting, readWrite, readWrite, quorum),
		fencing:  pick(d, "", "counter", "clock", "clock"),
		handoffs: pick(d, 16, 16, 16, 0, 1000),
		pace:     pick(d, hot, 10*ms, 30*ms, 100*ms, 100*ms, 300*ms, 500*ms),
	}
	p.roundTrip = d.between(100*time.Microsecond, min(p.pace/2, 80*ms))
	if d.oneIn(4) {
		p.roundTrip = max(p.roundTrip, p.pace/10)
	}
	switch {
	case p.kind == counting:
		p.permits, p.fencing = 1+d.IntN(3), pick(d, "", "counter") // see also vary
	case p.kind != readWrite && d.oneIn(4):
		p.linger = d.between(100*time.Microsecond, 20*ms)
	}
	processes := pick(d, 1, 2, 3, 3, 4)
	if p.pace == hot {
		processes = pick(d, 1, 1, 2)
	}
	for range processes {
		p.ttls = append(p.ttls, p.drawTTL(d, 10*time.Second))
	}
	p.faulty, p.claims = !d.oneIn(3), pick(d, 0, 0.3, 0.8)
	for range 1 + d.IntN(3) {
		p.phases = append(p.phases, p.drawPhase(d))
	}
	return p
}

func (p *plan) drawPhase(d dice) phase {
	ph, groups := phase{lasts: d.between(20*p.pace, 100*p.pace)}, 1+d.IntN(4)
	if p.pace == hot {
		ph.lasts, groups = 100*ms, 1+d.IntN(2)
	}
	for range groups {
		g := p.drawGroup(d)
		ph.groups = append(ph.groups, g)
		if g.goroutines <= 4 && d.oneIn(2) { // every process runs this code
			for range len(p.ttls) - 1 {
				g.process = 1 + g.process%len(p.ttls)
				ph.groups = append(ph.groups, g)
			}
		}
	}
	for p.faulty && len(ph.faults) < 3 && !d.oneIn(3) {
		ph.faults = append(ph.faults, p.drawFault(d, pick(d, ph.groups...).process))
	}
	return ph
}

// denyPubSub makes the servers refuse subscriptions. Few phases last long
// enough to starve a waiter, so some plans get one that does instead of theirs.
func (p *plan) denyPubSub(seed uint64) {
	p.noPubSub = true
	if seed%2 == 0 || p.pace == hot || len(p.ttls) == 1 {
		return
	}
	busy := group{process: 1, goroutines: 3, patience: 30 * time.Second, hold: max(p.pace, 100*ms)}
	rare := group{process: 2, goroutines: 1, patience: 30 * time.Second, pause: time.Second}
	p.phases = []phase{{lasts: 10 * time.Second, groups: []group{busy, rare}, faults: p.phases[0].faults}}
}

// drawTTL draws a TTL that leaves time for the round trips of a grant.
func (p *plan) drawTTL(d dice, most time.Duration) time.Duration {
	least := max(50*ms, 12*p.roundTrip)
	return d.between(least, max(least, most)).Round(ms)
}

func (p *plan) drawGroup(d dice) group {
	g := group{
		process: 1 + d.IntN(len(p.ttls)), goroutines: pick(d, 1, 1, 1, 2, 4, 8),
		reads: p.kind == readWrite && d.oneIn(2), claims: d.Float64() < p.claims, tries: pick(d, 0, 0, 0, 0, 0.2, 1),
		patience: pick(d, d.between(p.pace, 10*p.pace), 30*time.Second), maxWait: d.oneIn(2),
		hold: pick(d, 0, p.pace/10, p.pace, p.pace, 30*p.pace), pause: pick(d, 0, 0, 0, p.pace, 10*p.pace),
	}
	switch {
	case p.pace == hot:
		g.goroutines, g.hold, g.pause, g.patience = 8, 0, 0, time.Second
	case g.reads && d.oneIn(4):
		g.goroutines = 50
	}
	switch {
	case g.claims && d.oneIn(2):
		g.ttl, g.abandons = p.drawTTL(d, 3*p.pace), true
	case g.claims:
		g.ttl = pick(d, p.drawTTL(d, day), day)
	case d.oneIn(3) && p.faulty: // a longer one would rightly block the rest of the run
		g.ttl = p.drawTTL(d, 10*time.Second)
	case d.oneIn(3) && !p.faulty:
		g.ttl = p.drawTTL(d, day)
	}
	g.ownToken = g.claims && p.kind != quorum && d.oneIn(6)
	return g
}

func (p *plan) drawFault(d dice, process int) fault {
	f := fault{kind: pick(d, silence, loss, outage), after: max(0, 1.2*d.Float64()-0.2)}
	f.lasts = pick(d, d.between(10*ms, 3*time.Second), d.between(time.Second, 20*time.Second))
	switch {
	case p.fencing != "counter" && (d.oneIn(5) || p.pace == hot):
		f.kind, f.lasts = flush, 0
	case p.kind == quorum && !d.oneIn(3):
		f.node = 1 + d.IntN(3)
	case !d.oneIn(3):
		f.process = process
	}
	return f
}

func (g group) String() string {
	text := fmt.Sprintf("worker %d: %d goroutines wait %v, hold %v, pause %v",
		g.process, g.goroutines, g.patience, g.hold, g.pause)
	add := func(present bool, what string) {
		if present {
			text += ", " + what
		}
	}
	add(g.reads, "read")
	add(g.method != "", g.method)
	add(g.intoWindow, "release in fairness windows")
	add(g.claims, "claim")
	add(g.ownToken, "own token")
	add(g.abandons, "never release")
	add(g.reclaims, "hang up and claim again")
	add(g.maxWait, "WithMaxWait")
	add(g.short != "", "short limits")
	add(g.tries > 0, fmt.Sprintf("%.0f%% try", 100*g.tries))
	add(g.ttl > 0, fmt.Sprint("TTL ", g.ttl))
	add(g.timeToStop > 0, fmt.Sprint("time to stop ", g.timeToStop))
	return text
}

func (p *plan) String() string {
	text := fmt.Sprintf("%s, %d permits, fencing %q, round trip %v, %d handoffs, linger %v, TTLs %v",
		p.kind, max(1, p.permits), p.fencing, p.roundTrip, p.handoffs, p.linger, p.ttls)
	if p.grace > 0 {
		text += fmt.Sprint(", grace period ", p.grace)
	}
	if p.unchecked {
		text += ", no restart check"
	}
	if p.stopUnset {
		text += ", default time to stop"
	}
	if p.majority > 0 {
		text += fmt.Sprint(", majority of ", p.majority)
	}
	if p.noPubSub {
		text += ", pub/sub denied"
	}
	for i, ph := range p.phases {
		for _, g := range ph.groups {
			text += fmt.Sprintf("\nphase %d, %v", i+1, g)
		}
	}
	return text
}
