// Package contexttest detects the use of a context after its call has returned.
package contexttest

import (
	"bytes"
	"context"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"time"
)

// Call calls f with a context that behaves like ctx, but fails the test if it is
// read after f has returned. That is when a framework would reuse it.
func Call(ctx context.Context, tb testing.TB, f func(context.Context)) {
	c := &checked{inner: ctx, tb: tb}
	defer c.returned.Store(true)
	f(c)
}

type checked struct {
	inner    context.Context
	tb       testing.TB
	returned atomic.Bool
}

func (c *checked) read() context.Context {
	if c.returned.Load() {
		// Package context unlinks a child from its parent just after it has woken
		// the child's users. No code that calls WithTimeout can wait for that.
		if stack := debug.Stack(); !bytes.Contains(stack, []byte("context.removeChild")) {
			c.tb.Errorf("a context was read after its call had returned:\n%s", stack)
		}
	}
	return c.inner
}

func (c *checked) Deadline() (time.Time, bool) { return c.read().Deadline() }
func (c *checked) Done() <-chan struct{}       { return c.read().Done() }
func (c *checked) Err() error                  { return c.read().Err() }
func (c *checked) Value(key any) any           { return c.read().Value(key) }
