// Package several takes several things at once, of which others want some too, so that nobody waits for another in a circle.
package coordinator

import (
	"runtime"
	"sync"
	"time"
)

// stall is how long Each waits for a call to return before it doubles its limit.
const stall = 250 * time.Millisecond

// Concurrently calls f with 0 to n-1 concurrently, and returns when all calls have. A panic,
// or runtime.Goexit, then goes on to the caller.
//
// At most atOnce calls run at a time, so that they do not overload a server. The
// limit doubles whenever all of them stall: otherwise the timeouts of a server that
// is down would add up.
func Concurrently(n int, f func(i int)) {
	if n == 0 {
		return
	}
	var all sync.WaitGroup
	broken := make(chan any, n) // panics, and nil for Goexit
	returned, allowed, limit := make(chan struct{}, n), atOnce, atOnce
	for i := range n {
		if i == allowed {
			select {
			case <-returned:
				allowed++
			case <-time.After(stall):
				allowed, limit = allowed+limit, 2*limit
			}
		}
		all.Go(func() {
			whole := false
			defer func() {
				if !whole {
					broken <- recover()
				}
				returned <- struct{}{}
			}()
			f(i)
			whole = true
		})
	}
	all.Wait()
	select {
	case p := <-broken:
		if p == nil {
			runtime.Goexit()
		}
		panic(p)
	default:
	}
}

// Sequentially is Each, but makes one call after the other. Of several panics the last goes on.
func Sequentially(n int, f func(i int)) {
	next := 0
	defer func() {
		if next < n { // the last call has panicked
			Sequentially(n-next, func(i int) { f(next + i) })
		}
	}()
	for next < n {
		next++
		f(next - 1)
	}
}

// atOnce is how many things Take tries to have at once, at most.
const atOnce = 256

// AcquireInOrder takes n things, whose order has to be the same for all who take some of them. It tries to have many at once: try calls got for each from
// first up to end that it gets. Take keeps those before the first that is missing, gives the others back, and waits for that one: so it never
// waits for one while it has a later one. Then it tries the next, and twice as many after each try that got all: so most tries are of use.
// After an error or a panic it gives all back.
func AcquireInOrder[T any](n int, try func(first, end int, got func(i int, t T)), wait func(i int) (T, error), giveBack func([]T)) ([]T, error) {
	all, taken, whole := make([]T, n), make([]bool, n), false
	giveBackFrom := func(first, end int) {
		var back []T
		for i := first; i < end; i++ {
			if taken[i] {
				taken[i] = false
				back = append(back, all[i])
			}
		}
		if len(back) > 0 {
			giveBack(back)
		}
	}
	defer func() {
		if !whole {
			giveBackFrom(0, n)
		}
	}()
	for next, many := 0, atOnce; next < n; {
		end := min(next+many, n)
		if end-next > 1 {
			try(next, end, func(i int, t T) { all[i], taken[i] = t, true })
			for next < end && taken[next] {
				next++
			}
			if next == end {
				many = min(2*many, atOnce)
				continue
			}
			giveBackFrom(next, end)
		}
		got, err := wait(next)
		if err != nil {
			return nil, err
		}
		all[next], taken[next] = got, true
		next++
		many = 2
	}
	whole = true
	return all, nil
}
