package lockcron

import (
	"runtime"
	"sync"
	"weak"
)

// A registry is a map that forgets a value once nothing else refers to it. A plain map would
// grow for ever, because gocron also removes jobs by itself.
type registry[K comparable, V any] struct {
	create func() *V
	mu     sync.Mutex // guards values
	values map[K]weak.Pointer[V]
}

func newRegistry[K comparable, V any](create func() *V) *registry[K, V] {
	return &registry[K, V]{create: create, values: map[K]weak.Pointer[V]{}}
}

// get returns the value of key, which it creates if there is none.
func (r *registry[K, V]) get(key K) *V {
	r.mu.Lock()
	defer r.mu.Unlock()
	v := r.values[key].Value()
	if v == nil {
		v = r.create()
		r.values[key] = weak.Make(v)
		runtime.AddCleanup(v, r.forget, key)
	}
	return v
}

func (r *registry[K, V]) forget(key K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.values[key].Value() == nil {
		delete(r.values, key)
	}
}
