package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Window is a span of time.
type Window struct{ From, To time.Duration }

func (w Window) touches(from, to time.Duration) bool { return w.From < to && from < w.To }

// Conditions say what a history was recorded under.
type Conditions struct {
	Frozen map[int][]Window // when workers were stopped
	Calm   []Window         // when nothing was broken
	Late   time.Duration    // how late an alarm may be heard of, as goroutines have to be scheduled
	Drift  func(ttl time.Duration) time.Duration
	Order  bool // Report.Overtaken is looked for

	// Permits is the size of a semaphore, or zero for a lock. Each permit has a name
	// of its own, so an extra permit would not show as an overlap.
	Permits int

	// Lossy holds the faults during which the server could lose keys or expire them
	// early. Only a lease granted before such a fault ended may overlap another.
	// The registers have to be right regardless.
	Lossy []Window
}

// due is when a worker can have done what it had to do at an instant: then, or when it was no longer stopped. It needs the
// windows in the order in which they began, as withStalls leaves them.
func (c *Conditions) due(worker int, at time.Duration) time.Duration {
	for _, w := range c.Frozen[worker] {
		if w.From <= at+c.Late && w.To > at {
			at = w.To
		}
	}
	return at
}

func (c *Conditions) frozen(worker int, from, to time.Duration) bool {
	return slices.ContainsFunc(c.Frozen[worker], func(w Window) bool { return w.touches(from, to) })
}

// grant is one turn, as far as the history tells of it.
type grant struct {
	Event // Acquired
	end   time.Duration
	last  time.Duration // deadline
	lost  time.Duration // when the holder heard of it; 0: it did not
	freed time.Duration // when it was released
	most  time.Duration // the latest deadline that was confirmed
	why   string        // what ended it
}

// first returns the deadline that the grant had at first.
func (g *grant) first(c *Conditions) time.Duration {
	lasts := cmp.Or(g.Lasts, g.TTL)
	return g.Sent + lasts - c.Drift(lasts)
}

// Report is what a check has found.
type Report struct {
	Grants     int
	Changes    int // grants that followed one of another process
	Losses     int
	Stale      int // writes and claims that were refused
	Accepted   int // writes
	Unknown    int // writes
	Overdue    int // grants that were over when they came
	MaxLate    time.Duration
	MaxOverlap time.Duration
	Violations []string
	Overlaps   []Event  // grants that began during another, with no lossy fault to explain it
	Overtaken  []string // with Conditions.Order: grants to one who got in line much later than another who waited
}

func (r *Report) violated(format string, args ...any) {
	r.Violations = append(r.Violations, fmt.Sprintf(format, args...))
}

// String returns the report in a line.
func (r *Report) String() string {
	return fmt.Sprintf("%d grants, %d of them in another process than the one before, %d lost; %d writes accepted, %d refused as stale, %d unknown; %d grants were over when they came; alarms at most %v late; %d violations",
		r.Grants, r.Changes, r.Losses, r.Accepted, r.Stale, r.Unknown, r.Overdue, r.MaxLate.Round(time.Microsecond), len(r.Violations))
}

// Check checks a whole history: intervals of a name are disjoint, fences rise, no alarm comes late, no deadline is early,
// nothing is lost in calm, no valid holder is refused, and the registers are as if there had been one writer at a time.
func Check(events []Event, c Conditions) *Report {
	r := &Report{}
	c.Frozen = withStalls(c.Frozen, events)
	refused := refusals(events)
	byName := grants(events, &c, r)
	if c.Order {
		checkOrder(events, byName, &c, r)
	}
	for _, gs := range byName {
		checkIntervals(gs, &c, r)
		checkFences(gs, &c, r)
		for _, g := range gs {
			checkAlarm(g, &c, r)
			checkDeadline(g, &c, r)
			checkRefusals(g, refused[fenced{g.Worker, g.Name, g.Fence}], &c, r)
		}
	}
	checkRegisters(events, r)
	return r
}

