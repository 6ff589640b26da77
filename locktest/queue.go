package locktest

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

// queueTests cover waiting, within and across processes.
var queueTests = []test{
	{"waiters acquire one at a time with rising fences", func(t *testing.T, b *harness) {
		n := b.name()
		var held bool
		var last lock.Fence
		var wg sync.WaitGroup
		for range 3 {
			l := b.locker(t, lock.WithFencing())
			for range 8 {
				wg.Go(func() {
					for range 10 {
						lk, err := l.Acquire(testContext(t), n)
						if err != nil {
							t.Error(err)
							return
						}
						if held {
							t.Error("two holders")
						}
						held = true
						if lk.Fence() <= last {
							t.Errorf("fence %d after %d", lk.Fence(), last)
						}
						last, held = lk.Fence(), false
						if err := lk.Release(testContext(t)); err != nil {
							t.Error(err)
						}
					}
				})
			}
		}
		wg.Wait()
		require.GreaterOrEqual(t, last, lock.Fence(240))
	}},
	{"processes are served in order of arrival", func(t *testing.T, b *harness) {
		if b.Waiting == nil {
			t.Skip("Backend.Waiting is nil: without a wait queue, the order is arbitrary")
		}
		info, err := b.locker(t).Inspect(testContext(t), b.name())
		attempts := 1
		if err == nil && len(info.Nodes) > 1 {
			// Redlock's order is best effort: a slow node can cost a waiter its turn.
			// A random order would pass three attempts once in forty runs.
			attempts = 3
		}
		for i := range attempts {
			order := serveFive(t, b)
			if slices.IsSorted(order) {
				return
			}
			t.Logf("attempt %d of %d: the processes were served in the order %v", i+1, attempts, order)
		}
		t.Error("the processes were not served in order of arrival")
	}},
	{"the queue advances after a lost lease", func(t *testing.T, b *harness) {
		l, n := b.locker(t, lock.WithFencing()), b.name()
		held := acquire(t, l, n)
		const waiters = 4
		served := make(chan *lock.Lock)
		for range waiters {
			go func() {
				lk, err := l.Acquire(testContext(t), n)
				if err != nil {
					t.Error(err)
				}
				served <- lk
			}()
		}
		for i := range waiters {
			if i%2 == 0 {
				b.Delete(t, n)
				require.ErrorIs(t, requireEnd(t, held.Context()), lock.ErrLost)
			} else {
				release(t, held)
			}
			next := <-served
			require.Greater(t, next.Fence(), held.Fence())
			held = next
		}
		release(t, held)
	}},
	{"Locker variants share a queue", func(t *testing.T, b *harness) {
		l, n := b.locker(t), b.name()
		variants := []*lock.Locker{
			l, l.With(lock.WithFencing()), l.With(lock.WithTTL(10 * ttl)),
			l.With(lock.WithMaxHandoffs(0)),
		}
		count := 0
		var wg sync.WaitGroup
		for _, v := range variants {
			for range 4 {
				wg.Go(func() {
					for range 5 {
						lk, err := v.Acquire(testContext(t), n)
						if err != nil {
							t.Error(err)
							return
						}
						count++
						if err := lk.Release(testContext(t)); err != nil {
							t.Error(err)
						}
					}
				})
			}
		}
		wg.Wait()
		require.Equal(t, 80, count)
	}},
}

// awaitAllNodes waits until every reachable node of a quorum has the lock. A
// waiter that overtakes the holder on a node may wait outside the queue.
func awaitAllNodes(t *testing.T, l *lock.Locker, name string) {
	lags := func(node lock.Info) bool { return node.Err == nil && !node.Held }
	for ctx := testContext(t); ctx.Err() == nil; time.Sleep(time.Millisecond) {
		if info, _ := l.Inspect(ctx, name); !slices.ContainsFunc(info.Nodes, lags) {
			return
		}
	}
}

// serveFive queues five processes, one after another, and returns the order in
// which they acquire the lock.
func serveFive(t *testing.T, b *harness) (order []int) {
	n, holder := b.name(), b.locker(t)
	held := acquire(t, holder, n)
	awaitAllNodes(t, holder, n)
	served := make(chan int, 5)
	var wg sync.WaitGroup
	for i := range cap(served) {
		l := b.locker(t)
		wg.Go(func() {
			if err := l.Do(testContext(t), n, func(context.Context) error { served <- i; return nil }); err != nil {
				t.Error(err)
			}
		})
		for soon := testContext(t); b.Waiting(t, n) <= i; time.Sleep(time.Millisecond) {
			require.NoError(t, soon.Err(), "the waiter did not join the queue")
		}
	}
	release(t, held)
	wg.Wait()
	for len(served) > 0 {
		order = append(order, <-served)
	}
	return order
}
