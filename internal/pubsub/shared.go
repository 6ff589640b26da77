package pubsub

import (
	"runtime"
	"sync"
	"weak"

	"github.com/redis/go-redis/v9"
)

// hubs maps clients to their Hubs. Both are weak pointers, so that it keeps
// neither alive.
var hubs sync.Map

// For returns the Hub of rdb. All Lockers of a client share it, or a program that
// makes a Locker per call would open a connection per wait. A wrapper that
// transport.Unwrap leaves in place gets a Hub of its own.
func For(rdb redis.UniversalClient) *Hub {
	switch c := rdb.(type) {
	case *redis.Client:
		return shared(weak.Make(c), rdb)
	case *redis.ClusterClient:
		return shared(weak.Make(c), rdb)
	}
	return New(rdb)
}

func shared[T any](key weak.Pointer[T], rdb redis.UniversalClient) *Hub {
	for {
		if old, ok := hubs.Load(key); ok {
			if h := old.(weak.Pointer[Hub]).Value(); h != nil {
				return h
			}
			hubs.CompareAndDelete(key, old)
		}
		h := New(rdb)
		entry := weak.Make(h)
		if _, taken := hubs.LoadOrStore(key, entry); !taken {
			runtime.AddCleanup(h, func(key weak.Pointer[T]) { hubs.CompareAndDelete(key, entry) }, key)
			return h
		}
	}
}
