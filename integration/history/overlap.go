package history

import (
	"slices"
	"time"
)

// checkIntervals counts the grants of one name, and requires that only readers overlap.
func checkIntervals(gs []*grant, c *Conditions, r *Report) {
	var exclusive, shared []*grant // the holds that may still last
	var readUntil time.Duration
	for i, g := range gs {
		r.count(g, gs[:i])
		if c.Permits > 0 && int(g.Fence%1000) >= c.Permits {
			r.violated("%s: granted, but there are only %d permits", g.Name, c.Permits)
		}
		ended := func(a *grant) bool { return a.end <= g.At }
		exclusive = slices.DeleteFunc(exclusive, ended)
		if g.Shared { // it never visits other readers, so many of them at once cost nothing
			checkOverlap(g, exclusive, c, r)
			if g.At < readUntil {
				r.Together++
			}
			shared, readUntil = append(shared, g), max(readUntil, g.end)
			continue
		}
		shared = slices.DeleteFunc(shared, ended)
		checkOverlap(g, slices.Concat(exclusive, shared), c, r)
		exclusive = append(exclusive, g)
	}
}

// count adds g to the totals, given the earlier grants of its name.
func (r *Report) count(g *grant, earlier []*grant) {
	r.Grants++
	if g.Claim {
		r.Claims++
	}
	if g.OwnToken {
		r.OwnTokens++
	}
	switch last := len(earlier) - 1; {
	case g.Shared:
		r.Shared++
	case last < 0:
	case earlier[last].Worker != g.Worker:
		r.Changes++
	case g.tookLingering(earlier[last]):
		r.Lingered++
	}
}

// checkOverlap reports g once if it began during conflicting holds. It checks every pair,
// or an excused lease would hide overlaps among the others.
func checkOverlap(g *grant, conflicting []*grant, c *Conditions, r *Report) {
	reported := false
	for _, a := range conflicting {
		overlap := min(a.end, g.end) - g.At
		r.MaxOverlap = max(r.MaxOverlap, overlap)
		if reported || c.excused(a, g, g.At) {
			continue
		}
		reported = true
		r.Overlaps = append(r.Overlaps, g.Event)
		r.violated("%s: two holders for %v: %s %d of worker %d until its %s, and %s %d of worker %d",
			g.Name, overlap, a.noun(), a.Grant, a.Worker, a.cause, g.noun(), g.Grant, g.Worker)
	}
}

// noun says what kind of hold g is.
func (g *grant) noun() string {
	noun := "grant"
	if g.Claim {
		noun = "claim"
	}
	if g.Shared {
		return "shared " + noun
	}
	return noun
}
