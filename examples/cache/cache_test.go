package main

import (
	"context"
	"errors"
	"io"
	"log"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard)
	testenv.Main(m)
}

// A fleet is several processes whose caches share a slow database.
type fleet struct {
	caches        []*priceCache
	queryTime     time.Duration
	failure       error // of every query
	queries, busy atomic.Int32
	overlapped    atomic.Bool // two processes have run a query at once
}

// newFleet returns a fleet in virtual time, in which no two queries may overlap.
func newFleet(t *testing.T, w *testenv.World, processes int, queryTime time.Duration) *fleet {
	f := fleetOn(t, proxyClients(t, w), processes, queryTime)
	t.Cleanup(func() { assert.False(t, f.overlapped.Load(), "queries overlapped") })
	return f
}

func proxyClients(t *testing.T, w *testenv.World) func() redis.UniversalClient {
	return func() redis.UniversalClient {
		return w.Proxy.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled, o.PoolSize = w.Inline, 1000 })
	}
}

// fleetOn returns a fleet in which only the queries of different processes may overlap.
func fleetOn(t *testing.T, connect func() redis.UniversalClient, processes int, queryTime time.Duration) *fleet {
	f := &fleet{queryTime: queryTime}
	for range processes {
		var busy atomic.Int32
		cache := newPriceCache(connect(), func(ctx context.Context) (string, error) {
			f.queries.Add(1)
			assert.EqualValues(t, 1, busy.Add(1), "queries at once in one process")
			defer busy.Add(-1)
			if f.busy.Add(1) > 1 {
				f.overlapped.Store(true)
			}
			defer f.busy.Add(-1)
			if !sched.Sleep(ctx, f.queryTime) {
				return "", ctx.Err()
			}
			return "42 EUR", f.failure
		})
		t.Cleanup(func() { testenv.Settle(t, cache.locker) })
		f.caches = append(f.caches, cache)
	}
	return f
}

// serve sends 100 requests a second to the processes in turn, and returns their errors in that order.
// Each client leaves after its patience.
func (f *fleet) serve(t *testing.T, requests int, patience time.Duration) []error {
	errs := make([]error, requests)
	var clients sync.WaitGroup
	for i := range errs {
		clients.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			began := time.Now()
			var price string
			if price, errs[i] = f.caches[i%len(f.caches)].get(ctx); errs[i] == nil {
				assert.Equal(t, "42 EUR", price)
			}
			assert.LessOrEqual(t, time.Since(began), patience)
		})
		time.Sleep(10 * time.Millisecond)
	}
	clients.Wait()
	return errs
}

func TestOutlastsImpatientClients(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		f := newFleet(t, w, 4, 1500*time.Millisecond)
		errs := f.serve(t, 800, time.Second)
		for _, err := range errs[:50] {
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		require.NoError(t, errors.Join(errs[55:]...), "these clients were still there when the query ended")
		require.EqualValues(t, 1, f.queries.Load())
	})
}

func TestRunsOneQueryForEachDeletion(t *testing.T) {
	for _, queryTime := range []time.Duration{100 * time.Millisecond, 1500 * time.Millisecond} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			f := newFleet(t, w, 4, queryTime)
			var deletions atomic.Int32
			for i := range 10 {
				time.AfterFunc(time.Duration(i+1)*700*time.Millisecond, func() {
					if w.Mini.Del("cache:price") {
						deletions.Add(1)
					}
				})
			}
			require.NoError(t, errors.Join(f.serve(t, 750, 2*queryTime)...))
			require.GreaterOrEqual(t, deletions.Load(), int32(3))
			require.Equal(t, 1+deletions.Load(), f.queries.Load())
		})
	}
}

// Every query is invalidated before it ends, and again before most waiting processes have seen its result.
func TestServesAllProcessesDespiteFrequentInvalidations(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(5 * time.Millisecond)
		f := newFleet(t, w, 20, 500*time.Millisecond)
		for i := range 100 {
			time.AfterFunc(time.Duration(i)*25*time.Millisecond, func() {
				assert.NoError(t, f.caches[0].invalidate(t.Context()))
			})
		}
		require.NoError(t, errors.Join(f.serve(t, 250, 700*time.Millisecond)...))
		require.LessOrEqual(t, f.queries.Load(), int32(3))
	})
}

// If the count of invalidations expired during the query, it would start again and reach the same value.
func TestNoticesInvalidationAnHourAfterPreviousOne(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		f := newFleet(t, w, 1, 3*time.Second)
		require.NoError(t, f.caches[0].invalidate(t.Context()))
		time.Sleep(time.Hour - time.Second)
		time.AfterFunc(2*time.Second, func() { assert.NoError(t, f.caches[0].invalidate(t.Context())) })
		require.NoError(t, f.serve(t, 1, time.Minute)[0])
		time.Sleep(time.Second)
		require.NoError(t, f.serve(t, 1, time.Minute)[0])
		require.EqualValues(t, 2, f.queries.Load())
	})
}

