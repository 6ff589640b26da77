package loopback_test

import (
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"

	"github.com/lock/lock/internal/loopback"
)

// only judges a client, which has not connected yet, and closes it.
func only(rdb redis.UniversalClient) bool {
	defer rdb.Close()
	return loopback.Only(rdb)
}

func TestOnlyJudgesAddress(t *testing.T) {
	for addr, want := range map[string]bool{
		"": true, ":6379": true, "localhost:6379": true, "LOCALHOST:1": true, "127.0.0.1:6379": true,
		"127.8.9.10:1": true, "[::1]:6379": true, "[::ffff:127.0.0.1]:1": true, "0.0.0.0:1": true, "[::]:1": true,
		"/run/redis.sock": true,

		"redis:6379": false, "localhost.invalid:6379": false, "127.0.0.1.invalid:1": false, "192.0.2.1:6379": false,
		"[2001:db8::1]:6379": false, "localhost": false,
	} {
		assert.Equal(t, want, only(redis.NewClient(&redis.Options{Addr: addr})), addr)
	}
}

func TestOnlyNeedsEveryAddress(t *testing.T) {
	for want, addrs := range map[bool][]string{
		true:  {"127.0.0.1:1", "localhost:2"},
		false: {"127.0.0.1:1", "redis.invalid:2"},
	} {
		assert.Equal(t, want, only(redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs})))
		rdb := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "m", SentinelAddrs: addrs})
		loopback.SetSentinels(rdb, addrs)
		assert.Equal(t, want, only(rdb))
	}
}

func TestOnlyRejectsHiddenAddresses(t *testing.T) {
	sentinel := &redis.FailoverOptions{MasterName: "m", SentinelAddrs: []string{"127.0.0.1:1"}}
	assert.False(t, only(redis.NewFailoverClient(sentinel)))
	assert.False(t, only(redis.NewFailoverClusterClient(sentinel)))
	assert.False(t, only(struct{ redis.UniversalClient }{redis.NewClient(new(redis.Options))}))
}
