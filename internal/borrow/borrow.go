// Package borrow lets a command outlive its caller without reading the caller's
// context, which a framework may have reused for another request by then.
//
// Hooks and credentials providers still expect the caller's values, and a
// context cannot list those. So [Keys] remembers which keys they have looked up,
// and a departing caller leaves a copy of its values for these keys.
package borrow

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lock/lock/internal/observe"
)

// maxKeys bounds a Keys, in case a hook makes a new key for each command.
const maxKeys = 64

// Keys holds the context keys that the commands of one client have looked up.
// The zero value is ready to use, and it is safe for concurrent use.
type Keys struct {
	list atomic.Pointer[[]any] // newest first; copied on write
	mu   sync.Mutex            // serializes writes
}

func (k *Keys) all() []any {
	if list := k.list.Load(); list != nil {
		return *list
	}
	return nil
}

func (k *Keys) add(key any) {
	if slices.Contains(k.all(), key) || key == nil || !reflect.ValueOf(key).Comparable() {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if old := k.all(); !slices.Contains(old, key) {
		list := append([]any{key}, old[:min(len(old), maxKeys-1)]...)
		k.list.Store(&list)
	}
}

// Context stands in for a caller's context in another goroutine.
type Context struct {
	context.Context
	keys        *Keys
	deadline    time.Time
	hasDeadline bool

	mu     sync.Mutex      // guards values, and makes Detach wait for a lookup
	values context.Context // the embedded context, or after Detach the copy
}

// New returns a Context that behaves like ctx until [Context.Detach].
//
// Done and Err always go to ctx. If they may be called after Detach, ctx must
// come from a function such as context.WithCancel or context.WithoutCancel,
// whose result answers both without its parent.
func New(ctx context.Context, keys *Keys) *Context {
	c := &Context{Context: ctx, keys: keys, values: ctx}
	c.deadline, c.hasDeadline = ctx.Deadline()
	return c
}

// Deadline implements context.Context.
func (c *Context) Deadline() (time.Time, bool) { return c.deadline, c.hasDeadline }

// Value implements context.Context. After Detach, it returns nil for a key that
// no command had looked up by then.
func (c *Context) Value(key any) any {
	c.keys.add(key)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.values.Value(key)
}

// String keeps fmt from reading c's fields, and through them the caller's context.
func (c *Context) String() string { return "borrow.Context" }

// Detach replaces the caller's values with a copy. Call it before returning to
// the caller, if another goroutine may still be using c.
func (c *Context) Detach() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if observe.PurposeOf(c.values) != "" {
		return // the library's own contexts are never reused
	}
	copied := context.Background()
	for _, key := range c.keys.all() {
		if value := c.values.Value(key); value != nil {
			copied = context.WithValue(copied, key, value)
		}
	}
	c.values = copied
}
