package sched

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestConcurrentlyLimitsConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		Concurrently(10*MaxConcurrent, func(int) { time.Sleep(100 * time.Millisecond) })
		require.Equal(t, time.Second, time.Since(start))
	})
}

func TestConcurrentlyOverlapsTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		Concurrently(16*MaxConcurrent, func(int) { time.Sleep(2 * time.Second) })
		require.Equal(t, 2*time.Second+stallTimeout, time.Since(start))
	})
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
