package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Window is a span of time.
type Window struct{ From, To time.Duration }

func (w Window) overlaps(from, to time.Duration) bool { return w.From < to && from < w.To }

// Conditions describe the circumstances in which a history was recorded.
type Conditions struct {
	Frozen map[int][]Window // when each worker was paused
	Calm   []Window         // when no fault was active
	Late   time.Duration    // how late a loss notification may be, to allow for scheduling
	Drift  func(ttl time.Duration) time.Duration
	Order  bool // whether to fill in Report.Overtaken

	// Permits is the size of a semaphore, or zero for a lock. Each permit has a name
	// of its own, so an extra permit would not show as an overlap.
	Permits int

	// Lossy holds the faults during which the server could lose keys or expire them
	// early. Only a lease granted before such a fault ended may overlap another.
	// The registers have to be right regardless.
	Lossy []Window

	// SteadyClock says that fences follow a server clock that no fault disturbs.
	SteadyClock bool

	// Progress turns on the rules of progress.
	Progress *Progress
}

// due returns the earliest time at which a worker could act on something scheduled for
// at: at itself, or the end of a pause. The windows must be sorted, as withStalls returns
// them.
func (c *Conditions) due(worker int, at time.Duration) time.Duration {
	for _, w := range c.Frozen[worker] {
		if w.From <= at+c.Late && w.To > at {
			at = w.To
		}
	}
	return at
}

func (c *Conditions) frozen(worker int, from, to time.Duration) bool {
	return slices.ContainsFunc(c.Frozen[worker], func(w Window) bool { return w.overlaps(from, to) })
}

// grant is one hold of a lock, as recorded in the history.
type grant struct {
	Event       // Acquired
	end         time.Duration
	last        time.Duration // the final deadline
	lost        time.Duration // when the holder was notified of a loss; 0 if never
	released    time.Duration // when it was released
	returned    time.Duration // when that call returned
	confirmed   time.Duration // the latest deadline that a confirmed command supports
	leaseCalled time.Duration // when its lease was requested; 0 if the lease is unknown
	cause       string        // what ended it
}

// firstDeadline returns the grant's deadline before any renewal.
func (g *grant) firstDeadline(c *Conditions) time.Duration {
	lasts := cmp.Or(g.Lasts, g.TTL)
	return g.Sent + lasts - c.Drift(lasts)
}

// tookLingering reports whether g got the lease of before after that was released.
func (g *grant) tookLingering(before *grant) bool {
	return g.Lease != 0 && g.Lease == before.Lease && before.returned != 0 && before.returned < g.Called
}

// Report is the result of Check.
type Report struct {
	Grants      int
	Changes     int // exclusive grants to a different process than the previous grant
	Lingered    int // grants of a lease whose previous holder had left before the call
	Shared      int // grants to readers
	Together    int // shared grants that began during another
	Claims      int
	OwnTokens   int // claims with the caller's token
	Extensions  int // of claims
	Losses      int
	Stale       int // writes and reads that were refused
	Accepted    int // writes
	Unknown     int // writes in doubt
	Overdue     int // grants that had expired on arrival
	Undisturbed int // with Conditions.Progress: calls that met no fault
	MaxLate     time.Duration
	MaxOverlap  time.Duration
	Violations  []string
	Delays      []Delay  // the violations of progress, which are also in Violations
	Overlaps    []Event  // grants that began during another, with no lossy fault to explain it
	Fell        []Event  // grants whose fence did not rise
	Overtaken   []string // with Conditions.Order: grants that overtook a much earlier waiter
}

func (r *Report) violated(format string, args ...any) {
	r.Violations = append(r.Violations, fmt.Sprintf(format, args...))
}

// String summarizes the report in one line.
func (r *Report) String() string {
	return fmt.Sprintf("%d grants, %d of them to another process, %d of a lingering lease, %d lost; "+
		"%d shared, %d of them beside another reader; %d claims, %d of them with the caller's token, %d extensions; "+
		"%d writes accepted, %d refused as stale, %d in doubt; "+
		"%d grants expired on arrival; losses reported at most %v late; %d violations",
		r.Grants, r.Changes, r.Lingered, r.Losses,
		r.Shared, r.Together, r.Claims, r.OwnTokens, r.Extensions,
		r.Accepted, r.Stale, r.Unknown,
		r.Overdue, r.MaxLate.Round(time.Microsecond), len(r.Violations))
}

