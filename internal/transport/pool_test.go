package transport

import (
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// fixedStats is a client whose pool seems to be in a given state.
type fixedStats struct {
	*redis.Client
	stats redis.PoolStats
}

func (c *fixedStats) PoolStats() *redis.PoolStats { return &c.stats }

func TestPoolAdmitsMoreBesideApplication(t *testing.T) {
	const size = 20
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", PoolSize: size}) // never dials
	defer rdb.Close()
	for rivals, want := range map[uint32]int{0: 0, 1: 4, 74: 296, 75: 300, 76: 300} {
		p := &newPrimary(&fixedStats{rdb, redis.PoolStats{TotalConns: size, PendingRequests: rivals}}).pools[mainPool]
		for range size {
			require.True(t, p.tryEnter())
		}
		require.False(t, p.tryEnter(), "further commands must count as queued")
		require.Equal(t, want, p.extraLocked(), "%d commands of the application", rivals)
	}
}
