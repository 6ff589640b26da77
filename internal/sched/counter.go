package sched

import (
	"context"
	"sync"
)

// Counter counts operations in progress. The zero value is ready for concurrent
// use.
type Counter struct {
	mu   sync.Mutex    // guards the fields below
	n    int           // operations in progress
	zero chan struct{} // closed when n reaches 0; created by Wait
}

// Add adds n, which may be negative, to the count.
func (c *Counter) Add(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.n += n
	if c.n == 0 && c.zero != nil {
		close(c.zero)
		c.zero = nil
	}
}

// Go calls f in a new goroutine, and counts it until it ends.
func (c *Counter) Go(f func()) {
	c.Add(1)
	go func() {
		defer c.Add(-1)
		f()
	}()
}

// Count returns the current count.
func (c *Counter) Count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.n
}

// Wait blocks until the count reaches zero or ctx ends. The count may have
// risen again by the time it returns.
func (c *Counter) Wait(ctx context.Context) error {
	c.mu.Lock()
	if c.n != 0 && c.zero == nil {
		c.zero = make(chan struct{})
	}
	zero := c.zero
	c.mu.Unlock()
	if zero == nil {
		return nil
	}
	select {
	case <-zero:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
