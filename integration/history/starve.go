package history

import (
	"cmp"
	"slices"
)

// maxStreaks is how many whole streaks of handoffs may keep out a waiter that
// polls. Their Locker asks to subscribe after the first, has the refusal after
// the second, and pauses after the third.
const maxStreaks = 3

// checkStarved takes the place of checkOvertaken without pub/sub. Waiters then
// have no order, but one Locker may not keep the name to itself. Only c's own
// Locker may, once c may be late.
func (p *progress) checkStarved(c *call, others []*call) {
	others = slices.SortedFunc(slices.Values(others), func(a, b *call) int { return cmp.Compare(a.At, b.At) })
	for _, polling := range p.undisturbedAsHead(c, others) {
		var first *call // of the current lease
		streaks, whole := 0, false
		for _, g := range others {
			if g.Kind != Acquired || g.At < polling.From+p.prompt() || g.At >= polling.To {
				continue
			}
			if first == nil || g.Lease == 0 || g.Lease != first.Lease {
				// Such a call cuts the pause short.
				hurried := g.Try || g.Patience > 0 && g.Called+g.Patience-g.At < 2*pollInterval
				passes := g.Worker == c.Worker && g.At >= c.lateFrom()
				if !whole || g.Worker != first.Worker || hurried || passes {
					streaks = 0
				}
				if streaks >= maxStreaks {
					p.violated(Starved, c.Event, Window{polling.From, g.At},
						"was kept out by more than %d streaks of worker %d", maxStreaks, g.Worker)
					return
				}
				first, whole = g, false
			} else if !whole && g.ended-first.At+p.RoundTrip >= streakLimit {
				whole = true
				streaks++
			}
		}
	}
}
