// Package weakmap lets the Lockers of one client share state, without keeping the
// client alive.
package weakmap

import (
	"runtime"
	"sync"
	"weak"
)

// Map maps pointers to pointers, and holds both weakly. The zero value is ready
// for concurrent use.
type Map[K, V any] struct {
	entries sync.Map // from weak.Pointer[K] to weak.Pointer[V]
}

// Get returns the value for k. If there is none, or it has been garbage
// collected, Get stores the result of create.
func (m *Map[K, V]) Get(k *K, create func() *V) *V {
	key := weak.Make(k)
	for {
		if old, ok := m.entries.Load(key); ok {
			if v := old.(weak.Pointer[V]).Value(); v != nil {
				return v
			}
			m.entries.CompareAndDelete(key, old)
		}
		v := create()
		entry := weak.Make(v)
		if _, taken := m.entries.LoadOrStore(key, entry); !taken {
			runtime.AddCleanup(v, func(key weak.Pointer[K]) { m.entries.CompareAndDelete(key, entry) }, key)
			return v
		}
	}
}

// Attached maps pointers to values that last for as long as their keys do. A value must
// not refer to its key, or neither is ever freed. The zero value is ready for concurrent use.
type Attached[K, V any] struct {
	entries sync.Map // from weak.Pointer[K] to V
}

// Get returns the value for k. If there is none, Get stores the result of create.
func (a *Attached[K, V]) Get(k *K, create func() V) V {
	key := weak.Make(k)
	v, found := a.entries.Load(key)
	if !found {
		if v, found = a.entries.LoadOrStore(key, create()); !found {
			runtime.AddCleanup(k, func(key weak.Pointer[K]) { a.entries.Delete(key) }, key)
		}
	}
	return v.(V)
}
