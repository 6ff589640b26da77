package load_test

import (
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

const concurrency = 16 // goroutines that acquire and release the locks

// holding configures a run of hold.
type holding struct {
	locks    int
	ttl      time.Duration
	duration time.Duration
	freeze   time.Duration // a server pause, halfway through
	latency  time.Duration // added to each round trip
}

func TestHoldManyLocks(t *testing.T) {
	hold(t, holding{
		locks:    size(5_000, 100_000),
		ttl:      size(3*time.Second, 30*time.Second),
		duration: size(7*time.Second, 3*time.Minute),
	})
}

func TestHoldManyLocksThroughServerPause(t *testing.T) {
	hold(t, holding{
		locks:    size(5_000, 100_000),
		ttl:      size(3*time.Second, 30*time.Second),
		duration: size(7*time.Second, 3*time.Minute),
		freeze:   size(500*time.Millisecond, 2*time.Second),
	})
}

// A slow network allows few round trips, so renewals must be batched. Locks acquired
// together are first renewed together, and spread out only over time.
func TestHoldManyLocksOnSlowNetwork(t *testing.T) {
	hold(t, holding{
		locks:    size(3_000, 10_000),
		ttl:      size(3*time.Second, 10*time.Second),
		duration: size(9*time.Second, 45*time.Second),
		latency:  150 * time.Millisecond,
	})
}

// hold holds many locks for a while, checks that none is lost, and logs the cost.
func hold(t *testing.T, h holding) {
	server := redistest.Start(t, redistest.Redis7)
	admin, rdb := server.Client(t), server.Client(t, contextTimeout)
	slow := func(time.Duration) {}
	if h.latency > 0 {
		p := redistest.ProxyTo(t, server.Addr())
		rdb, slow = p.Client(t, contextTimeout), p.Latency
	}
	l := lock.New(rdb, lock.WithTTL(h.ttl), lock.WithLogger(slog.New(slog.DiscardHandler)))
	warm, err := l.Acquire(t.Context(), "warm")
	require.NoError(t, err)
	require.NoError(t, warm.Release(t.Context()))

	before := heap()
	held := make([]*lock.Lock, h.locks)
	require.Zero(t, each(held, func(i int, _ *lock.Lock) (err error) {
		held[i], err = l.Acquire(t.Context(), fmt.Sprintf("holding:%d", i))
		return err
	}))
	bytes := (heap() - before) / h.locks
	slow(h.latency)

	cpu, remote, renewals, began := clientCPU(), serverCPU(t, admin), scriptCalls(t, admin), time.Now()
	calm := watch(h.duration / 2)
	if h.freeze > 0 {
		server.Pause()
		time.Sleep(h.freeze) // the length of the fault
		server.Resume()
	}
	late := watch(h.duration / 2)
	took := time.Since(began)
	cpu, remote, renewals = clientCPU()-cpu, serverCPU(t, admin)-remote, scriptCalls(t, admin)-renewals

	lost := 0
	for _, lk := range held {
		if !lk.Valid() {
			lost++
		}
	}
	slow(0)
	unreleased := each(held, func(_ int, lk *lock.Lock) error { return lk.Release(t.Context()) })
	t.Logf("%s: %d locks, TTL %v, for %v, server paused for %v, added latency %v",
		about(t, admin), h.locks, h.ttl, took.Round(time.Second), h.freeze, h.latency)
	t.Logf("%d lost, %d bytes per lock, %d to %d goroutines in the first half and %d to %d in the second",
		lost, bytes, calm.least, calm.most, late.least, late.most)
	t.Logf("%.0f renewals/s, client CPU %.1f %%, server CPU %.1f %% of a core",
		renewals/took.Seconds(), 100*cpu.Seconds()/took.Seconds(), 100*remote.Seconds()/took.Seconds())
	require.Zero(t, lost)
	require.Zero(t, unreleased)
	require.Positive(t, renewals)
	// Renewals in flight use goroutines, which must not pile up; held locks use none.
	// Each proxied connection adds five.
	require.Less(t, min(calm.least, late.least), 250)
	require.Less(t, max(calm.most, late.most), h.locks)
	require.NoError(t, l.Wait(within(t, time.Minute)))
	require.Empty(t, lockKeys(t, admin))
}

// each calls f for each lock, with bounded concurrency, and returns the number of
// failures.
func each(locks []*lock.Lock, f func(int, *lock.Lock) error) int64 {
	var failed, next atomic.Int64
	var wg sync.WaitGroup
	for range concurrency {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(locks)); i = next.Add(1) - 1 {
				if f(int(i), locks[i]) != nil {
					failed.Add(1)
				}
			}
		})
	}
	wg.Wait()
	return failed.Load()
}

// goroutines summarizes sampled goroutine counts.
type goroutines struct{ least, most, last int }

// watch counts goroutines for a while.
func watch(d time.Duration) goroutines {
	g := goroutines{least: runtime.NumGoroutine()}
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(d); time.Now().Before(end); <-tick.C {
		g.last = runtime.NumGoroutine()
		g.least, g.most = min(g.least, g.last), max(g.most, g.last)
	}
	return g
}

// scriptCalls returns how many scripts the server has run. While locks are merely held,
// all of them are renewals.
func scriptCalls(t *testing.T, rdb *redis.Client) float64 {
	t.Helper()
	return mustInfo(t, rdb, "commandstats", "cmdstat_evalsha:calls=")
}
