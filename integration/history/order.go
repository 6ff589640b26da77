package history

import (
	"fmt"
	"slices"
	"time"
)

// queueTolerance is how much later than another a process may queue and still be served
// first, because messages cross and queue entries are renewed.
const queueTolerance = time.Second

// wait is an interval during which a goroutine waited for a name.
type wait struct{ from, to, lateFrom time.Duration }

// waits holds one process's waits for a name, and the ends of its earlier grants.
type waits struct {
	all  []wait
	ends []time.Duration // of its grants, in order
}

// since bounds the time at which a process that is waiting at the given time joined the
// wait queue: no earlier than the start of its unbroken run of waits, and no later than
// the start of its oldest current wait. A process queues again after each grant.
// A wait that may be late continues a run, but does not count as current.
func (w *waits) since(at time.Duration) (earliest, latest time.Duration, waiting bool) {
	earliest, latest = at, at
	for i := len(w.all) - 1; i >= 0; i-- { // newest first
		if one := w.all[i]; one.from < at && one.to >= at && at < one.lateFrom {
			latest, waiting = min(latest, one.from), true
		}
		if one := w.all[i]; one.to >= earliest {
			earliest = min(earliest, one.from)
		}
	}
	if n, _ := slices.BinarySearch(w.ends, at); n > 0 {
		earliest, latest = max(earliest, w.ends[n-1]), max(latest, w.ends[n-1])
	}
	return earliest, latest, waiting
}

// checkOrder reports waiters that were overtaken by a process that queued much later,
// unless they were paused in the meantime or may have been late.
func checkOrder(events []Event, byName map[string][]*grant, c *Conditions, r *Report) {
	type id struct {
		worker int
		name   string
	}
	of, workers := map[id]*waits{}, map[string][]int{}
	for _, e := range events {
		if e.Kind != Acquired && (e.Kind != GaveUp || e.Try) {
			continue
		}
		w := of[id{e.Worker, e.Name}]
		if w == nil {
			w = &waits{}
			of[id{e.Worker, e.Name}] = w
			workers[e.Name] = append(workers[e.Name], e.Worker)
		}
		w.all = append(w.all, wait{e.Called, e.At, e.lateFrom()})
	}
	for name, gs := range byName {
		for i, g := range gs {
			w := of[id{g.Worker, name}]
			mine, _, _ := w.since(g.At)
			w.ends = append(w.ends, g.end)
			if i > 0 && gs[i-1].Worker == g.Worker {
				continue // a handoff within the process
			}
			overtaken := ""
			for _, worker := range workers[name] {
				other := of[id{worker, name}]
				_, theirs, waiting := other.since(g.At)
				if worker != g.Worker && waiting && theirs+queueTolerance < mine && !c.frozen(worker, theirs, g.At) {
					overtaken += fmt.Sprintf(", worker %d, queued since %v", worker, theirs)
				}
			}
			if overtaken != "" {
				r.Overtaken = append(r.Overtaken, fmt.Sprintf("%s: worker %d, queued since %v, overtook%s at %v",
					name, g.Worker, mine, overtaken[1:], g.At))
			}
		}
	}
}
