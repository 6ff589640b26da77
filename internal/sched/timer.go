// Package due calls back when the time of an item has come. It owns no goroutine: while there are items there is one
// pending timer, so an empty queue costs nothing, and nothing keeps it alive.
package sched

import (
	"container/heap"
	"math"
	"sync"
	"time"
)

// TimerItem is an entry of a Queue. It is embedded in, or belongs to, whatever is to be done; its zero value is in no queue.
type TimerItem[T any] struct {
	Value T
	index int // position in the heap plus one; 0 while out of the queue
}

// TimerQueue hands out items when they are due. It is safe for concurrent use.
type TimerQueue[T any] struct {
	fire  func([]T)
	slack func(T) time.Duration
	began time.Time // instants are counted from then

	mu      sync.Mutex // guards all below, and the items
	entries entries[T]
	timer   *time.Timer
	set     bool          // the timer is
	armed   time.Duration // when it goes off, if it is set
}

// NewTimerQueue returns a Queue that calls fire, in a goroutine of its own, with all items that are due by then. Calls may overlap.
func NewTimerQueue[T any](fire func([]T)) *TimerQueue[T] {
	return NewTimerQueueWithSlack(func(T) time.Duration { return 0 }, fire)
}

// NewTimerQueueWithSlack returns a Queue that hands out an item with others before it if it is due within its slack from then. None is
// handed out late for the sake of company.
func NewTimerQueueWithSlack[T any](slack func(T) time.Duration, fire func([]T)) *TimerQueue[T] {
	return &TimerQueue[T]{slack: slack, fire: fire, began: time.Now()}
}

// Put makes it due at the given time, whether or not it was in the queue before.
func (q *TimerQueue[T]) Put(it *TimerItem[T], at time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if it.index == 0 {
		heap.Push(&q.entries, it)
	}
	q.entries[it.index-1].at = at.Sub(q.began)
	heap.Fix(&q.entries, it.index-1)
	q.armLocked()
}

// Remove takes the item out. It does nothing if the item is not in the queue, for example because it was handed out.
func (q *TimerQueue[T]) Remove(it *TimerItem[T]) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if it.index > 0 {
		heap.Remove(&q.entries, it.index-1)
	}
	if len(q.entries) == 0 && q.set {
		q.set = !q.timer.Stop() // if it has gone off, take comes yet
	}
}

// armLocked sets the timer for the first item, unless it goes off by then anyway: one that goes off for nothing is
// cheaper than one that is set again with each short-lived item.
func (q *TimerQueue[T]) armLocked() {
	if len(q.entries) == 0 {
		return
	}
	first := q.entries[0].at
	if q.set && q.armed <= first {
		return
	}
	q.set, q.armed = true, first
	if q.timer == nil {
		q.timer = time.AfterFunc(first-time.Since(q.began), q.run)
		return
	}
	q.timer.Reset(first - time.Since(q.began))
}

func (q *TimerQueue[T]) run() {
	if ready := q.take(time.Since(q.began)); len(ready) > 0 {
		q.fire(ready)
	}
}

func (q *TimerQueue[T]) take(now time.Duration) []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	var ready []T
	for len(q.entries) > 0 && q.entries[0].at <= now+q.slack(q.entries[0].item.Value) {
		ready = append(ready, heap.Remove(&q.entries, 0).(*TimerItem[T]).Value)
	}
	q.set = false
	q.armLocked()
	return ready
}

// entry is an item's place in the heap. The time is beside the pointer and not behind it: in a long queue that is most
// of what an operation costs.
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

// Push puts an item last; its time is set afterwards, as an entry would have to be allocated.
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