// Check verifies these rules on a complete history. A register is a value in Redis or
// SQLite that holders update under their fence.
//
//  1. An exclusive hold overlaps no other hold of its name. A hold ends at its release,
//     its loss or its deadline, whichever comes first.
//  2. Fences rise with each exclusive grant.
//  3. The registers are linearizable, according to Porcupine, and no increment is lost.
//     No valid holder is refused, and no valid writer changes a register under a reader.
//  4. A loss is reported promptly when the time to stop begins, not counting the holder's pauses.
//  5. Deadlines follow the formula of the guarantee.
//  6. No lease is lost without a fault.
//
// Rules 4 to 6 do not apply to claims, and rule 5 does not apply to readers. Rules 1 and 2
// may be broken only if a fault in c.Lossy explains it: a flush, an eviction, a failover to
// a stale replica or a forward jump of the server's clock. With c.Progress, Check also
// checks progress.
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
			checkNotification(g, &c, r)
			checkDeadline(g, &c, r)
			checkRefusals(g, refused[fenced{g.Worker, g.Name, g.Fence}], &c, r)
		}
	}
	checkReaders(events, byName, &c, r)
	checkRegisters(events, r)
	if c.Progress != nil {
		checkProgress(events, &c, r)
	}
	return r
}

// withStalls adds the times when a process was not scheduled, which are equivalent to
// pauses. It sorts each worker's windows.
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
	leases := map[int64]time.Duration{}
	byID := map[id]*grant{}
	byName := map[string][]*grant{}
	for _, e := range events {
		if e.Kind == Acquired {
			g := &grant{Event: e, last: e.Deadline}
			byID[id{e.Worker, e.Grant}] = g
			if e.Lease != 0 && e.Sent == 0 {
				called := e.Called
				if c.SteadyClock { // the call may be much older than the command that its deadline counts from
					called = e.Deadline - e.TTL + c.Drift(e.TTL)
				}
				g.leaseCalled = cmp.Or(leases[e.Lease], called)
				leases[e.Lease] = g.leaseCalled
			}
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
			g.released = e.At
			g.last = max(g.last, e.Deadline)
			if g.end == 0 || e.At < g.end {
				g.end, g.cause = e.At, "release"
			}
		case Extended:
			extend(g, e, c, r)
		case Released:
			g.returned = e.At
		case Lost:
			g.last, g.lost = max(g.last, e.Deadline), e.At
			if g.end == 0 || e.At < g.end {
				g.end, g.cause = e.At, "loss"
			}
		}
	}
	renewals(events, c, byName)
	for name, gs := range byName {
		slices.SortFunc(gs, func(a, b *grant) int { return int(a.At - b.At) })
		for _, g := range gs {
			if g.end == 0 || g.last < g.end {
				g.end, g.cause = g.last, "deadline"
			}
		}
		valid := gs[:0]
		for _, g := range gs {
			if g.At < g.end {
				valid = append(valid, g)
			}
			usable := min(g.end, g.last-g.TimeToStop)
			if g.At < usable {
				continue
			}
			r.Overdue++
			if g.Sent != 0 && !c.frozen(g.Worker, g.Sent-time.Second, g.At) {
				r.violated("%s: worker %d received a grant %v too late", g.Name, g.Worker, g.At-usable)
			}
		}
		byName[name] = valid
	}
	return byName
}

// extend moves g's deadline. An extension that is seen after the deadline does not count:
// the key may have expired, and a delayed command may have taken it again.
func extend(g *grant, e Event, c *Conditions, r *Report) {
	if e.At >= g.last {
		return
	}
	g.last = max(g.last, e.Deadline)
	if !g.Claim {
		return
	}
	r.Extensions++
	if e.Fence != g.Fence && !c.mayBeLost(g, e.At) {
		r.violated("%s: an extension changed the fence of worker %d from %d to %d", g.Name, g.Worker, g.Fence, e.Fence)
	}
}

