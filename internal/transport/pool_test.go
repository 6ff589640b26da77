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
		stats := redis.PoolStats{TotalConns: size, PendingRequests: size + rivals} // all of ours wait too
		p := &newPrimary(&fixedStats{rdb, stats}).pools[mainPool]
		for range size {
			require.True(t, p.tryEnter())
		}
		require.False(t, p.tryEnter(), "further commands must count as queued")
		require.Equal(t, want, p.extraLocked(), "%d commands of the application", rivals)
	}
}

// A deadline is for a connection that may be dead. It must not end a wait for the pool.
func TestWorkerGetsDeadlineOnlyWithSpareConnection(t *testing.T) {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", PoolSize: 20}) // never dials
	defer rdb.Close()
	for waiting, want := range map[uint32]bool{1: true, 2: false} {
		p := newPrimary(&fixedStats{rdb, redis.PoolStats{TotalConns: 20, IdleConns: 2, PendingRequests: waiting}})
		b := New(rdb).newBudget(t.Context(), &p.pools[mainPool], 0)
		ctx, cancel, _ := b.forWorker()
		_, hasDeadline := ctx.Deadline()
		cancel()
		require.Equal(t, want, hasDeadline, "%d commands wait", waiting)
	}
}
