package coordinator

import (
	"errors"
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// heldSet records which items are held.
type heldSet struct {
	mu   sync.Mutex
	held map[int]bool
}

func (h *heldSet) set(i int, held bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if held {
		h.held[i] = true
	} else {
		delete(h.held, i)
	}
}

func TestAcquireInOrderWaitsWithoutLaterItems(t *testing.T) {
	h := heldSet{held: map[int]bool{}}
	busy := errors.New("busy")
	rollBack := func(back []int) {
		for _, i := range back {
			h.set(i, false)
		}
	}
	for _, end := range []error{nil, busy} {
		var waited []int
		all, err := AcquireInOrder(5, func(first, end int, got func(i, item int)) {
			for i := first; i < end; i++ {
				if i != 1 && i != 3 {
					h.set(i, true)
					got(i, i)
				}
			}
		}, func(i int) (int, error) {
			for later := range h.held {
				require.Less(t, later, i)
			}
			waited = append(waited, i)
			if i == 3 && end != nil {
				return 0, end
			}
			h.set(i, true)
			return i, nil
		}, rollBack)
		require.Equal(t, end, err)
		require.Equal(t, []int{1, 3}, waited[:2])
		if end == nil {
			require.Equal(t, []int{0, 1, 2, 3, 4}, all)
			rollBack(all)
		}
		require.Empty(t, h.held)
	}
}

func TestAcquireInOrderRollsBackOnPanic(t *testing.T) {
	h := heldSet{held: map[int]bool{}}
	require.PanicsWithValue(t, "hook", func() {
		_, _ = AcquireInOrder(3, func(_, _ int, got func(i, item int)) {
			h.set(2, true)
			got(2, 2)
			panic("hook")
		}, nil, func(back []int) { h.set(back[0], false) })
	})
	require.Empty(t, h.held)
}

// Every second item is busy at first.
func TestAcquireInOrderWastesFewTries(t *testing.T) {
	const n = 1000
	tries, waits, busy := 0, 0, map[int]bool{}
	for i := 1; i < n; i += 2 {
		busy[i] = true
	}
	run := func() {
		all, err := AcquireInOrder(n, func(first, end int, got func(i, item int)) {
			for i := first; i < end; i++ {
				if tries++; !busy[i] {
					got(i, i)
				}
			}
		}, func(i int) (int, error) {
			waits++
			return i, nil
		}, func([]int) {})
		require.NoError(t, err)
		require.Len(t, all, n)
	}
	run()
	require.Less(t, tries+waits, 3*n)
	tries, waits, busy = 0, 0, map[int]bool{0: true}
	run()
	require.Less(t, tries, 2*n)
	require.Equal(t, 1, waits)
}

func TestConcurrentlyAndSequentiallyFinishAfterPanic(t *testing.T) {
	for _, each := range []func(int, func(int)){Concurrently, Sequentially} {
		var made [4]bool
		require.PanicsWithValue(t, "hook", func() {
			each(len(made), func(i int) {
				made[i] = true
				if i == 1 {
					panic("hook")
				}
			})
		})
		require.Equal(t, [4]bool{true, true, true, true}, made)
	}
}

func TestConcurrentlyPropagatesGoexit(t *testing.T) {
	ended := make(chan bool)
	go func() {
		defer close(ended)
		Concurrently(2, func(i int) {
			if i == 1 {
				runtime.Goexit()
			}
		})
		ended <- false
	}()
	_, returned := <-ended
	require.False(t, returned)
}
