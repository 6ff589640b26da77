// Package demo has a Redis for the examples.
package demo

import (
	"cmp"
	"os"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
)

// Redis returns a client of the Redis at REDIS_URL or, without that, of one in memory. A service makes its own with redis.NewClient.
func Redis() *redis.Client {
	url := os.Getenv("REDIS_URL")
	if url == "" {
		server, err := miniredis.Run() // it ends with the program
		if err != nil {
			panic(err)
		}
		url = "redis://" + server.Addr()
	}
	options, err := redis.ParseURL(url)
	if err != nil {
		panic(err)
	}
	// Short timeouts let a holder leave a silent machine. docs/clients.md has the settings for Cluster and Sentinel.
	options.DialTimeout = cmp.Or(options.DialTimeout, time.Second)
	options.ReadTimeout = cmp.Or(options.ReadTimeout, time.Second)
	options.DialerRetries = 1
	return redis.NewClient(options)
}
