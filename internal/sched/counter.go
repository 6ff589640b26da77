// Package idle waits until nothing is under way.
package sched

import (
	"context"
	"sync"
)

// Counter counts what is under way. It is safe for concurrent use, and its zero value is ready.
type Counter struct {
	mu   sync.Mutex    // guards the fields below
	n    int           // what is under way now
	zero chan struct{} // closed when n becomes 0; nil while nobody waits for that
}

// Add counts n more, or fewer if n is negative.
func (c *Counter) Add(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.n += n
	if c.n == 0 && c.zero != nil {
		close(c.zero)
		c.zero = nil
	}
}

// Count returns what is under way now.
func (c *Counter) Count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.n
}

// Wait returns nil once nothing is under way, or ctx's error. Something new may have begun by the time it returns.
func (c *Counter) Wait(ctx context.Context) error {
	zero := c.reached()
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

// reached returns a channel that is closed when the count is zero, or nil if it is.
func (c *Counter) reached() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.n == 0 {
		return nil
	}
	if c.zero == nil {
		c.zero = make(chan struct{})
	}
	return c.zero
}
