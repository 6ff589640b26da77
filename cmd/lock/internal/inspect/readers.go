package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lock/lock"
)

// shownReaders is how many readers the text of show lists.
const shownReaders = 20

// count returns "1 reader", "2 readers" and so on.
func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// countReaders returns text such as "5 readers (2 broken)".
func countReaders(readers []lock.Info) string {
	states := map[string]int{}
	for _, r := range readers {
		states[state(r)]++
	}
	var text strings.Builder
	text.WriteString(count(len(readers), "reader"))
	for _, s := range []string{"broken", "kept"} {
		if states[s] > 0 {
			fmt.Fprintf(&text, " (%d %s)", states[s], s)
		}
	}
	return text.String()
}

// oldestFirst sorts a copy of readers by time of acquisition, because a stuck
// reader has usually held the lock longest. Those without a time come last.
func oldestFirst(readers []lock.Info) []lock.Info {
	return slices.SortedStableFunc(slices.Values(readers), func(a, b lock.Info) int {
		if a.Since.IsZero() || b.Since.IsZero() {
			return b.Since.Compare(a.Since)
		}
		return a.Since.Compare(b.Since)
	})
}

// describeReaders returns a line for each of the oldest readers.
func describeReaders(readers []lock.Info) string {
	var b strings.Builder
	for _, r := range oldestFirst(readers)[:min(len(readers), shownReaders)] {
		b.WriteString("  " + describeLease(r))
		if !r.Since.IsZero() {
			fmt.Fprintf(&b, "; acquired %s ago", age(r.Since))
		}
		b.WriteString("\n")
	}
	if more := len(readers) - shownReaders; more > 0 {
		fmt.Fprintf(&b, "  and %d more; lock show --json lists all\n", more)
	}
	return b.String()
}
