// These tests cover a pool that the library shares with the application, on real sockets.

package integration_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// atRate makes n calls, each with a key of its own, and returns their results.
func atRate(n, perSecond int, call func(key string) error) []error {
	var calls sync.WaitGroup
	errs, start := make([]error, n), time.Now()
	for i := range n {
		time.Sleep(time.Until(start.Add(time.Duration(i) * time.Second / time.Duration(perSecond))))
		calls.Go(func() { errs[i] = call(fmt.Sprint(prefix, i)) })
	}
	calls.Wait()
	return errs
}

// atOnce is atRate without pauses.
func atOnce(n int, call func(key string) error) []error { return atRate(n, int(time.Second), call) }

// requireNone fails the test if any of the results is an error.
func requireNone(t *testing.T, what string, results []error) {
	t.Helper()
	failed := slices.DeleteFunc(slices.Clone(results), func(err error) bool { return err == nil })
	if len(failed) > 0 {
		t.Fatalf("%d of %d %s failed, the first with: %v", len(failed), len(results), what, failed[0])
	}
}

// keepBusy has n goroutines of the application loop on a command, and returns once each has had
// a reply. stop ends them, and returns the error at which each gave up, if any.
func keepBusy(t *testing.T, rdb redis.UniversalClient, n int) (stop func() []error) {
	ctx, cancel := context.WithCancel(t.Context())
	var started, running sync.WaitGroup
	errs := make([]error, n)
	started.Add(n)
	for i := range n {
		running.Go(func() {
			errs[i] = rdb.Exists(context.Background(), prefix).Err()
			for started.Done(); errs[i] == nil && ctx.Err() == nil; {
				errs[i] = rdb.Exists(context.Background(), prefix).Err()
			}
		})
	}
	started.Wait()
	stop = func() []error {
		cancel()
		running.Wait()
		return errs
	}
	t.Cleanup(func() { stop() })
	return stop
}

// The application's own commands keep every connection busy, but the server is healthy.
func TestFencedRequestsShareBusyPool(t *testing.T) {
	onBothClients(t, func(t *testing.T, inline bool) {
		const requests, perSecond = 900, 150
		server := redistest.Start(t, redistest.Redis7)
		proxy := redistest.ProxyTo(t, server.Addr())
		proxy.Latency(20 * time.Millisecond)
		rdb := server.Client(t, func(o *redis.Options) {
			o.Addr, o.PoolSize, o.ContextTimeoutEnabled = proxy.Listen(t), 20, inline
		})
		locker := lock.New(rdb, lock.WithFencing())
		request := func(name string) error {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			return locker.Do(ctx, name, func(ctx context.Context) error {
				lk, _ := lock.FromContext(ctx)
				return lk.Fence().Set(ctx, rdb, name, "value")
			})
		}
		require.NoError(t, request("first"))

		keepBusy(t, rdb, 200)
		requireNone(t, "requests", atRate(requests, perSecond, request))
	})
}

// onSmallPools runs f on each deployment, with a client whose pool serves about 450 commands a second.
func onSmallPools(t *testing.T, poolTimeout time.Duration, f func(t *testing.T, rdb redis.UniversalClient)) {
	for name, start := range map[string]func(*testing.T) site{
		"server": serverSite, "sentinel": sentinelSite, "cluster": clusterSite,
	} {
		t.Run(name, func(t *testing.T) {
			c := start(t).connect(t, func(o *redis.UniversalOptions) { o.PoolSize, o.PoolTimeout = 10, poolTimeout })
			c.fillPool(t, 10)
			require.NoError(t, lock.Fence(1).Set(t.Context(), c.rdb, prefix, "value"))
			c.setRoundTrip(20 * time.Millisecond)
			f(t, c.rdb)
		})
	}
}

// The application needs half of the pool. The job's workers each read once, so for a moment
// many commands wait in go-redis.
func TestJobLeavesApplicationItsShareOfPool(t *testing.T) {
	onSmallPools(t, 0, func(t *testing.T, rdb redis.UniversalClient) {
		job := make(chan []error, 1)
		time.AfterFunc(time.Second, func() {
			job <- atOnce(150, func(key string) error {
				err := rdb.Exists(t.Context(), key).Err()
				for i := 0; i < 10 && err == nil; i++ {
					err = lock.Fence(1).Set(t.Context(), rdb, key, "value")
				}
				return err
			})
		})
		commands := atRate(1680, 240, func(key string) error {
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			return rdb.Exists(ctx, key).Err()
		})
		requireNone(t, "workers", <-job)
		requireNone(t, "commands of the application", commands)
	})
}

// The application's commands already wait for about half of their PoolTimeout.
func TestBurstStaysWithinPoolTimeout(t *testing.T) {
	onSmallPools(t, 500*time.Millisecond, func(t *testing.T, rdb redis.UniversalClient) {
		stop := keepBusy(t, rdb, 110)
		writes := atOnce(400, func(key string) error { return lock.Fence(1).Set(t.Context(), rdb, key, "value") })
		requireNone(t, "goroutines of the application", stop())
		requireNone(t, "writes", writes)
	})
}