// renewals attributes each renewal to the grant that its process held at the time. Readers
// and claims have Extended events instead.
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
			if g.Shared || g.Claim {
				continue
			}
			g.confirmed = g.firstDeadline(c)
			ofWorker := renewed[id{g.Worker, name}]
			first, _ := slices.BinarySearchFunc(ofWorker, min(g.At, cmp.Or(g.Sent, g.At)),
				func(e Event, at time.Duration) int { return cmp.Compare(e.At, at) })
			for _, e := range ofWorker[first:] {
				if e.Lease != g.Lease && e.Lease != 0 && g.Lease != 0 {
					continue
				}
				if over := max(g.released, g.lost); over != 0 && e.At > over+g.TTL {
					break // belongs to a later grant
				}
				if g.released == 0 || e.Sent < g.released {
					g.confirmed = max(g.confirmed, e.Deadline)
				}
				if e.At >= g.At && (g.end == 0 || e.At < g.end) {
					g.last = max(g.last, e.Deadline)
				}
			}
		}
	}
}

// checkFences requires fences to rise, and readers to have none. Only a lost lease may be
// out of order.
func checkFences(gs []*grant, c *Conditions, r *Report) {
	var highest int64
	for i, g := range gs {
		if g.Shared && g.Fence != 0 {
			r.violated("%s: a reader of worker %d has fence %d", g.Name, g.Worker, g.Fence)
		}
		if g.Fence != 0 && g.Fence <= highest {
			for _, a := range slices.Backward(gs[:i]) {
				if g.Fence <= a.Fence && !c.fenceExcused(a, g) {
					r.violated("%s: fence %d (worker %d) after %d", g.Name, g.Fence, g.Worker, a.Fence)
					r.Fell = append(r.Fell, g.Event)
					break
				}
			}
		}
		highest = max(highest, g.Fence)
	}
}

func checkNotification(g *grant, c *Conditions, r *Report) {
	if g.Claim { // nothing notifies its holder
		return
	}
	due := c.due(g.Worker, g.last-g.TimeToStop)
	if g.lost == 0 {
		if g.released > due+c.Late {
			r.violated("%s: worker %d was never notified of its loss", g.Name, g.Worker)
		}
		return
	}
	r.Losses++
	if late := g.lost - due; late > 0 {
		r.MaxLate = max(r.MaxLate, late)
		if late > c.Late {
			r.violated("%s: worker %d was notified of its loss %v after the deadline", g.Name, g.Worker, late)
		}
	}
	for _, w := range c.Calm {
		if w.From+2*g.TTL < g.lost && g.lost < w.To && !c.frozen(g.Worker, g.lost-g.TTL, g.lost) {
			r.violated("%s: worker %d lost its lease without a fault", g.Name, g.Worker)
		}
	}
}

func checkDeadline(g *grant, c *Conditions, r *Report) {
	if g.Sent != 0 && g.last > g.confirmed {
		r.violated("%s: worker %d trusts its lease %v too long (grant %d)",
			g.Name, g.Worker, g.last-g.confirmed, g.Grant)
	}
	if g.Sent == 0 || c.frozen(g.Worker, g.Sent-time.Second, g.At) {
		return
	}
	if least := g.firstDeadline(c) - c.Late; g.Deadline < least {
		r.violated("%s: worker %d has a deadline %v too early (grant %d)", g.Name, g.Worker, least-g.Deadline, g.Grant)
	}
}

// fenced identifies a grant as a register sees it.
type fenced struct {
	worker int
	name   string
	fence  int64
}

// refusals returns the operations that registers refused as stale.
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

// checkRefusals reports operations that were refused although their holder was valid
// throughout, which means that a higher fence was issued too early.
func checkRefusals(g *grant, refused []Event, c *Conditions, r *Report) {
	for _, e := range refused {
		if g.At <= e.Called && e.At < g.end && !c.mayBeLost(g, e.Called) && !c.mayBeLost(g, e.At) {
			r.violated("%s: fence %d of worker %d was refused while it was valid", g.Name, g.Fence, g.Worker)
		}
	}
}
