package main

import (
	"strconv"
	"strings"
	"time"

	"github.com/lock/lock"
)

func state(i lock.Info) string {
	switch {
	case i.Broken:
		return "broken"
	case i.Held:
		return "held"
	case i.Kept:
		return "kept"
	default:
		return "free"
	}
}

func side(reads bool) string {
	if reads {
		return "read"
	}
	return "write"
}

func holder(i lock.Info) string {
	switch {
	case i.Kept:
		return "nobody"
	case strings.Contains(i.Owner, "broken"): // or it could pass for a broken lock's headline
		return strconv.Quote(i.Owner)
	case i.Owner != "":
		return quote(i.Owner)
	case i.Foreign:
		return "a claim or another library"
	default:
		return "an unnamed owner"
	}
}

// headline describes a lease without the times, which change constantly.
func headline(i lock.Info) string {
	switch {
	case i.Broken && i.Reason == "":
		return "held by " + holder(i) + ", broken"
	case i.Broken:
		return "held by " + holder(i) + ", broken " + quote(i.Reason)
	case i.Held:
		return "held by " + holder(i)
	case i.Kept:
		return "kept locked after its release"
	default:
		return "free"
	}
}

func age(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return max(0, time.Since(t)).Truncate(time.Second).String()
}

func remaining(i lock.Info) string {
	if i.Remaining < 0 {
		return "forever"
	}
	return i.Remaining.Round(100 * time.Millisecond).String()
}

func expiry(i lock.Info) string {
	switch {
	case i.Remaining < 0:
		return "never expires"
	case i.Kept || i.Broken:
		return "expires in " + remaining(i)
	default:
		return "expires in " + remaining(i) + " unless extended"
	}
}

// jsonEntry is a line of --json output.
type jsonEntry struct {
	Name string `json:"name"`
	jsonLease
	Fence   int64        `json:"fence,omitempty"`
	Waiting int          `json:"waiting"`
	Waiters []jsonWaiter `json:"waiters,omitempty"`
	Permits int          `json:"permits,omitempty"`
	Holders []jsonLease  `json:"holders,omitempty"`

	ReadWrite bool        `json:"read_write,omitempty"`
	Readers   []jsonLease `json:"readers,omitempty"`
}

type jsonLease struct {
	State     string    `json:"state"`
	Owner     string    `json:"owner,omitempty"`
	Since     time.Time `json:"since,omitzero"`
	Remaining float64   `json:"remaining_seconds"` // negative if it never expires
	Foreign   bool      `json:"foreign,omitempty"`
	Reason    string    `json:"reason,omitempty"`
}

type jsonWaiter struct {
	Owner string    `json:"owner,omitempty"`
	Since time.Time `json:"since"`
	Reads bool      `json:"reads,omitempty"`
}

func (e entry) json() jsonEntry {
	lease := func(i lock.Info) jsonLease {
		return jsonLease{state(i), i.Owner, i.Since, i.Remaining.Seconds(), i.Foreign, i.Reason}
	}
	j := jsonEntry{
		Name: e.Name, jsonLease: lease(e.Info), Fence: e.Fence, Waiting: e.Waiting, Permits: e.permits,
		ReadWrite: e.kind == readWriteKind,
	}
	for _, w := range e.Waiters {
		j.Waiters = append(j.Waiters, jsonWaiter(w))
	}
	for _, h := range e.holders {
		j.Holders = append(j.Holders, lease(h))
	}
	for _, r := range e.Readers {
		j.Readers = append(j.Readers, lease(r))
	}
	return j
}
