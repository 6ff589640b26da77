package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Timeline formats the events of one lock around the given grant, one per line,
// with times relative to that grant. It shows which command a holder's deadline
// rested on and, with KeyChanged events, how the key ended on the server.
func Timeline(events []Event, grant Event) string {
	const linesBefore, linesAfter = 40, 15
	var related []Event
	for _, e := range events {
		detail := slices.Contains([]Kind{Read, Write, Leased, Active}, e.Kind)
		if e.Kind == Stalled || lockName(e) == lockName(grant) && !detail {
			related = append(related, e)
		}
	}
	byTime := func(a, b Event) int { return cmp.Compare(a.At, b.At) }
	slices.SortStableFunc(related, byTime)
	i, _ := slices.BinarySearchFunc(related, grant, byTime)
	var lines []string
	for _, e := range related[max(0, i-linesBefore):min(len(related), i+linesAfter)] {
		lines = append(lines, Describe(e, grant.At))
	}
	return strings.Join(lines, "\n")
}

// Describe formats one event, with times relative to origin.
func Describe(e Event, origin time.Duration) string {
	relative := func(at time.Duration) string {
		return fmt.Sprintf("%+.1fms", (at-origin).Seconds()*1000)
	}
	if e.Kind == KeyChanged {
		return fmt.Sprintf("%s server: %s", relative(e.At), e.Outcome)
	}
	parts := []string{fmt.Sprintf("%s worker %d: %s", relative(e.At), e.Worker, e.Kind)}
	add := func(present bool, label string, value any) {
		if present {
			parts = append(parts, fmt.Sprintf("%s %v", label, value))
		}
	}
	add(e.Shared, "as a", "reader")
	add(e.Claim, "as a", "claim")
	add(e.Try, "as a", "try")
	add(e.OwnToken, "with its own", "token")
	add(e.Called != 0 && e.TTL != 0, "TTL", e.TTL)
	add(e.Fence != 0, "fence", e.Fence)
	add(e.Lease != 0, "lease", e.Lease)
	add(e.Called != 0, "began", relative(e.Called))
	add(e.Due != 0, "due", relative(e.Due))
	add(e.Sent != 0, "sent", relative(e.Sent))
	add(e.Lasts != 0, "from the queue for", e.Lasts)
	add(e.Deadline != 0, "deadline", relative(e.Deadline))
	add(e.Outcome != "", "error", e.Outcome)
	return strings.Join(parts, ", ")
}
