package lease

import (
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	monotonic = unix.CLOCK_MONOTONIC
	boottime  = unix.CLOCK_BOOTTIME // also counts time spent suspended
)

// fresh is how long a lower bound is used again, as system calls cost more than all else that is done for a lock.
const fresh = 10 * time.Millisecond

var (
	began, monotonicBegan = begin() // one instant, on Go's clock and as CLOCK_MONOTONIC

	bound atomic.Int64 // the last lower bound that was found
	until atomic.Int64 // and how long it is used, from began
)

// SuspendedAtLeast returns a lower bound of the time for which the machine has been suspended since it was started. A bound that was
// found up to 10 ms ago is one still.
func SuspendedAtLeast() time.Duration {
	at := time.Since(began)
	if left := until.Load() - int64(at); 0 < left && left <= int64(fresh) { // else it is another clock's, such as a bubble's
		return time.Duration(bound.Load())
	}
	low := closely(func() time.Duration {
		b := read(boottime) // the first: time that passes between the two is not mistaken for suspension
		return b - read(monotonic)
	})
	bound.Store(int64(low))
	until.Store(int64(at + fresh))
	return low
}

// SuspendedAtMost returns an upper bound of the same.
func SuspendedAtMost() time.Duration {
	if at := time.Since(began); at >= 0 { // this spares a system call
		if d := read(boottime) - monotonicBegan - at; d >= 0 {
			return d
		}
	}
	return closely(func() time.Duration { // Go's clock is another, such as a bubble's
		m := read(monotonic)
		return read(boottime) - m
	})
}

// closely returns what f finds, which reads two clocks. It calls f again if the process could not run for a while meanwhile, as the bound is not
// close then. The last one counts: the machine may have been suspended since those before.
func closely(f func() time.Duration) (bound time.Duration) {
	for range 5 {
		from := read(monotonic)
		if bound = f(); read(monotonic)-from < time.Millisecond {
			break
		}
	}
	return bound
}

// begin reads both clocks. What it returns for CLOCK_MONOTONIC is no later than the other, and as little before as it can be.
func begin() (at time.Time, m time.Duration) {
	closest := time.Duration(math.MaxInt64)
	for range 5 {
		before, now := read(monotonic), time.Now()
		if d := read(monotonic) - before; d < closest {
			at, m, closest = now, before, d
		}
	}
	return at, m
}

func read(id int32) time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(id, &ts); err != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}
