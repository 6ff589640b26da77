package sched

import "container/list"

// Priority says how an operation waits in a [Queue].
type Priority int

const (
	// Normal operations run in order.
	Normal Priority = iota
	// Persistent operations do too, but stay queued during an outage, because
	// their callers would only queue them again.
	Persistent
	// Urgent operations go first, because they serve a holder.
	Urgent
)

// fairShare is how often Pop passes over urgent items, which could otherwise
// starve the rest.
const fairShare = 8

// Queue orders the operations that wait for a busy server. The zero value is
// empty. It is not safe for concurrent use.
type Queue[T any] struct {
	lists          [Urgent + 1]list.List // of *QueueItem[T]
	pushed, popped uint64
}

// QueueItem is an entry of a [Queue], usually a field of its Value.
type QueueItem[T any] struct {
	Value    T
	Priority Priority
	position uint64
	element  *list.Element
}

// Len returns the number of items.
func (q *Queue[T]) Len() int {
	return q.lists[Normal].Len() + q.lists[Persistent].Len() + q.lists[Urgent].Len()
}

// Push adds an item.
func (q *Queue[T]) Push(it *QueueItem[T]) {
	q.pushed++
	it.position = q.pushed
	it.element = q.lists[it.Priority].PushBack(it)
}

// Remove removes an item that was pushed, if it is still queued.
func (q *Queue[T]) Remove(it *QueueItem[T]) { q.lists[it.Priority].Remove(it.element) }

// Pop removes the next item and returns its value. The queue must not be empty.
func (q *Queue[T]) Pop() T {
	next := itemAt[T](q.lists[Normal].Front())
	if it := itemAt[T](q.lists[Persistent].Front()); next == nil || (it != nil && it.position < next.position) {
		next = it
	}
	q.popped++
	if it := itemAt[T](q.lists[Urgent].Front()); next == nil || (it != nil && q.popped%fairShare != 0) {
		next = it
	}
	q.Remove(next)
	return next.Value
}

// Dismiss removes the items for which dismiss returns true. It does not visit
// persistent items.
func (q *Queue[T]) Dismiss(dismiss func(T) bool) {
	for _, p := range [...]Priority{Urgent, Normal} {
		for it := itemAt[T](q.lists[p].Front()); it != nil; {
			next := itemAt[T](it.element.Next())
			if dismiss(it.Value) {
				q.Remove(it)
			}
			it = next
		}
	}
}

func itemAt[T any](e *list.Element) *QueueItem[T] {
	if e == nil {
		return nil
	}
	return e.Value.(*QueueItem[T])
}
