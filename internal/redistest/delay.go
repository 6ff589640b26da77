package redistest

import (
	"sync"
	"time"
)

// frame is a command, a reply or a close in transit.
type frame struct {
	due     time.Time       // earliest delivery
	hold    <-chan struct{} // if not nil, delivery waits for it to close
	deliver func()
	last    bool // no frame follows
}

// delayQueue is one direction of a connection. It delivers frames in order,
// none before it is due. Their delays overlap rather than add up.
type delayQueue struct {
	gate func() <-chan struct{} // if it returns a channel, delivery waits for that to close

	mu     sync.Mutex // guards frames
	frames []frame
	wake   chan struct{}
}

func newDelayQueue(gate func() <-chan struct{}) *delayQueue {
	return &delayQueue{gate: gate, wake: make(chan struct{}, 1)}
}

func (q *delayQueue) send(f frame) {
	q.mu.Lock()
	q.frames = append(q.frames, f)
	q.mu.Unlock()
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// run delivers frames until the last one, or until done is closed, which drops
// those in transit.
func (q *delayQueue) run(done <-chan struct{}) {
	for {
		f, ok := q.next(done)
		if !ok || !waitFor(f.hold, done) || !waitUntil(f.due, done) || !waitFor(q.gate(), done) {
			return
		}
		f.deliver()
		if f.last {
			return
		}
	}
}

func (q *delayQueue) next(done <-chan struct{}) (frame, bool) {
	for {
		if f, ok := q.pop(); ok {
			return f, true
		}
		if !waitFor(q.wake, done) {
			return frame{}, false
		}
	}
}

func (q *delayQueue) pop() (frame, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.frames) == 0 {
		return frame{}, false
	}
	f := q.frames[0]
	q.frames = q.frames[1:]
	return f, true
}

// waitFor waits for ch, and reports whether done is still open. A nil ch is
// always ready.
func waitFor(ch, done <-chan struct{}) bool {
	if ch != nil {
		select {
		case <-ch:
		case <-done:
		}
	}
	select {
	case <-done:
		return false
	default:
		return true
	}
}

// waitUntil waits until due, and returns false if done is closed first.
func waitUntil(due time.Time, done <-chan struct{}) bool {
	d := time.Until(due)
	if d <= 0 {
		return true
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-done:
		return false
	}
}
