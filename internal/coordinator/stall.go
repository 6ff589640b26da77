package coordinator

import (
	"sync"
	"time"

	"github.com/lock/lock/driver"
)

// maxTurnGap is the longest time between two grants in a queue that counts as
// moving. It leaves room for the turns of other processes, which a watch cannot see.
const maxTurnGap = time.Second

// A StallWatch measures for how long calls have waited for one lock without any
// of them getting it. The calls share it, so only the first has to wait to learn
// that the lock is stuck.
type StallWatch struct {
	set *stallWatches
	key string

	// set.mu guards these fields.
	calls  int
	since  time.Time     // the first call's arrival, or the last grant
	moving bool          // the last grant came within maxTurnGap
	next   chan struct{} // closed and replaced at each grant
}

// stallWatches holds the watches that are in use.
type stallWatches struct {
	mu    sync.Mutex
	byKey map[string]*StallWatch
}

// WatchStall adds a waiting call to the watch for key. It must call Leave.
func (c *Coordinator) WatchStall(key *driver.Key) *StallWatch {
	set := &c.forKey(key).stalls
	set.mu.Lock()
	defer set.mu.Unlock()
	if set.byKey == nil {
		set.byKey = map[string]*StallWatch{}
	}
	w := set.byKey[key.Lock]
	if w == nil {
		w = &StallWatch{set: set, key: key.Lock, since: time.Now(), next: make(chan struct{})}
		set.byKey[key.Lock] = w
	}
	w.calls++
	return w
}

// AwaitStall returns true once there has been no grant for d, and the queue no longer
// counts as moving. It returns false if stop is closed first.
func (w *StallWatch) AwaitStall(d time.Duration, stop <-chan struct{}) bool {
	for !stopped(stop) {
		w.set.mu.Lock()
		limit := d
		if w.moving {
			limit = max(d, maxTurnGap)
		}
		left := limit - time.Since(w.since)
		w.set.mu.Unlock()
		if left <= 0 {
			return true
		}
		select {
		case <-time.After(left):
		case <-stop:
		}
	}
	return false
}

// AwaitMove returns true once the queue counts as moving, or false if stop is closed.
func (w *StallWatch) AwaitMove(stop <-chan struct{}) bool {
	for !stopped(stop) {
		w.set.mu.Lock()
		moving, next := w.moving && time.Since(w.since) < maxTurnGap, w.next
		w.set.mu.Unlock()
		if moving {
			return true
		}
		select {
		case <-next:
		case <-stop:
		}
	}
	return false
}

func stopped(stop <-chan struct{}) bool {
	select {
	case <-stop:
		return true
	default:
		return false
	}
}

// Leave removes a call whose wait has ended.
func (w *StallWatch) Leave(granted bool) {
	w.set.mu.Lock()
	defer w.set.mu.Unlock()
	if granted {
		w.since, w.moving = time.Now(), time.Since(w.since) < maxTurnGap
		close(w.next)
		w.next = make(chan struct{})
	}
	if w.calls--; w.calls == 0 {
		delete(w.set.byKey, w.key)
	}
}
