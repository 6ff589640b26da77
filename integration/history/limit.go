package history

import (
	"math"
	"time"
)

// Limit is a way to limit a wait.
type Limit string

// Only ByDeadline can cost a call its position.
const (
	ByDeadline     Limit = "deadline"
	ByMaxWait      Limit = "WithMaxWait"
	ByCancellation Limit = "cancellation"
)

// Limits lists every Limit.
var Limits = []Limit{ByDeadline, ByMaxWait, ByCancellation}

// lateFrom returns the earliest time at which a call may be late: halfway to its
// context's deadline, or never. A late call may be overtaken in its Locker, and may
// give up the Locker's queue entry.
func (e *Event) lateFrom() time.Duration {
	if e.Due == 0 || e.Try {
		return math.MaxInt64
	}
	return e.Called + (e.Due-e.Called)/2
}

// lateWaits returns the parts of c's wait in which c, or a waiter ahead of it in its
// Locker, may have been late. The Locker may then have started over with a new token.
func (c *call) lateWaits(others []*call) (all []Window) {
	add := func(head *call) {
		if w := (Window{max(c.Called, head.lateFrom()), min(c.At, head.At)}); w.From <= w.To {
			all = append(all, w)
		}
	}
	add(c)
	for _, other := range others {
		if c.follows(other) {
			add(other)
		}
	}
	return all
}

// Tally counts calls by their result.
type Tally struct {
	Granted int
	Expired int // failed, but not before the limit
}

// ShortCalls counts the waiting calls that had a short limit of the given kind.
func ShortCalls(events []Event, limit Limit) (t Tally) {
	for _, e := range events {
		switch {
		case e.Short != limit || e.Try:
		case e.Kind == Acquired:
			t.Granted++
		case e.At-e.Called >= e.Patience:
			t.Expired++
		}
	}
	return t
}
