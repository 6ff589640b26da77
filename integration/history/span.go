package history

import (
	"cmp"
	"slices"
	"time"
)

// index finds the items that overlap a span of time, without visiting the whole
// of a long history.
type index[T any] struct {
	items  []T             // by the start of their spans
	latest []time.Duration // the latest end among the items up to each one
	span   func(T) Window
}

func newIndex[T any](items []T, span func(T) Window) *index[T] {
	x := &index[T]{items: slices.Clone(items), span: span}
	slices.SortStableFunc(x.items, func(a, b T) int { return cmp.Compare(span(a).From, span(b).From) })
	var latest time.Duration
	for _, item := range x.items {
		latest = max(latest, span(item).To)
		x.latest = append(x.latest, latest)
	}
	return x
}

// during returns the items that overlap or touch w, and that match.
func (x *index[T]) during(w Window, match func(T) bool) (found []T) {
	first, _ := slices.BinarySearch(x.latest, w.From)
	for _, item := range x.items[first:] {
		span := x.span(item)
		if span.From > w.To {
			break
		}
		if span.To >= w.From && match(item) {
			found = append(found, item)
		}
	}
	return found
}

// gaps returns the parts of w in which fewer than n of the windows are open.
func (w Window) gaps(windows []Window, n int) (gaps []Window) {
	type edge struct {
		at   time.Duration
		step int
	}
	edges := []edge{{w.To, n}}
	for _, o := range windows {
		if o.From <= w.To && o.To >= w.From {
			edges = append(edges, edge{max(o.From, w.From), 1}, edge{min(o.To, w.To), -1})
		}
	}
	slices.SortFunc(edges, func(a, b edge) int { return cmp.Or(cmp.Compare(a.at, b.at), b.step-a.step) })
	from, open := w.From, 0
	for _, e := range edges {
		was := open
		switch open += e.step; {
		case was < n && open >= n && from < e.at:
			gaps = append(gaps, Window{from, e.at})
		case was >= n && open < n:
			from = e.at
		}
	}
	return gaps
}

// instant returns a window without length, which only divides a gap.
func instant(at time.Duration) Window { return Window{at, at} }

func (w Window) length() time.Duration { return w.To - w.From }

func (w Window) contains(at time.Duration) bool { return w.From <= at && at <= w.To }
