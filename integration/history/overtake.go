package history

import (
	"cmp"
	"slices"
	"time"
)

// redlockTurns is how often each Locker may overtake a waiter on Redlock. Its order is
// only best effort, so this is a bound on starvation and not a rule of the protocol.
const redlockTurns = 6

// checkOvertaken looks at the times when c was first in its Locker and no fault
// could have cost it its position. A later call of each Locker may then get one
// turn, if its Locker may have queued before c, or redlockTurns on Redlock. The
// check ends when c may be late.
func (p *progress) checkOvertaken(c *call, others []*call) {
	for _, queued := range p.undisturbedAsHead(c, others) {
		turns, windows := map[int]int{}, map[int]int{} // that each worker has used
		// A Locker does not yield after a claim, so it may use the same window again.
		windowEnd := map[int]time.Duration{}
		inQueue := p.inQueueBy(c, queued, others)
		for _, g := range turnsDuring(Window{inQueue, min(queued.To, c.lateFrom())}, c, others) {
			free, expired := p.firstTry(g)
			switch {
			case g.Try || g.OwnToken || free && expired: // it did not have to queue
			case p.mayHaveBeenGrantedFirst(c, g, queued.To):
			case free && g.At < windowEnd[g.Worker]:
			case free && windows[g.Worker] <= int((g.At-queued.From)/fairnessPeriod):
				windows[g.Worker]++
				windowEnd[g.Worker] = g.At + p.window
			case p.Redlock && turns[g.Worker] < redlockTurns,
				turns[g.Worker] == 0 && wasWaiting(g.Worker, inQueue, others):
				turns[g.Worker]++
			default:
				p.violated(Overtaken, c.Event, Window{queued.From, g.At},
					"was overtaken by worker %d, which had to queue behind it", g.Worker)
				return
			}
			if !g.Claim {
				delete(windowEnd, g.Worker)
			}
		}
	}
}

// mayHaveBeenGrantedFirst reports whether Redis may have granted c a permit before g,
// although g returned first. That happens if c has to confirm or extend its grant. The
// wait of c is undisturbed until the given time.
//
// Fences show the order of the grants. But a semaphore need not have them, c has none if
// it gives up, and a fault can reset them. Without them, the history must fit a grant that
// c already had when g returned: the other holders left a permit for c from then on, and
// c waited no longer than its remaining commands can take.
func (p *progress) mayHaveBeenGrantedFirst(c, g *call, until time.Duration) bool {
	undisturbed := until == c.At
	if p.permits == 1 || undisturbed && c.Name == g.Name {
		return false
	}
	if undisturbed && c.Fence > 0 && g.Fence > 0 {
		return c.Fence < g.Fence
	}
	rest, limit := Window{g.At, until}, p.oneCommand()
	if c.Claim { // which may also be extended or transferred
		limit *= 2
	}
	var spare time.Duration // a handoff divides this time without shortening it
	for _, w := range p.unheld(c, rest) {
		spare += w.length()
	}
	return rest.length() <= limit && spare == rest.length()
}

// wasWaiting reports whether a worker had a call whose queue entry a later call
// could inherit.
func wasWaiting(worker int, at time.Duration, calls []*call) bool {
	return slices.ContainsFunc(calls, func(c *call) bool { return c.Worker == worker && c.wait().contains(at) })
}

// undisturbedAsHead returns the times when c was first in its Locker, and no
// fault was recent.
func (p *progress) undisturbedAsHead(c *call, others []*call) []Window {
	breaks := slices.Clone(p.GracePeriods)
	for _, f := range p.faults.during(Window{c.Called - p.recovery(), c.At}, func(Fault) bool { return true }) {
		breaks = append(breaks, Window{f.From, f.To + p.recovery()})
	}
	for _, other := range others {
		if c.follows(other) {
			breaks = append(breaks, Window{other.Called, other.freed})
		}
		if other.marked {
			breaks = append(breaks, Window{other.ended, other.returned})
		}
	}
	return c.wait().gaps(breaks, 1)
}

// inQueueBy returns when c must be in the wait queue, if it is first in its Locker
// during w. A Redlock waiter leaves the queue if the holder lacks the key on the
// queue's node, and returns some time after it has seen the next holder.
func (p *progress) inQueueBy(c *call, w Window, others []*call) time.Duration {
	if !p.Redlock {
		return w.From + p.prompt()
	}
	nextHolder := w.To
	for _, g := range others {
		if g.Kind == Acquired && c.conflicts(g) && g.At > w.From {
			nextHolder = min(nextHolder, g.At)
		}
	}
	return nextHolder + requeueLimit + p.prompt()
}

// turnsDuring returns the first grant of each turn that kept c out, of the calls
// that began and ended in w. A turn is a streak of handoffs, or a group of readers.
func turnsDuring(w Window, c *call, others []*call) (turns []*call) {
	last := map[int]*call{}
	byGrant := func(a, b *call) int { return cmp.Compare(a.At, b.At) }
	for _, g := range slices.SortedFunc(slices.Values(others), byGrant) {
		if g.Kind != Acquired || !c.conflicts(g) || g.At >= w.To {
			continue
		}
		if first := last[g.Worker]; first != nil && sameTurn(first, g) {
			continue
		}
		if last[g.Worker] = g; g.Called > w.From {
			turns = append(turns, g)
		}
	}
	return turns
}

// sameTurn reports whether g belongs to the turn that began with first.
func sameTurn(first, g *call) bool {
	if first.Shared && g.Shared {
		return g.Called <= first.At
	}
	return g.Lease != 0 && g.Lease == first.Lease && g.At-first.At <= streakLimit
}

// firstTry reports whether g's first command may have found the name free, and
// whether an expiry may have been the reason. After a late queue head has given up
// its entry, the next command is a first one again.
func (p *progress) firstTry(g *call) (free, expired bool) {
	var sent time.Duration
	ahead, try := p.calls.during(g.wait(), g.follows), p.oneCommand()
	for _, other := range ahead {
		if other.At < g.At {
			sent = max(sent, other.At, min(other.returned, g.At))
		}
	}
	sent = max(sent, g.Called)
	tried := Window{sent, sent + try}
	restarted := slices.ContainsFunc(g.lateWaits(ahead), func(late Window) bool {
		return g.At-try <= late.To && p.mayBeFree(g, Window{max(late.From, g.At-try), g.At})
	})
	if g.Several { // it may have waited for another name first
		tried = g.wait()
	}
	expiries := p.calls.during(Window{sent - checkInterval, g.At}, func(other *call) bool {
		return other.expires && other.ended < g.At
	})
	return restarted || p.mayBeFree(g, tried), len(expiries) > 0
}
