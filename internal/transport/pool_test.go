package transport

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/sched"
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
		{0, 1000, 0}, {1, 1000, 2}, {149, 1000, 298}, {150, 1000, 300}, {151, 1000, 300},
		{54, 100, 1}, {55, 100, 0}, {1, 0, 0}, // the wait would be too long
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
			time.Sleep(quick - time.Nanosecond)
			require.Zero(t, p.extraLocked(), "the pool's rate is not known yet")
			time.Sleep(time.Nanosecond)
			require.EqualValues(t, tt.want, p.extraLocked(), "%+v", tt)
		})
	}
}

func TestBacklogAdmitsFewForLaterRivals(t *testing.T) {
	const size = 20
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", PoolSize: size}) // never dials
	defer rdb.Close()
	synctest.Test(t, func(t *testing.T) {
		client := &fixedStats{Client: rdb}
		p := &newPrimary(client).pools[mainPool]
		p.rate = rate{at: time.Now(), perSecond: 1000}
		for _, step := range []struct{ queued, free, rivals, want int }{
			{1, 0, 0, 0}, {2, 0, 50, 0}, {1, 0, 10, 20}, {2, 0, 50, 20}, {2, 0, 5, 10},
			{1, -1, 0, 0}, {2, -1, 50, 20}, {1, -1, 30, 60}, // with an extra command, only a rise is recorded
			{1, 0, 0, 0}, {2, 0, 63, 0}, {2, 0, 64, 1}, {2, 0, 180, 30}, // a fifth of the pool
		} {
			p.free, p.queue.waiting = step.free, sched.Queue[*request]{}
			for range step.queued {
				p.queue.waiting.Push(&newRequest(budget{}, &Message{}).item)
			}
			client.stats.PendingRequests = uint32(size - step.free + step.rivals)
			require.Equal(t, step.want, p.extraLocked(), "%+v", step)
		}
	})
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
