// Package simulation runs the library and its scripts in virtual time, on random
// workloads and faults, and checks each history for exclusion and progress.
//
// Besides the rules of package history, no grant may begin while a done mark
// lasts, and without a fault no handover may fail. DoAll gets the time limit of
// the rule Idle once for each name in use.
//
// A lease from before a flush can still be handed off after it. A fence that
// does not increase is accepted only if one of the two grants is such a
// handoff. With a grace period, neither that nor an overlap is accepted. Workloads
// stay within the rates that clock fencing allows.
//
// A restart, empty or from a snapshot, excuses no overlap either. Its plans have
// default Lockers with one TTL and no longer claim, and ignore counter fences.
//
// A failure prints the seed, the workload and a timeline.
//
// A seed decides the workload and the faults. The library's jitter and the order
// of simultaneous events differ between runs, so repeat a seed to reproduce it:
//
//	go -C integration test ./simulation -seed 17 -seeds 1 -count 20
package simulation

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed")
	seeds     = flag.Uint64("seeds", 300, "how many seeds to run")
)

func TestMain(m *testing.M) {
	redis.SetLogger(&logging.VoidLogger{})
	os.Exit(redistest.Main(m))
}

func TestSimulation(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		runSeed(t, seed, newPlan(seed).vary(seed))
	}
}

// The first quarter of the seeds runs again with pub/sub denied.
func TestPubSubDenied(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+(*seeds+3)/4; seed++ {
		p := newPlan(seed).vary(seed)
		p.denyPubSub(seed)
		runSeed(t, seed, p)
	}
}

// The first tenth of the seeds runs again beside calls that also need a stuck name.
func TestStuckName(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+(*seeds+9)/10; seed++ {
		p := newPlan(seed).vary(seed)
		p.addStuckName()
		runSeed(t, seed, p)
	}
}

// The first tenth of the seeds runs again beside calls with each kind of short limit,
// which often give up while a command is in flight.
func TestShortLimits(t *testing.T) {
	const enoughRuns = 10 // in a single run, all calls may have the same result
	for _, limit := range []history.Limit{history.ByDeadline, history.ByMaxWait} {
		t.Run(string(limit), func(t *testing.T) {
			var runs, granted, expired int
			for seed := *firstSeed; seed < *firstSeed+(*seeds+9)/10; seed++ {
				p := newPlan(seed).vary(seed)
				p.addShortLimits(limit)
				if events := runSeed(t, seed, p); events != nil {
					calls := history.ShortCalls(events, limit)
					runs, granted, expired = runs+1, granted+calls.Granted, expired+calls.Expired
				}
			}
			t.Logf("short waits: %d granted, %d expired", granted, expired)
			if runs >= enoughRuns && min(granted, expired) == 0 {
				t.Error("some short waits must be granted, and some must expire")
			}
		})
	}
}

// The first tenth of the seeds also runs with a flush just after a grant. In
// other plans, holders restore their keys or finish well within a grace period.
func TestFlushAfterGrant(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+(*seeds+9)/10; seed++ {
		runSeed(t, seed, newFlushPlan(seed))
	}
}

// The first tenth of the seeds also runs with a holder that is slow to stop after an
// outage. In other plans, few leases expire while another process waits.
func TestSlowToStop(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+(*seeds+9)/10; seed++ {
		p := newPlan(seed)
		p.isolateSlowHolder(seed)
		runSeed(t, seed, p)
	}
}

// The first tenth of the seeds also runs with claims that reuse a token. In other plans,
// each claim has a token of its own, and no release is cancelled.
func TestReusedTokens(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+(*seeds+9)/10; seed++ {
		p := newPlan(seed)
		p.reuseTokens(seed)
		runSeed(t, seed, p)
	}
}

// These seeds found faults that few others show. They mean something only while
// newPlan draws the same values for them.
func TestSeedsThatFoundFaults(t *testing.T) {
	for _, seed := range []uint64{
		1517, 1667, 2318, // a silent claim was granted its whole TTL
		2243,       // writers that kept giving up stopped a reader
		1005, 2809, // readers started one by one after an outage
		1503, 2639, // clock fences fell after a flush
	} {
		runSeed(t, seed, newPlan(seed))
	}
}

// runSeed returns the history, or nil if -run excludes the seed.
func runSeed(t *testing.T, seed uint64, p *plan) (events []history.Event) {
	t.Run(fmt.Sprint(seed), func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w, r := simulate(t, seed, p)
			if events = w.events; len(r.Violations) > 0 {
				t.Errorf("-seed %d: %s (1 of %d violations)\n%v\n%s",
					seed, r.Violations[0], len(r.Violations), p, w.timeline(r))
			}
		})
	})
	return events
}

func simulate(t *testing.T, seed uint64, p *plan) (*world, *history.Report) {
	time.Sleep(p.offset)
	w := newWorld(t, p, seed)
	w.run(seed)
	w.watchQuiet()
	w.recordGracePeriod()
	r := history.Check(w.events, w.conditions())
	r.Violations = append(r.Violations, w.checkResults()...)
	return w, r
}

func (w *world) conditions() history.Conditions {
	c := history.Conditions{
		Drift: testenv.Drift, Permits: w.permits, SteadyClock: true,
		Progress: &history.Progress{
			RoundTrip: w.roundTrip, Linger: w.linger, Redlock: w.kind == quorum, NoPubSub: w.noPubSub,
			GracePeriods: w.gracePeriods, CommonName: name, MaxNames: len(allNames),
		},
	}
	for _, f := range w.faults {
		met := history.Fault{Window: f.Window, Worker: f.process, Minority: f.node != 0}
		c.Progress.Faults = append(c.Progress.Faults, met)
		if f.kind == flush && w.grace == 0 {
			c.Lossy = append(c.Lossy, history.Window{From: f.From, To: f.To + time.Nanosecond})
		}
	}
	return c
}

// timeline returns the faults, and the events around the first violation.
func (w *world) timeline(r *history.Report) string {
	origin := history.Event{Name: name, At: w.now()}
	switch {
	case len(r.Overlaps) > 0:
		origin = r.Overlaps[0]
	case len(r.Delays) > 0:
		origin.At = r.Delays[0].When.From
	case len(r.Fell) > 0:
		origin = r.Fell[0]
	}
	var lines []string
	for _, f := range w.faults {
		lines = append(lines, fmt.Sprintf("%+.1fms to %+.1fms: %s of worker %d, node %d (0 is all)",
			(f.From-origin.At).Seconds()*1000, (f.To-origin.At).Seconds()*1000, f.kind, f.process, f.node))
	}
	if len(r.Delays) > 0 {
		lines = append(lines, "the call: "+history.Describe(r.Delays[0].Call, origin.At))
	}
	return strings.Join(append(lines, history.Timeline(w.events, origin)), "\n")
}