// withStalls adds the times when a process could not run: to it that is the same as being stopped. The windows of each worker
// are in order.
func withStalls(frozen map[int][]Window, events []Event) map[int][]Window {
	all := map[int][]Window{}
	for worker, windows := range frozen {
		all[worker] = slices.Clone(windows)
	}
	for _, e := range events {
		if e.Kind == Stalled {
			all[e.Worker] = append(all[e.Worker], Window{e.Called, e.At})
		}
	}
	for _, windows := range all {
		slices.SortFunc(windows, func(a, b Window) int { return cmp.Compare(a.From, b.From) })
	}
	return all
}

// grants returns the grants of each name in the order in which they were returned.
func grants(events []Event, c *Conditions, r *Report) map[string][]*grant {
	type id struct{ worker, grant int }
	byID := map[id]*grant{}
	byName := map[string][]*grant{}
	for _, e := range events {
		if e.Kind == Acquired {
			g := &grant{Event: e, last: e.Deadline}
			byID[id{e.Worker, e.Grant}] = g
			byName[e.Name] = append(byName[e.Name], g)
		}
	}
	for _, e := range events {
		g := byID[id{e.Worker, e.Grant}]
		if g == nil {
			continue
		}
		switch e.Kind {
		case Release:
			g.freed = e.At
			g.last = max(g.last, e.Deadline)
			if g.end == 0 || e.At < g.end {
				g.end, g.why = e.At, "release"
			}
		case Lost:
			g.last, g.lost = max(g.last, e.Deadline), e.At
			if g.end == 0 || e.At < g.end {
				g.end, g.why = e.At, "loss"
			}
		}
	}
	renewals(events, c, byName)
	for name, gs := range byName {
		slices.SortFunc(gs, func(a, b *grant) int { return int(a.At - b.At) })
		for _, g := range gs {
			if g.end == 0 || g.last < g.end {
				g.end, g.why = g.last, "deadline"
			}
		}
		valid := gs[:0]
		for _, g := range gs {
			if g.At < g.end {
				valid = append(valid, g)
				continue
			}
			r.Overdue++
			if g.Sent != 0 && !c.frozen(g.Worker, g.Sent-time.Second, g.At) {
				r.violated("%s: worker %d was given it %v too late", g.Name, g.Worker, g.At-g.end)
			}
		}
		byName[name] = valid
	}
	return byName
}

