package transport

import (
	"testing"
	"testing/synctest"
	"time"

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
	for _, tt := range []struct{ rivals, perSecond, want uint32 }{
		{0, 1000, 0}, {63, 1000, 0}, {64, 1000, 1}, {180, 1000, 30}, // a fifth of the pool
		{1259, 5000, 299}, {1260, 5000, 300}, {1264, 5000, 300}, // maxAdmitted
		{129, 200, 1}, {130, 200, 0}, {180, 0, 0}, // the wait would be too long
	} {
		synctest.Test(t, func(t *testing.T) {
			client := &fixedStats{rdb, redis.PoolStats{TotalConns: size, PendingRequests: size + tt.rivals}}
			p := &newPrimary(client).pools[mainPool]
			for range size {
				require.True(t, p.tryEnter())
			}
			require.False(t, p.tryEnter(), "further commands must count as queued")
			require.Zero(t, p.extraLocked())
			client.stats.Hits = tt.perSecond / 10
			time.Sleep(rateInterval - time.Nanosecond)
			require.Zero(t, p.extraLocked(), "the pool's rate is not known yet")
			time.Sleep(time.Nanosecond)
			require.EqualValues(t, tt.want, p.extraLocked(), "%+v", tt)
		})
	}
}

func TestRateIgnoresOldCount(t *testing.T) {
	for age, want := range map[time.Duration]float64{time.Second: 100, time.Second + time.Nanosecond: 0} {
		synctest.Test(t, func(t *testing.T) {
			r := rate{at: time.Now().Add(-age)}
			r.update(100)
			require.Equal(t, want, r.perSecond)
		})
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
