package history

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// PermitSeparator divides a semaphore's name from the permit in Event.Name.
const PermitSeparator = ", permit "

// lockName returns e's name without the permit.
func lockName(e Event) string {
	name, _, _ := strings.Cut(e.Name, PermitSeparator)
	return name
}

// call is one call for a name, with the hold that followed if it succeeded.
type call struct {
	Event                  // Acquired, GaveUp or Failed
	ended    time.Duration // until when the holder relied on its hold; At if there was none
	freed    time.Duration // when the hold had surely ended in Redis; At if there was none
	returned time.Duration // when its release returned; 0 if it did not
	expires  bool          // the hold ended by expiry, of which nobody is told
	marked   bool          // the hold may have left a done mark, which empties the wait queue
	settled  time.Duration // when the last fault that met the call ended; 0 if none did
	doubts   []Window      // when the call may have held the name although it reported no hold
}

func (c *call) wait() Window { return Window{c.Called, c.At} }

// conflicts reports whether c and other cannot hold one permit together.
func (c *call) conflicts(other *call) bool { return c != other && !(c.Shared && other.Shared) }

// follows reports whether c is behind other in the local queue of one Locker.
func (c *call) follows(other *call) bool {
	return c != other && c.Worker == other.Worker && c.Shared == other.Shared && other.Called <= c.Called
}

// orphanTTL returns how long a grant lasts if c is never told of it.
func (c *call) orphanTTL() time.Duration { return cmp.Or(c.LockerTTL, c.TTL) }

// callsByName returns the calls of a history. All permits of a semaphore are one name.
func (p *progress) callsByName(events []Event) map[string][]*call {
	type id struct{ worker, grant int }
	deadlines, released := map[id]time.Duration{}, map[id]Event{}
	for _, e := range events {
		id := id{e.Worker, e.Grant}
		deadlines[id] = max(deadlines[id], e.Deadline)
		if e.Kind == Released {
			e.Called = released[id].Called
			released[id] = e
		} else if e.Kind == Release {
			released[id] = Event{Called: e.At}
		}
	}
	byName := map[string][]*call{}
	for _, e := range events {
		if e.Kind != Acquired && e.Kind != GaveUp && e.Kind != Failed {
			continue
		}
		c := &call{Event: e, ended: e.At, freed: e.At}
		if id := (id{e.Worker, e.Grant}); e.Kind == Acquired {
			p.endHold(c, deadlines[id], released[id])
		}
		for _, f := range p.faultsOf(c.Worker, Window{c.Called, c.freed}) {
			c.settled = max(c.settled, f.To, c.At)
		}
		byName[lockName(e)] = append(byName[lockName(e)], c)
	}
	return byName
}

// endHold works out when c's hold ended. released spans its release, and lacks the
// times that did not come.
func (p *progress) endHold(c *call, deadline time.Duration, released Event) {
	faults := p.faultsOf(c.Worker, Window{released.At - releaseLimit, released.At})
	missed := slices.ContainsFunc(faults, func(f Fault) bool { return f.Minority || !c.Claim })
	c.expires = released.At == 0 || released.Outcome != "" || missed
	c.returned = released.At
	c.ended = min(deadline, cmp.Or(released.Called, deadline))
	switch expiry := deadline + p.Drift(c.TTL) + p.RoundTrip; {
	case !c.expires:
		c.freed = released.At
	case released.At == 0 && c.Claim && len(p.faultsOf(c.Worker, Window{c.Called, expiry})) == 0:
		c.freed = expiry
	case released.At == 0: // an unrecorded renewal or extension may have followed
		c.freed = expiry + c.TTL
	default:
		c.freed = max(expiry, released.At+c.TTL)
	}
	if released.Keep > 0 {
		c.freed, c.expires, c.marked = c.freed+released.Keep, true, true
	}
}

// doubts returns when c may have held the name by a command whose reply a fault
// kept from it. That matters only for a claim, which can outlast orphanTTL.
func (p *progress) doubts(c *call) (all []Window) {
	if !c.Claim || c.settled == 0 || c.TTL > longestOneStep && !p.mayHaveExtended(c) {
		return nil
	}
	if c.OwnToken { // nothing deletes it in the background
		return []Window{{c.Called, c.settled + p.prompt() + c.TTL}}
	}
	cleaned := p.rolledBack(c)
	for _, f := range p.faultsOf(c.Worker, c.wait()) {
		// A command that was delayed arrives when the fault ends. By then its
		// rollback may have ended, which takes a TTL.
		if c.TTL <= f.length()+p.prompt() {
			all = append(all, Window{f.To, f.To + p.prompt() + c.TTL})
		}
		all = append(all, Window{f.To, cleaned})
		// One that was in flight as the fault began took the name if that was free.
		start := Window{f.From - p.RoundTrip, f.From + p.RoundTrip}
		if c.Called <= start.To && p.mayBeFree(c, start) {
			all = append(all, Window{start.From, min(cleaned, start.To+c.TTL)})
		}
	}
	return all
}

// mayHaveExtended reports whether c may have sent an extension. That takes a reply
// first, which a call does not get if it is cut off from beginning to end.
func (p *progress) mayHaveExtended(c *call) bool {
	return !slices.ContainsFunc(p.faultsOf(c.Worker, c.wait()), func(f Fault) bool {
		return !f.Minority && f.From <= c.Called && c.At < f.To
	})
}

// rolledBack returns when the rollback of a claim must have succeeded. It starts over
// after each further fault that meets it.
func (p *progress) rolledBack(c *call) time.Duration {
	cleanup := min(cleanupInterval+p.recovery(), c.TTL) + p.prompt()
	for from := c.settled; ; {
		next := from
		for _, f := range p.faultsOf(c.Worker, Window{from, from + cleanup}) {
			next = max(next, f.To)
		}
		if next == from {
			return from + cleanup
		}
		from = next
	}
}

// mayBeFree reports whether known holders did not keep c out for all of w.
func (p *progress) mayBeFree(c *call, w Window) bool { return len(p.unheld(c, w)) > 0 }

// unheld returns the parts of w in which known holders left a permit for c.
func (p *progress) unheld(c *call, w Window) []Window {
	var held []Window
	for _, other := range p.calls.during(w, c.conflicts) {
		if other.Kind == Acquired {
			held = append(held, Window{other.At, other.ended})
		}
	}
	return w.gaps(held, p.permits)
}

// reach returns the time in which c may have affected other calls.
func (p *progress) reach(c *call) Window {
	w := Window{c.Called, max(c.freed+p.prompt(), c.settled+p.aftermath(c))}
	for _, d := range c.doubts {
		w.To = max(w.To, d.To)
	}
	return w
}
