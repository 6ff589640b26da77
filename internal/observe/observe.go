// Package observe calls the application's observer and logger, which may be
// slow, hang, panic or acquire a lock themselves. A [Dispatcher] delivers
// events in the background, [Warn] logs, and a [Throttle] limits repeated
// warnings. [PurposeOf] tells a client hook why a command was sent.
package observe

import (
	"sync"
	"time"

	"github.com/lock/lock/internal/sched"
)

const (
	// dispatchDelay lets events accumulate, so that they share one goroutine.
	dispatchDelay = 10 * time.Millisecond

	// maxQueued is the capacity of the event queue.
	maxQueued = 10_000
)

// Dispatcher passes events to a function, one at a time and in order. Its
// goroutine runs only while there are events. It is safe for concurrent use.
type Dispatcher[E any] struct {
	f       func(E)
	dropped Throttle // events that found the queue full
	panics  Throttle // panics in f

	mu      sync.Mutex // guards the fields below
	events  []queued[E]
	running bool // run is active or scheduled
}

type queued[E any] struct {
	event   E
	pending *sched.Counter
}

// NewDispatcher returns a Dispatcher that calls f.
func NewDispatcher[E any](f func(E)) *Dispatcher[E] { return &Dispatcher[E]{f: f} }

// Emit queues e without blocking. If the queue is full, it drops e and logs a
// warning. pending counts the event until it has been delivered.
func (d *Dispatcher[E]) Emit(e E, pending *sched.Counter) {
	d.mu.Lock()
	full, first := len(d.events) >= maxQueued, !d.running
	if !full {
		d.events = append(d.events, queued[E]{e, pending})
		d.running = true
		pending.Add(1)
	}
	d.mu.Unlock()
	switch {
	case full:
		d.dropped.warn(nil, "lock: observer is too slow; dropping events", "times")
	case first:
		time.AfterFunc(dispatchDelay, func() { d.run(nil) })
	}
}

// run delivers events, and then drains the queue.
func (d *Dispatcher[E]) run(events []queued[E]) {
	done := 0
	defer func() {
		if done < len(events) { // f called runtime.Goexit
			go d.run(events[done+1:])
		}
	}()
	for {
		for ; done < len(events); done++ {
			d.deliver(events[done])
		}
		if events = d.next(events); len(events) == 0 {
			break
		}
		done = 0
	}
}

// next takes all queued events, and reuses delivered as the queue's buffer.
func (d *Dispatcher[E]) next(delivered []queued[E]) (events []queued[E]) {
	clear(delivered)
	d.mu.Lock()
	defer d.mu.Unlock()
	events, d.events = d.events, delivered[:0]
	d.running = len(events) > 0
	return events
}

func (d *Dispatcher[E]) deliver(q queued[E]) {
	defer q.pending.Add(-1)
	defer func() {
		if recover() != nil {
			d.panics.warn(nil, "lock: observer panicked", "times")
		}
	}()
	d.f(q.event)
}