func TestReturnsErrorOfQuerysOwnLock(t *testing.T) {
	for _, failure := range []error{lock.ErrLost, lock.ErrHeld, lock.ErrGracePeriod} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			f := newFleet(t, w, 1, time.Millisecond)
			f.failure = failure
			require.ErrorIs(t, f.serve(t, 1, time.Second)[0], failure)
			require.EqualValues(t, 1, f.queries.Load())
		})
	}
}

func TestSharesErrorOfFailingQuery(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		f := newFleet(t, w, 4, 1500*time.Millisecond)
		f.failure = errors.New("the database is down")
		for _, err := range f.serve(t, 400, time.Minute) {
			require.ErrorIs(t, err, f.failure)
		}
		require.LessOrEqual(t, f.queries.Load(), int32(6), "one for each process, and two that began again")
		f.failure = nil
		require.NoError(t, errors.Join(f.serve(t, 200, 2*time.Second)...))
	})
}

// The lock would need two seconds to pass through all processes.
func TestRunsOneQueryForFiftyProcesses(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(20 * time.Millisecond)
		f := newFleet(t, w, 50, 500*time.Millisecond)
		require.NoError(t, errors.Join(f.serve(t, 100, time.Second)...))
		require.EqualValues(t, 1, f.queries.Load())
	})
}

func TestRunsOneQueryHoweverSlowItIs(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		f := newFleet(t, w, testenv.Scale(50, 3), priceTimeout-time.Millisecond)
		require.NoError(t, errors.Join(f.serve(t, 100, priceTimeout+time.Second)...))
		require.EqualValues(t, 1, f.queries.Load())
	})
}

// Each query times out. A process whose wait ends gets an error, and does not add a query of its own.
func TestSlowDatabaseGetsOneQueryAtATime(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		f := newFleet(t, w, 6, time.Hour)
		for _, err := range f.serve(t, 6, time.Hour) {
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		require.GreaterOrEqual(t, f.queries.Load(), int32(3))
		require.LessOrEqual(t, w.Elapsed(), 4*priceTimeout+time.Second)
	})
}

func TestSlowReadOfEntryRunsNoQuery(t *testing.T) {
	const ms = time.Millisecond
	for delay, locks := range map[time.Duration]bool{redisTimeout - ms: false, redisTimeout + ms: true} {
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, true)
			f := newFleet(t, w, 1, time.Second)
			require.NoError(t, w.Mini.Set(priceKey, "42 EUR"))
			w.Proxy.On(redistest.Arg(priceKey), redistest.DelayReply(delay)).Times(1)
			require.NoError(t, f.serve(t, 1, time.Minute)[0])
			require.Zero(t, f.queries.Load())
			require.Equal(t, locks, w.Proxy.Count(testenv.SetNX) > 0)
		})
	}
}

func TestLeavesNoPermanentKey(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		f := newFleet(t, w, 2, time.Second)
		require.NoError(t, f.caches[0].invalidate(t.Context()))
		require.NoError(t, errors.Join(f.serve(t, 2, time.Minute)...))
		time.Sleep(time.Hour + time.Second)
		require.Empty(t, w.Mini.Keys())
	})
}

func TestLimitOnWaitAddsNoQuery(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		f := newFleet(t, w, 2, 3*time.Second)
		f.caches[1].locker = f.caches[1].locker.With(lock.WithMaxWait(time.Second))
		require.ErrorIs(t, f.serve(t, 2, time.Minute)[1], lock.ErrHeld)
		require.EqualValues(t, 1, f.queries.Load())
	})
}

// The old price is stored late, because of a slow query or a slow network.
func TestDoesNotKeepPriceFromBeforeInvalidation(t *testing.T) {
	for _, delays := range [][2]time.Duration{{3 * time.Second, 0}, {0, 3 * time.Second}} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Proxy.On(redistest.Arg("old"), redistest.DelayRequest(delays[1]))
			var price atomic.Pointer[string]
			price.Store(new("old"))
			cache := newPriceCache(w.Client, func(context.Context) (string, error) {
				defer time.Sleep(delays[0])
				return *price.Load(), nil
			})
			defer testenv.Settle(t, cache.locker)
			_, err := cache.get(testenv.CancelAfter(t, time.Second, nil))
			require.ErrorIs(t, err, context.Canceled)
			price.Store(new("new"))
			require.NoError(t, cache.invalidate(t.Context()))
			time.Sleep(2600 * time.Millisecond) // until just over half a second after it is stored
			require.Equal(t, "new", testenv.Must(cache.get(t.Context())))
		})
	}
}

func TestSurvivesCrashOfRebuilder(t *testing.T) {
	const ms, queryTime = time.Millisecond, priceTimeout - time.Millisecond
	for _, crashAfter := range []time.Duration{ms, 700 * ms, queryTime - ms} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			crashing := newFleet(t, w, 1, queryTime)
			time.AfterFunc(crashAfter, func() { _ = crashing.caches[0].rdb.Close() })
			var request sync.WaitGroup
			request.Go(func() { crashing.serve(t, 1, time.Minute) })
			synctest.Wait()
			others := newFleet(t, w, 3, queryTime)
			require.NoError(t, errors.Join(others.serve(t, 50, crashAfter+2100*ms+queryTime)...))
			require.EqualValues(t, 1, others.queries.Load())
			request.Wait()
		})
	}
}
