package simulation

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/lock/lock/integration/history"
)

// The methods that a group can use instead of Acquire.
const (
	once     = "Once"
	handover = "Handover"
	doAll    = "DoAll"
	doStuck  = "DoAll with a stuck name"
)

// vary adds options and methods to a plan, and returns it. It has dice of its
// own, so that the plans of TestSeedsThatFoundFaults stay the same.
func (p *plan) vary(seed uint64) *plan {
	d := dice{rand.New(rand.NewPCG(seed, math.MaxUint64))}
	p.offset = d.upTo(2 * time.Second) // most runs end before a whole period has passed
	if p.pace != hot && d.oneIn(12) {
		p.releaseInWindows()
		return p
	}
	switch {
	case p.kind == counting && p.pace != hot && d.oneIn(2):
		p.fencing = "clock"
		p.addFlushes(d)
	case p.kind == plainLock && d.oneIn(2):
		p.grace, p.firstUse = slices.Max(p.ttls), d.oneIn(4)
		p.addFlushes(d)
	}
	methods := pick(d, []string{""}, []string{""}, []string{once}, []string{handover}, []string{doAll},
		[]string{once, handover, doAll})
	for _, ph := range p.phases {
		for i := range ph.groups {
			g := &ph.groups[i]
			if method := pick(d, methods...); p.supports(g, method) && !d.oneIn(3) {
				g.method = method
			}
			if p.grace > 0 {
				g.ttl = min(g.ttl, p.grace)
			}
		}
	}
	if p.grace > 0 {
		p.majority = pick(d, 0, 3)
	}
	if p.stopUnset = !d.oneIn(3); !p.stopUnset {
		p.addTimesToStop(d)
	}
	p.unchecked = p.grace == 0 && d.oneIn(5)
	return p
}

// addTimesToStop gives most groups a time to stop, often the longest that is allowed.
func (p *plan) addTimesToStop(d dice) {
	for _, ph := range p.phases {
		for i := range ph.groups {
			g := &ph.groups[i]
			longest := cmp.Or(g.ttl, p.ttls[g.process-1]) / 4
			g.timeToStop = pick(d, 0, d.upTo(longest), longest, longest)
		}
	}
}

func (p *plan) supports(g *group, method string) bool {
	switch {
	case g.claims:
		return false
	case method == once:
		return !g.reads && p.permits <= 1
	default:
		return method != handover || p.kind != quorum
	}
}

// addFlushes adds a flush to each phase, unless fences could not survive that.
func (p *plan) addFlushes(d dice) {
	for i := range p.phases {
		if p.faulty && p.fencing != "counter" {
			p.phases[i].faults = append(p.phases[i].faults, fault{kind: flush, after: d.Float64()})
		}
	}
}

// addStuckName replaces the faults with a crashed holder of stuckName, for which
// one goroutine of each process keeps asking.
func (p *plan) addStuckName() {
	p.stuck, p.grace, p.majority = true, 0, 0
	for i := range p.phases {
		ph := &p.phases[i]
		ph.faults = nil
		for process := range p.ttls {
			ph.groups = append(ph.groups, group{
				process: process + 1, goroutines: 1, method: doStuck,
				patience: 20 * time.Second, maxWait: process%2 == 0, pause: p.pace,
			})
		}
	}
}

// addShortLimits adds goroutines with short limits to the first group of each phase.
// They send the same requests as that group, so one caller's reply can serve another.
func (p *plan) addShortLimits(limit history.Limit) {
	for i := range p.phases {
		ph := &p.phases[i]
		g := ph.groups[0]
		g.goroutines, g.method, g.tries, g.hold, g.pause = 4, "", 0, p.pace, p.pace
		g.short, g.maxWait, g.patience = limit, limit == history.ByMaxWait, 3*p.pace
		ph.groups = append(ph.groups, g)
	}
}

// isolateSlowHolder replaces the workload with one in which a process with long holds and
// a time to stop, the longest or the default, cannot reach Redis while another process waits.
func (p *plan) isolateSlowHolder(seed uint64) {
	d, ttl := dice{rand.New(rand.NewPCG(seed, math.MaxUint64))}, p.ttls[0]
	p.ttls, p.pace, p.faulty = []time.Duration{ttl, ttl}, ttl/4, true
	holder := group{
		process: 1, goroutines: 2, method: pick(d, "", doAll), reads: p.kind == readWrite && d.oneIn(2),
		timeToStop: ttl / 4, patience: 10 * ttl, hold: 10 * ttl,
	}
	p.phases = []phase{{
		lasts:  3 * ttl,
		groups: []group{holder, {process: 2, goroutines: 1, patience: 10 * ttl, pause: ttl}},
		faults: []fault{{kind: pick(d, silence, loss, outage), process: 1, after: 0.2, lasts: ttl/2 + d.upTo(2*ttl)}},
	}}
	if p.stopUnset = d.oneIn(2); p.stopUnset {
		p.phases[0].groups[0].timeToStop = 0
	}
}

// reuseTokens replaces the workload with one in which a token claims the name again before
// the reply to its cancelled release has arrived. The rival does not wait, or that release
// would grant it the name.
func (p *plan) reuseTokens(seed uint64) {
	d := dice{rand.New(rand.NewPCG(seed, math.MaxUint64))}
	if p.kind == quorum { // which refuses a caller's token
		p.kind = plainLock
	}
	p.permits, p.linger = min(p.permits, 1), 0
	p.ttls, p.pace, p.roundTrip = []time.Duration{10 * time.Second, 10 * time.Second}, 500*ms, d.between(30*ms, 80*ms)
	customer := group{
		process: 1, goroutines: 1, claims: true, ownToken: true, reclaims: true,
		reads: p.kind == readWrite && d.oneIn(2), ttl: day, patience: 30 * time.Second, hold: p.pace,
	}
	rival := group{process: 2, goroutines: 1, tries: 1, patience: 30 * time.Second, pause: p.pace}
	p.phases = []phase{{lasts: 20 * time.Second, groups: []group{customer, rival}}}
}

// releaseInWindows replaces the workload with one in which every release meets a
// fairness window. Its waiters arrive far apart, so their order is known, and no
// new call makes up for a missing wake-up.
func (p *plan) releaseInWindows() {
	ph := phase{lasts: 10 * time.Second}
	p.ttls = slices.Repeat([]time.Duration{10 * time.Second}, 4)
	for i := range p.ttls {
		ph.groups = append(ph.groups, group{
			process: i + 1, goroutines: 1, intoWindow: true, patience: 30 * time.Second, pause: 2 * time.Second,
		})
	}
	p.phases = []phase{ph}
}
