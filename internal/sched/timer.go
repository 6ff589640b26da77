package sched

import (
	"container/heap"
	"math"
	"sync"
	"time"
)

// TimerItem is an entry of a [TimerQueue], usually a field of the value that it
// schedules. The zero value is in no queue.
type TimerItem[T any] struct {
	Value T
	index int // position in the heap plus one; 0 while out of the queue
}

// TimerQueue passes items to a callback when they are due. It has no goroutine,
// and its one timer is pending only while there are items, so an empty queue
// can be garbage collected. It is safe for concurrent use.
type TimerQueue[T any] struct {
	// Slack, if set before the first Put, says how early an item may fire to join
	// a batch of earlier items. Batching never delays an item.
	Slack func(T) time.Duration

	fire  func([]T)
	epoch time.Time // due times are offsets from this

	mu      sync.Mutex // guards all below, and the items
	entries entries[T]
	timer   *time.Timer
	armed   bool          // the timer is pending
	firesAt time.Duration // valid if armed
}

// NewTimerQueue returns a TimerQueue that calls fire in a new goroutine with
// all items that are due. Calls may overlap.
func NewTimerQueue[T any](fire func([]T)) *TimerQueue[T] {
	return &TimerQueue[T]{Slack: func(T) time.Duration { return 0 }, fire: fire, epoch: time.Now()}
}

// Put schedules or reschedules an item for the given time.
func (q *TimerQueue[T]) Put(it *TimerItem[T], at time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if it.index == 0 {
		heap.Push(&q.entries, it)
	}
	q.entries[it.index-1].at = at.Sub(q.epoch)
	heap.Fix(&q.entries, it.index-1)
	q.armLocked()
}

// Remove cancels an item. It does nothing if the item is not queued, for
// example because it has fired.
func (q *TimerQueue[T]) Remove(it *TimerItem[T]) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if it.index > 0 {
		heap.Remove(&q.entries, it.index-1)
	}
	if len(q.entries) == 0 && q.armed {
		q.armed = !q.timer.Stop() // if the timer has fired, takeDue clears armed
	}
}

// armLocked sets the timer for the earliest item, unless it fires by then
// anyway. A spurious wakeup is cheaper than a reset for each short-lived item.
func (q *TimerQueue[T]) armLocked() {
	if len(q.entries) == 0 {
		return
	}
	first := q.entries[0].at
	if q.armed && q.firesAt <= first {
		return
	}
	q.armed, q.firesAt = true, first
	if q.timer == nil {
		q.timer = time.AfterFunc(first-time.Since(q.epoch), q.run)
		return
	}
	q.timer.Reset(first - time.Since(q.epoch))
}

func (q *TimerQueue[T]) run() {
	if ready := q.takeDue(time.Since(q.epoch)); len(ready) > 0 {
		q.fire(ready)
	}
}

func (q *TimerQueue[T]) takeDue(now time.Duration) []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	var ready []T
	for len(q.entries) > 0 && q.entries[0].at <= now+q.Slack(q.entries[0].item.Value) {
		ready = append(ready, heap.Remove(&q.entries, 0).(*TimerItem[T]).Value)
	}
	q.armed = false
	q.armLocked()
	return ready
}

// entry is a heap element. It holds the due time itself, because following the
// item pointer would dominate the cost of operations on a long queue.
type entry[T any] struct {
	at   time.Duration
	item *TimerItem[T]
}

// entries is the heap, earliest first.
type entries[T any] []entry[T]

func (h entries[T]) Len() int           { return len(h) }
func (h entries[T]) Less(i, j int) bool { return h[i].at < h[j].at }

func (h entries[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].item.index, h[j].item.index = i+1, j+1
}

// Push appends an item, whose time the caller sets afterwards. Passing a whole
// entry as x would allocate.
func (h *entries[T]) Push(x any) {
	it := x.(*TimerItem[T])
	*h = append(*h, entry[T]{math.MaxInt64, it})
	it.index = len(*h)
}

func (h *entries[T]) Pop() any {
	last := len(*h) - 1
	it := (*h)[last].item
	(*h)[last] = entry[T]{}
	*h = (*h)[:last]
	it.index = 0
	return it
}
