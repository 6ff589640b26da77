package simulation

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/internal/redistest"
)

// longestPause is the limit that docs/guarantees.md gives for the pause after a restart.
const longestPause = 30 * time.Second

// The first quarter of the seeds runs again with restarts instead of flushes.
func TestRestarts(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+(*seeds+3)/4; seed++ {
		p := newPlan(seed).vary(seed)
		p.addRestarts(seed)
		runSeed(t, seed, p)
	}
}

// The first tenth of the seeds also runs with a restart under a long hold. In other
// plans, most holders finish early in the pause.
func TestRestartUnderHolder(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+(*seeds+9)/10; seed++ {
		runSeed(t, seed, newRestartPlan(seed))
	}
}

// This shows that those plans can find two holders, on each kind of lock and restart.
func TestRestartAdmitsTwoHoldersWithoutCheck(t *testing.T) {
	for _, kind := range []string{plainLock, counting, readWrite, quorum} {
		for _, snapshot := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s,snapshot=%t", kind, snapshot), func(t *testing.T) {
				found := false
				for seed := uint64(1); seed <= 200 && !found; seed++ {
					p := newRestartPlan(seed)
					if p.unchecked = true; p.kind == kind && (p.phases[0].faults[0].snapshotAge > 0) == snapshot {
						synctest.Test(t, func(t *testing.T) {
							_, r := simulate(t, seed, p)
							found = len(r.Overlaps) > 0
						})
					}
				}
				assert.True(t, found, "no seed had two holders")
			})
		}
	}
}

// stayCovered keeps a plan within what the pause after a restart covers. The Lockers have
// the default options and one TTL, which no claim outlasts.
func (p *plan) stayCovered(ttl time.Duration) {
	p.restarts, p.unchecked, p.grace, p.majority = true, false, 0, 0
	p.ttls = slices.Repeat([]time.Duration{ttl}, len(p.ttls))
	if p.kind == counting && p.fencing == "" {
		p.fencing = "counter" // only a fence shows which permit a holder has
	}
	for _, ph := range p.phases {
		for i := range ph.groups {
			g := &ph.groups[i]
			g.ttl, g.timeToStop = min(g.ttl, ttl, longestPause), min(g.timeToStop, ttl/4)
			if !g.claims {
				g.ttl = 0
			}
		}
	}
}

// addRestarts replaces the flushes with one or two restarts in each phase.
func (p *plan) addRestarts(seed uint64) {
	d := dice{rand.New(rand.NewPCG(seed, math.MaxUint64-1))}
	p.stayCovered(p.ttls[0])
	for i := range p.phases {
		ph := &p.phases[i]
		ph.faults = slices.DeleteFunc(ph.faults, func(f fault) bool { return f.kind == flush })
		for range pick(d, 1, 1, 2) {
			f := fault{kind: restart, after: d.Float64(), lasts: pick(d, 0, d.between(10*ms, 3*time.Second))}
			f.snapshotAge = pick(d, 0, d.between(p.roundTrip/2, 4*p.roundTrip), d.between(p.pace/10, 10*p.pace))
			if p.kind == quorum && d.oneIn(2) {
				f.node = 1 + d.IntN(3)
			}
			ph.faults = append(ph.faults, f)
		}
	}
}

// newRestartPlan returns a plan that needs much of its pause. One process relies on the name
// for long while another keeps asking. The holder may be cut off, and so not learn of its loss,
// unless its TTL is longer than the pause.
func newRestartPlan(seed uint64) *plan {
	d, p := dice{rand.New(rand.NewPCG(seed, math.MaxUint64-1))}, newPlan(seed)
	ttl := pick(d, d.between(time.Second, longestPause), 10*time.Second, 2*time.Minute).Round(ms)
	pause := min(ttl, longestPause)
	p.ttls, p.pace, p.offset = []time.Duration{ttl, ttl}, pause/20, d.upTo(2*time.Second)
	p.roundTrip = min(p.roundTrip, p.pace/10)
	holder := group{
		process: 1, goroutines: max(2, p.permits), reads: p.kind == readWrite && d.oneIn(2),
		claims: d.oneIn(4), abandons: true, ttl: pause,
		timeToStop: pick(d, 0, pause/4), patience: 10 * ttl, hold: 2 * pause,
	}
	if method := pick(d, "", "", once, doAll, handover); p.supports(&holder, method) {
		holder.method = method
	}
	rival := group{process: 2, goroutines: 2, tries: pick(d, 0, 0.5, 1), patience: 10 * ttl, pause: 4 * p.pace}
	ph := phase{lasts: 4*pause + 2*time.Second, groups: []group{holder, rival}}
	ph.faults = []fault{{kind: restart, after: 0.3, snapshotAge: pick(d, 0, d.upTo(pause))}}
	if ttl == pause && d.oneIn(2) {
		cutOff := fault{kind: silence, process: 1, after: 0.3, lasts: ph.faults[0].snapshotAge + ttl}
		ph.faults = append(ph.faults, cutOff)
	}
	p.phases, p.stopUnset = []phase{ph}, d.oneIn(2)
	p.stayCovered(ttl)
	return p
}

// saveScript copies the keys to the database ARGV[1], in which they go on expiring.
const saveScript = `
for _, key in ipairs(redis.call('KEYS', '*')) do
  redis.call('COPY', key, key, 'DB', ARGV[1])
end
return 0`

// restart takes any snapshot, waits until that has its age, and then restarts the servers.
// They are down for the first half of f.lasts, and load their data in the second.
func (w *world) restart(f fault, running *sync.WaitGroup) {
	ctx, loaded, file := context.Background(), redistest.LoadedNothing, int(w.files.Add(1))
	var nodes []int
	for n := range w.nodes {
		if f.node == 0 || f.node == n+1 {
			nodes = append(nodes, n)
		}
	}
	if f.snapshotAge > 0 {
		for _, n := range nodes {
			assert.NoError(w.t, w.admins[n].Eval(ctx, saveScript, nil, file).Err())
		}
		w.mu.Lock()
		// The leases and queue entries of this moment will come back, as if their release had been lost.
		moment := history.Window{From: w.now(), To: w.now()}
		w.faults = append(w.faults, injected{fault{kind: snapshot, node: f.node}, moment})
		w.mu.Unlock()
		loaded = redistest.LoadedSnapshot
		time.Sleep(f.snapshotAge)
	}
	if f.lasts > 0 {
		w.inject(fault{kind: outage, node: f.node, lasts: f.lasts}, running)
		time.Sleep(f.lasts / 2)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	// Redis counts its uptime in whole seconds, so the pause counts from the next one.
	end := time.Now().Truncate(time.Second).Add(time.Second + min(w.ttls[0], longestPause))
	pause := history.Window{From: w.now(), To: end.Sub(w.start)}
	lasting := func(other injected) bool { return other.To > w.now() }
	met := history.Window{From: w.now(), To: w.now()}
	if f.node != 0 && !slices.ContainsFunc(w.faults, func(o injected) bool { return lasting(o) && o.node != f.node }) {
		met = pause // the other nodes must go on granting
	} else {
		w.gracePeriods = append(w.gracePeriods, pause)
	}
	w.faults = append(w.faults, injected{f, met})
	for _, n := range nodes {
		for _, pr := range w.processes {
			pr.links[n].Cut()
		}
		redistest.UptimeOf(w.nodes[n]).Restart(loaded)
		w.nodes[n].SwapDB(0, file)
		assert.NoError(w.t, w.admins[n].ScriptFlush(ctx).Err())
	}
}
