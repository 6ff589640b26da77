// Package borrow lets a command outlive its caller without reading the caller's
// context, which a framework may have reused for another request by then.
//
// Hooks and credentials providers still expect the caller's values, and a
// context cannot list those. So [Keys] remembers which keys they have looked up,
// and a departing caller leaves a copy of its values for these keys.
//
// If a key is looked up for the first time after the caller has left, there is no
// copy, and the lookup does read the caller's context. Answering nil would give
// wrong credentials or a panic even to programs that never reuse a context.
package borrow

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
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
	if slices.Contains(k.all(), key) || key == nil || isClientKey(key) || !reflect.ValueOf(key).Comparable() {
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

	mu       sync.Mutex // guards the fields below, and makes Detach wait for a lookup
	detached bool
	copied   []any       // the keys that Detach has looked up
	values   map[any]any // their values, except nil
}

// New returns a Context that behaves like ctx until [Context.Detach].
//
// Done and Err always go to ctx. If they may be called after Detach, ctx must
// come from a function such as context.WithCancel or context.WithoutCancel,
// whose result answers both without its parent.
func New(ctx context.Context, keys *Keys) *Context {
	c := &Context{Context: ctx, keys: keys}
	c.deadline, c.hasDeadline = ctx.Deadline()
	return c
}

// Deadline implements context.Context.
func (c *Context) Deadline() (time.Time, bool) { return c.deadline, c.hasDeadline }

// Value implements context.Context.
func (c *Context) Value(key any) any {
	c.keys.add(key)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.detached && (slices.Contains(c.copied, key) || isClientKey(key)) {
		return c.values[key]
	}
	return c.Context.Value(key)
}

// isClientKey reports whether key belongs to go-redis, which needs no value from
// a departed caller. It has a key for each pool, which would crowd out the hooks'.
func isClientKey(key any) bool {
	t := reflect.TypeOf(key)
	return t != nil && t.Comparable() && strings.HasPrefix(t.PkgPath(), "github.com/redis/go-redis/v9")
}

// String keeps fmt from reading c's fields, and through them the caller's context.
func (c *Context) String() string { return "borrow.Context" }

// Detach copies the values of all known keys. Call it once, before returning to
// the caller, if another goroutine may still be using c.
func (c *Context) Detach() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.detached, c.copied = true, c.keys.all()
	for _, key := range c.copied {
		if value := c.Context.Value(key); value != nil {
			if c.values == nil {
				c.values = map[any]any{}
			}
			c.values[key] = value
		}
	}
}
