package history

import (
	"slices"
	"time"
)

// checkIdle limits each stretch of c's wait in which it could have had the name.
// The limit grows by a check after an expiry, by the time to recover after a fault,
// and by one grant if a conflicting call met a fault and may have gone silent.
// Each call that also needs a stuck name may hold this one until its wait stalls.
func (p *progress) checkIdle(c *call, others []*call, faults []Fault) {
	for _, idle := range c.wait().gaps(p.obstacles(c, others, faults), 1) {
		rule, limit := Idle, p.prompt()
		if limit >= idle.length() {
			continue
		}
		var extra, orphan time.Duration
		if len(p.faultsOf(c.Worker, Window{idle.From - p.recovery(), idle.From})) > 0 {
			extra = p.recovery()
		}
		for _, other := range append(others, c) {
			if other.Stuck && other.Called <= idle.To && idle.From <= other.At {
				limit += stallLimit + p.prompt()
			}
			if other.expires && other.ended <= idle.From && idle.From <= other.freed+checkInterval {
				extra = max(extra, checkInterval)
			}
			if other.settled != 0 && other.Called <= idle.To && idle.From <= other.settled+p.aftermath(other) {
				extra = p.recovery()
				if !c.Shared || !other.Shared { // any number of silent waiters cost one grant
					rule, orphan = Blocked, max(orphan, other.orphanTTL())
				}
			}
		}
		limit += extra + orphan
		if c.Several {
			limit *= time.Duration(p.MaxNames)
		}
		for _, other := range others { // the readers of one Locker run together
			together := c.Shared && !c.Several && !other.Several && c.follows(other)
			if together && orphan == 0 && other.Kind == Acquired && idle.contains(other.At) {
				limit = min(limit, other.At-idle.From+p.prompt())
			}
		}
		if idle.length() > limit {
			p.violated(rule, c.Event, idle, "waited for %v while no known holder was in its way; the limit is %v",
				idle.length(), limit)
			return
		}
	}
}

// obstacles returns the times at which c could not have had the name. Instants
// mark the events at which its wait restarts.
func (p *progress) obstacles(c *call, others []*call, faults []Fault) (all []Window) {
	var holds []Window
	queued := []time.Duration{c.Called} // when its Locker may have gone to the back of the queue
	for _, f := range faults {
		all, queued = append(all, instant(f.From), instant(f.To)), append(queued, f.To)
		if !f.Minority && (f.Worker == 0 || f.Worker == c.Worker) {
			all = append(all, f.Window)
		}
	}
	for _, other := range others {
		if c.follows(other) {
			queued = append(queued, other.At)
		}
		if other.settled != 0 {
			queued = append(queued, other.settled+p.aftermath(other))
		}
		if !c.conflicts(other) {
			continue
		}
		holds = append(holds, other.doubts...)
		switch {
		case other.Stuck: // see checkIdle
		case other.Several && (!c.Several || c.Shared): // two that wait for each other are deadlocked
			holds = append(holds, Window{other.Called, other.freed})
		case other.Kind == Acquired:
			holds, all = append(holds, Window{other.At, other.freed}), append(all, instant(other.At))
			queued = append(queued, other.freed)
		case !other.Try && !c.Shared:
			all = append(all, instant(other.At)) // it may have been granted the name as it left
		}
	}
	slices.Sort(queued)
	for _, writer := range others {
		// A reader also waits for the writers that may be ahead of it.
		i, _ := slices.BinarySearch(queued, writer.Called-p.prompt())
		if c.Shared && !writer.Shared && c.Several { // it joins this name's queue at an unknown time
			all = append(all, writer.wait())
		} else if c.Shared && !writer.Shared && i < len(queued) && queued[i] <= writer.At {
			all = append(all, Window{min(queued[i], writer.Called), writer.At})
		}
	}
	available := c.wait().gaps(holds, p.permits)
	full := c.wait().gaps(available, 1)
	return slices.Concat(all, full, p.writersPassing(c, others), p.GracePeriods)
}

// writersPassing returns the waits of the writers that may have got ahead of the
// reader c because a late reader gave up their Locker's queue entry.
func (p *progress) writersPassing(c *call, others []*call) (all []Window) {
	if !c.Shared {
		return nil
	}
	for _, late := range c.lateWaits(others) {
		for _, writer := range others {
			if !writer.Shared && !writer.Try && late.overlaps(writer.Called-p.prompt(), writer.At) {
				all = append(all, Window{max(late.From, writer.Called), writer.At})
			}
		}
	}
	return all
}
