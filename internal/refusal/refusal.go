// Package refusal remembers what a server has refused.
package refusal

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// How long a refusal is remembered.
const (
	Short = 2 * time.Second // it may clear by itself, like a slot migration
	Long  = time.Minute     // it lasts until an operator changes the server
)

// maxEntries bounds memory where a server refuses every one of many keys.
const maxEntries = 1 << 14

// Error is a remembered refusal. It matches its cause and
// errors.ErrUnsupported.
type Error struct {
	Cause error
	Until time.Time
}

// Error returns the text of the cause.
func (e *Error) Error() string { return e.Cause.Error() }

// Unwrap returns the cause and errors.ErrUnsupported.
func (e *Error) Unwrap() []error { return []error{e.Cause, errors.ErrUnsupported} }

// Remaining returns how much longer the refusal in err is remembered, or
// Long if err does not come from a Cache.
func Remaining(err error) time.Duration {
	if e, ok := errors.AsType[*Error](err); ok {
		return time.Until(e.Until)
	}
	return Long
}

// Cache remembers what a server has refused, per key and for a limited
// time. Callers use a fallback while an entry lasts, and then ask the server
// again. An entry only saves round trips: safety must not depend on it.
//
// All operations take constant time, and a lookup in an empty cache takes no
// lock. The zero value is ready for concurrent use.
type Cache[K comparable] struct {
	used atomic.Bool // entries is not nil

	mu      sync.Mutex // guards the fields below
	entries map[K]*Error
	last    time.Time // when the last entry expires
}

// Add remembers cause for ttl, and returns it as a *Error. A full cache
// evicts an arbitrary entry.
func (c *Cache[K]) Add(key K, cause error, ttl time.Duration) error {
	now := time.Now()
	e := &Error{Cause: cause, Until: now.Add(ttl)}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[K]*Error{}
		c.used.Store(true)
	}
	// Checking a few random entries per insertion keeps expired ones a
	// minority.
	samples := 4
	for k, old := range c.entries {
		if !now.Before(old.Until) || len(c.entries) >= maxEntries {
			delete(c.entries, k)
		}
		if samples--; samples == 0 {
			break
		}
	}
	c.entries[key] = e
	if e.Until.After(c.last) {
		c.last = e.Until
	}
	return e
}

// Get returns the *Error that is remembered for key, or nil.
func (c *Cache[K]) Get(key K) error {
	if !c.used.Load() {
		return nil
	}
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[key]; e != nil && now.Before(e.Until) {
		return e
	}
	if !now.Before(c.last) {
		c.entries = nil
		c.used.Store(false)
	}
	return nil
}

// Has reports whether a refusal is remembered for key.
func (c *Cache[K]) Has(key K) bool { return c.Get(key) != nil }

// Empty reports whether the cache certainly has no entry. It saves computing a key.
func (c *Cache[K]) Empty() bool { return !c.used.Load() }

// Delete forgets the refusal for key.
func (c *Cache[K]) Delete(key K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.entries, key)
}