// renewals gives each renewal to the grant that its process had of the name when it was confirmed.
func renewals(events []Event, c *Conditions, byName map[string][]*grant) {
	type id struct {
		worker int
		name   string
	}
	renewed := map[id][]Event{}
	for _, e := range events {
		if e.Kind == Renewed {
			renewed[id{e.Worker, e.Name}] = append(renewed[id{e.Worker, e.Name}], e)
		}
	}
	for _, events := range renewed {
		slices.SortFunc(events, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	}
	for name, gs := range byName {
		for _, g := range gs {
			g.most = g.first(c)
			ofWorker := renewed[id{g.Worker, name}]
			first, _ := slices.BinarySearchFunc(ofWorker, min(g.At, cmp.Or(g.Sent, g.At)), func(e Event, at time.Duration) int { return cmp.Compare(e.At, at) })
			for _, e := range ofWorker[first:] {
				if e.Lease != g.Lease && e.Lease != 0 && g.Lease != 0 {
					continue
				}
				if over := max(g.freed, g.lost); over != 0 && e.At > over+g.TTL {
					break // it is of a later grant
				}
				if g.freed == 0 || e.Sent < g.freed {
					g.most = max(g.most, e.Deadline)
				}
				if e.At >= g.At && (g.end == 0 || e.At < g.end) {
					g.last = max(g.last, e.Deadline)
				}
			}
		}
	}
}

func checkIntervals(gs []*grant, c *Conditions, r *Report) {
	var active []*grant
	for i, g := range gs {
		r.Grants++
		if c.Permits > 0 && int(g.Fence%1000) >= c.Permits {
			r.violated("%s: granted, but there are only %d permits", g.Name, c.Permits)
		}
		if i > 0 && gs[i-1].Worker != g.Worker {
			r.Changes++
		}
		// Check every pair, or an excused lease would hide overlaps among the others.
		active = slices.DeleteFunc(active, func(a *grant) bool { return a.end <= g.At })
		reported := false
		for _, a := range active {
			overlap := min(a.end, g.end) - g.At
			r.MaxOverlap = max(r.MaxOverlap, overlap)
			if reported || c.excused(a, g, g.At) {
				continue
			}
			reported = true
			r.Overlaps = append(r.Overlaps, g.Event)
			r.violated("%s: two holders for %v: grant %d of worker %d until its %s, and grant %d of worker %d",
				g.Name, overlap, a.Grant, a.Worker, a.why, g.Grant, g.Worker)
		}
		active = append(active, g)
	}
}

// checkFences requires fences to rise. Only a lost lease may be out of order.
func checkFences(gs []*grant, c *Conditions, r *Report) {
	var highest int64
	for i, g := range gs {
		if g.Fence != 0 && g.Fence <= highest {
			for _, a := range slices.Backward(gs[:i]) {
				if g.Fence <= a.Fence && !c.excused(a, g, g.At) {
					r.violated("%s: fence %d (worker %d) after %d", g.Name, g.Fence, g.Worker, a.Fence)
					break
				}
			}
		}
		highest = max(highest, g.Fence)
	}
}

func checkAlarm(g *grant, c *Conditions, r *Report) {
	due := c.due(g.Worker, g.last)
	if g.lost == 0 {
		if g.freed > due+c.Late {
			r.violated("%s: worker %d has never heard of its loss", g.Name, g.Worker)
		}
		return
	}
	r.Losses++
	if late := g.lost - due; late > 0 {
		r.MaxLate = max(r.MaxLate, late)
		if late > c.Late {
			r.violated("%s: worker %d heard of its loss %v after the deadline", g.Name, g.Worker, late)
		}
	}
	for _, w := range c.Calm {
		if w.From+2*g.TTL < g.lost && g.lost < w.To && !c.frozen(g.Worker, g.lost-g.TTL, g.lost) {
			r.violated("%s: worker %d lost it although nothing was broken", g.Name, g.Worker)
		}
	}
}

func checkDeadline(g *grant, c *Conditions, r *Report) {
	if g.Sent != 0 && g.last > g.most {
		r.violated("%s: worker %d trusts its lease %v too long (grant %d)", g.Name, g.Worker, g.last-g.most, g.Grant)
	}
	if g.Sent == 0 || c.frozen(g.Worker, g.Sent-time.Second, g.At) {
		return
	}
	if least := g.first(c) - c.Late; g.Deadline < least {
		r.violated("%s: worker %d has a deadline %v too early (grant %d)", g.Name, g.Worker, least-g.Deadline, g.Grant)
	}
}

// fenced is a grant as a register sees it.
type fenced struct {
	worker int
	name   string
	fence  int64
}

// refusals returns what registers have refused as stale.
func refusals(events []Event) map[fenced][]Event {
	all := map[fenced][]Event{}
	for _, e := range events {
		if e.Outcome == Stale && (e.Kind == Read || e.Kind == Write) {
			id := fenced{e.Worker, e.Name, e.Fence}
			all[id] = append(all[id], e)
		}
	}
	return all
}

// checkRefusals looks for operations that were refused although their holder was valid from begin to end: so somebody had a
// higher fence too early.
func checkRefusals(g *grant, refused []Event, c *Conditions, r *Report) {
	for _, e := range refused {
		if g.At <= e.Called && e.At < g.end && !c.mayBeLost(g, e.Called) && !c.mayBeLost(g, e.At) {
			r.violated("%s: fence %d of worker %d was refused while it was valid", g.Name, g.Fence, g.Worker)
		}
	}
}
