// Package observe tells a function of the user what has happened, whatever that function does: it may be slow, hang, panic, or use a lock.
package observe

import (
	"sync"
	"time"

	"github.com/lock/lock/internal/sched"
)

const (
	// soon is how long an event waits for others. So the cost of a goroutine is shared.
	soon = 10 * time.Millisecond

	// most is how many events wait at most.
	most = 10_000
)

// Dispatcher calls a function with events, one at a time and in order, in a goroutine that is there only while there are some. It is safe
// for concurrent use.
type Dispatcher[E any] struct {
	f      func(E)
	missed Throttle // events that there was no room for
	panics Throttle // of f

	mu     sync.Mutex // guards the fields below
	events []queued[E]
	runs   bool // a goroutine tells events, or will do so soon
}

type queued[E any] struct {
	event   E
	pending *sched.Counter
}

// NewDispatcher returns a Teller that calls f.
func NewDispatcher[E any](f func(E)) *Dispatcher[E] { return &Dispatcher[E]{f: f} }

// Emit has f called with e soon. It does not block: if f is too slow for thousands of events, e is left out, and that is logged.
// pending counts the event until f has returned.
func (t *Dispatcher[E]) Emit(e E, pending *sched.Counter) {
	t.mu.Lock()
	full, first := len(t.events) >= most, !t.runs
	if !full {
		t.events = append(t.events, queued[E]{e, pending})
		t.runs = true
		pending.Add(1)
	}
	t.mu.Unlock()
	switch {
	case full:
		say(&t.missed, "lock: the observer is too slow, and misses events")
	case first:
		time.AfterFunc(soon, func() { t.run(nil) })
	}
}

// run tells some events, and then others until there are none.
func (t *Dispatcher[E]) run(events []queued[E]) {
	done := 0
	defer func() {
		if done < len(events) { // f has ended the goroutine
			go t.run(events[done+1:])
		}
	}()
	for {
		for ; done < len(events); done++ {
			t.tell(events[done])
		}
		if events = t.next(events); len(events) == 0 {
			break
		}
		done = 0
	}
}

// next returns the events that have come meanwhile. told is what is used again for those to come.
func (t *Dispatcher[E]) next(told []queued[E]) (events []queued[E]) {
	clear(told)
	t.mu.Lock()
	defer t.mu.Unlock()
	events, t.events = t.events, told[:0]
	t.runs = len(events) > 0
	return events
}

func (t *Dispatcher[E]) tell(q queued[E]) {
	defer q.pending.Add(-1)
	defer func() {
		if recover() != nil {
			say(&t.panics, "lock: the observer has panicked")
		}
	}()
	t.f(q.event)
}

// say logs what goes wrong, once a minute at most, and how often it has.
func say(s *Throttle, message string) {
	s.Add()
	if n, due := s.Due(); due {
		go Warn(nil, message, "times", n)
	}
}
