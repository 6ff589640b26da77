package coordinator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLocalQueuePassInOrder(t *testing.T) {
	var q localQueue[int, string]
	first, _ := q.enter("k", 0, rank{})
	require.Nil(t, first, "the first caller is the head")
	q.setState("k", "state")
	_, free := q.tryEnter("k")
	require.False(t, free)
	var ws []*localWaiter[int, string]
	for i := range 5 {
		w, state := q.enter("k", i, rank{})
		require.Equal(t, "state", state)
		ws = append(ws, w)
	}
	require.Equal(t, 5, q.waiting("k"))
	for i, w := range ws {
		require.True(t, q.pass("k", fmt.Sprint(i)))
		got, isHead := w.wait(t.Context())
		require.True(t, isHead)
		require.Equal(t, fmt.Sprint(i), got)
	}
	require.False(t, q.pass("k", ""), "no waiter is left")
	_, free = q.tryEnter("k")
	require.True(t, free, "the key has no head")
}

func TestLocalQueuePopIf(t *testing.T) {
	var q localQueue[int, string]
	q.enter("k", 0, rank{})
	w, _ := q.enter("k", 7, rank{})
	require.Nil(t, q.popIf("k", func(info int) bool { return info != 7 }))
	require.Equal(t, 1, q.waiting("k"), "the waiter stays queued")
	require.Same(t, w, q.popIf("k", func(info int) bool { return info == 7 }))
	require.Nil(t, q.popIf("k", func(int) bool { return true }), "the queue is empty")
	w.deliver("state")
	got, isHead := w.wait(t.Context())
	require.True(t, isHead)
	require.Equal(t, "state", got)
}

func TestLocalQueueWaitTimeoutReturnsState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q localQueue[int, string]
		q.enter("k", 0, rank{})
		q.setState("k", "state")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w, _ := q.enter("k", 0, rank{})
		state, isHead := w.wait(ctx)
		require.False(t, isHead)
		require.Equal(t, "state", state)
		require.Zero(t, q.waiting("k"))
	})
}

// Many goroutines queue for one key and give up at random moments. The role of
// head is never lost or duplicated.
func TestLocalQueueKeepsOneHead(t *testing.T) {
	var q localQueue[int, int]
	var wg sync.WaitGroup
	var inside, served atomic.Int64
	for range 32 {
		wg.Go(func() {
			for range 500 {
				ctx, cancel := context.WithTimeout(t.Context(),
					time.Duration(rand.N(200))*time.Microsecond)
				w, _ := q.enter("k", 0, rank{})
				isHead := true
				if w != nil {
					_, isHead = w.wait(ctx)
				}
				if isHead {
					if inside.Add(1) != 1 {
						t.Error("two heads at once")
					}
					served.Add(1)
					inside.Add(-1)
					if next := q.popIf("k", func(int) bool { return rand.N(2) == 0 }); next != nil {
						next.deliver(0)
					} else {
						q.pass("k", 0)
					}
				}
				cancel()
			}
		})
	}
	wg.Wait()
	require.Positive(t, served.Load())
	_, free := q.tryEnter("k")
	require.True(t, free)
}

func TestLocalQueueFreesUnusedKeys(t *testing.T) {
	var q localQueue[int, string]
	heap := func() uint64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	use := func(n int) {
		for i := range n {
			key := fmt.Sprint("key", n, i)
			q.enter(key, 0, rank{})
			q.pass(key, "")
		}
	}
	use(1000)
	before := heap()
	use(1_000_000)
	require.Less(t, heap(), before+1<<20)
	runtime.KeepAlive(&q)
}
