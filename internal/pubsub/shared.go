package pubsub

import (
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/weakmap"
)

var (
	hubs        weakmap.Map[redis.Client, Hub]
	clusterHubs weakmap.Map[redis.ClusterClient, Hub]
)

// For returns the Hub of rdb. All Lockers of a client share it, or a program that
// makes a Locker per call would open a connection per wait. A wrapper that
// transport.Unwrap leaves in place gets a Hub of its own.
func For(rdb redis.UniversalClient) *Hub {
	create := func() *Hub { return New(rdb) }
	switch c := rdb.(type) {
	case *redis.Client:
		return hubs.Get(c, create)
	case *redis.ClusterClient:
		return clusterHubs.Get(c, create)
	}
	return create()
}
