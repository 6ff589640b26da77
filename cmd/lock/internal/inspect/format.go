package inspect

import (
	"fmt"
	"strings"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/output"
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

// shownReaders is how many readers the text of show lists.
const shownReaders = 20

// countReaders returns text such as "5 readers (2 broken)".
func countReaders(readers []lock.Info) string {
	states := map[string]int{}
	for _, r := range readers {
		states[state(r)]++
	}
	var text strings.Builder
	text.WriteString(output.Count(len(readers), "reader"))
	for _, s := range []string{"broken", "kept"} {
		if states[s] > 0 {
			fmt.Fprintf(&text, " (%d %s)", states[s], s)
		}
	}
	return text.String()
}

// describeReaders returns a line for each of the oldest readers.
func describeReaders(readers []lock.Info) string {
	var b strings.Builder
	for _, r := range output.OldestFirst(readers)[:min(len(readers), shownReaders)] {
		b.WriteString("  " + describeLease(r))
		if !r.Since.IsZero() {
			fmt.Fprintf(&b, "; acquired %s ago", output.Age(r.Since))
		}
		b.WriteString("\n")
	}
	if more := len(readers) - shownReaders; more > 0 {
		fmt.Fprintf(&b, "  and %d more; lock show --json lists all\n", more)
	}
	return b.String()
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
		ReadWrite: e.kind == connect.ReadWrite,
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
