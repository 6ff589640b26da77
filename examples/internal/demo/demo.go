// Package demo provides a Redis client for the examples.
package demo

import (
	"cmp"
	"os"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
)

// Redis returns a client for REDIS_URL or, if that is unset, for an in-memory server. A
// real service calls redis.NewClient instead.
func Redis() *redis.Client {
	url := os.Getenv("REDIS_URL")
	if url == "" {
		server, err := miniredis.Run() // runs until the program exits
		if err != nil {
			panic(err)
		}
		url = "redis://" + server.Addr()
	}
	options, err := redis.ParseURL(url)
	if err != nil {
		panic(err)
	}
	// Short timeouts let a holder abandon an unresponsive server. See docs/clients.md for
	// Cluster and Sentinel settings.
	options.DialTimeout = cmp.Or(options.DialTimeout, time.Second)
	options.ReadTimeout = cmp.Or(options.ReadTimeout, time.Second)
	options.DialerRetries = 1
	return redis.NewClient(options)
}
