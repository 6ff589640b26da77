package sched

import (
	"runtime"
	"sync"
	"time"
)

// MaxConcurrent is the limit of Concurrently.
const MaxConcurrent = 256

// stallTimeout is how long Concurrently waits for any call to return before it
// lifts its limit.
const stallTimeout = 250 * time.Millisecond

// Concurrently calls f(0) to f(n-1) concurrently and waits for all of them. It
// then propagates any panic or runtime.Goexit to the caller.
//
// At most MaxConcurrent calls run at a time, so that they do not overload a
// server. The limit is lifted once all of them stall: otherwise the timeouts
// of a server that is down would add up.
func Concurrently(n int, f func(i int)) {
	if n == 0 {
		return
	}
	var all sync.WaitGroup
	panics := make(chan any, n) // nil stands for Goexit
	returned, allowed := make(chan struct{}, n), MaxConcurrent
	for i := range n {
		if i == allowed {
			select {
			case <-returned:
				allowed++
			case <-time.After(stallTimeout):
				allowed = n
			}
		}
		all.Go(func() {
			completed := false
			defer func() {
				if !completed {
					panics <- recover()
				}
				returned <- struct{}{}
			}()
			f(i)
			completed = true
		})
	}
	all.Wait()
	select {
	case p := <-panics:
		if p == nil {
			runtime.Goexit()
		}
		panic(p)
	default:
	}
}

// Sequentially calls f(0) to f(n-1) in order, even if some calls panic. The
// last panic propagates.
func Sequentially(n int, f func(i int)) {
	next := 0
	defer func() {
		if next < n { // the last call panicked
			Sequentially(n-next, func(i int) { f(next + i) })
		}
	}()
	for next < n {
		next++
		f(next - 1)
	}
}
