package output

import (
	"slices"
	"strconv"
	"strings"

	"github.com/lock/lock"
)

// Leases returns the readers of a lock, or else the lock's own state.
func Leases(i lock.Info) []lock.Info {
	if len(i.Readers) > 0 {
		return i.Readers
	}
	return []lock.Info{i}
}

// Held returns a copy of leases without those that are only kept, such as a done mark.
func Held(leases []lock.Info) []lock.Info {
	return slices.DeleteFunc(slices.Clone(leases), func(i lock.Info) bool { return !i.Held })
}

// OldestFirst sorts a copy of readers by time of acquisition, because a stuck
// reader has usually held the lock longest. Those without a time come last.
func OldestFirst(readers []lock.Info) []lock.Info {
	return slices.SortedStableFunc(slices.Values(readers), func(a, b lock.Info) int {
		if a.Since.IsZero() || b.Since.IsZero() {
			return b.Since.Compare(a.Since)
		}
		return a.Since.Compare(b.Since)
	})
}

// Holder returns the owner of a lease, or what is known in place of one.
func Holder(i lock.Info) string {
	switch {
	case i.Kept:
		return "nobody"
	case strings.Contains(i.Owner, "broken"): // or it could pass for a broken lock's headline
		return strconv.Quote(i.Owner)
	case i.Owner != "":
		return Quote(i.Owner)
	case i.Foreign:
		return "a claim or another library"
	default:
		return "an unnamed owner"
	}
}

// Headline describes a lease without the times, which change constantly.
func Headline(i lock.Info) string {
	switch {
	case i.Broken && i.Reason == "":
		return "held by " + Holder(i) + ", broken"
	case i.Broken:
		return "held by " + Holder(i) + ", broken " + Quote(i.Reason)
	case i.Held:
		return "held by " + Holder(i)
	case i.Kept:
		return "kept locked after its release"
	default:
		return "free"
	}
}
