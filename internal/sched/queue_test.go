package sched_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/sched"
)

// queueOf returns a queue whose values are the indexes of the priorities.
func queueOf(priorities ...sched.Priority) *sched.Queue[int] {
	q := new(sched.Queue[int])
	for i, p := range priorities {
		q.Push(&sched.QueueItem[int]{Value: i, Priority: p})
	}
	return q
}

func drain(q *sched.Queue[int]) (values []int) {
	for q.Len() > 0 {
		values = append(values, q.Pop())
	}
	return values
}

func TestQueueServesUrgentFirstAndOthersInOrder(t *testing.T) {
	q := queueOf(sched.Persistent, sched.Normal, sched.Urgent, sched.Persistent, sched.Urgent, sched.Normal)
	require.Equal(t, []int{2, 4, 0, 1, 3, 5}, drain(q))
}

func TestQueueServesOthersDespiteUrgent(t *testing.T) {
	q := queueOf(append(slices.Repeat([]sched.Priority{sched.Urgent}, 100), sched.Normal)...)
	require.Less(t, slices.Index(drain(q), 100), 10)
}

func TestQueueDismissSparesPersistent(t *testing.T) {
	q := queueOf(sched.Normal, sched.Persistent, sched.Urgent, sched.Normal, sched.Normal)
	q.Dismiss(func(i int) bool { return i != 3 })
	require.Equal(t, []int{1, 3}, drain(q))
}

func TestQueueRemoveTwice(t *testing.T) {
	q, it := queueOf(sched.Normal), &sched.QueueItem[int]{Value: 1}
	q.Push(it)
	q.Remove(it)
	q.Remove(it)
	require.Equal(t, []int{0}, drain(q))
}
