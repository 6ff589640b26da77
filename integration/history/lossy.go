package history

import (
	"cmp"
	"slices"
	"time"
)

// requested returns a lower bound on when the server granted the lease. Grants
// that share a lease through local handoff have the same value.
func (g *grant) requested() time.Duration { return cmp.Or(g.Sent, g.leaseCalled, g.Called, g.At) }

// mayBeLost reports whether, at the given time, a lossy fault may have destroyed
// g's lease without its holder knowing. The lease must predate the end of the
// fault, and one TTL after that it has either been renewed or expired.
func (c *Conditions) mayBeLost(g *grant, at time.Duration) bool {
	return slices.ContainsFunc(c.Lossy, func(fault Window) bool {
		return g.requested() < fault.To && fault.From <= at && at < fault.To+g.TTL
	})
}

// excused reports whether a lossy fault explains a conflict between two grants.
func (c *Conditions) excused(a, b *grant, at time.Duration) bool {
	return c.mayBeLost(a, at) || c.mayBeLost(b, at)
}

// fenceExcused reports whether a lossy fault explains that later has no higher
// fence than earlier. With a steady clock, it explains that only for a grant that
// came after the fault, of a lease from before it.
func (c *Conditions) fenceExcused(earlier, later *grant) bool {
	if c.SteadyClock {
		return c.mayBeLost(earlier, earlier.At) || c.mayBeLost(later, later.At)
	}
	return c.excused(earlier, later, later.At)
}
