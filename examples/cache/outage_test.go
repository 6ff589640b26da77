package main

import (
	"context"
	"errors"
	"log"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// detectionTime is the longest wait before a fallback. The last part covers the first poll and an attempt to lock.
const detectionTime = 2*redisTimeout + 1100*time.Millisecond

// An outage keeps the cache from using Redis.
type outage struct {
	begin func(*redistest.Proxy) (end func())
	cause string // a pattern for the log
}

var outages = map[string]outage{
	"full": {func(p *redistest.Proxy) func() {
		return p.On(redistest.Cmd("EVAL", "EVALSHA", "SET"), redistest.ReplyError(testenv.OutOfMemory)).Off
	}, "OOM"},
	"refusing": {func(p *redistest.Proxy) func() { p.RefuseAll(); return p.Heal }, "refused"},
	"silent":   {func(p *redistest.Proxy) func() { p.Silence(); return p.Heal }, "timeout|deadline"},
}

// inEachOutage runs test in virtual time, with the recommended client. The outage has not begun yet.
func inEachOutage(t *testing.T, test func(t *testing.T, w *testenv.World, o outage)) {
	for name, o := range outages {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, testenv.NewWorld(t, true), o) })
		})
	}
}

func TestServesCallersThroughOutageAndCachesAgain(t *testing.T) {
	inEachOutage(t, func(t *testing.T, w *testenv.World, o outage) {
		var logged testenv.LogBuffer
		defer log.SetOutput(log.Writer())
		log.SetOutput(&logged)
		f := fleetOn(t, proxyClients(t, w), 4, 500*time.Millisecond)
		end := o.begin(w.Proxy)
		require.NoError(t, errors.Join(f.serve(t, 280, detectionTime+f.queryTime)...))
		require.Regexp(t, o.cause, logged.String())

		end()
		time.Sleep(3 * time.Second) // go-redis dials again, and any lock from the outage expires
		f.queries.Store(0)
		require.NoError(t, errors.Join(f.serve(t, 200, time.Second)...))
		require.EqualValues(t, 1, f.queries.Load())
	})
}

func TestServesCallersWithDefaultClientThroughOutage(t *testing.T) {
	for _, o := range outages {
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, false)
			f := fleetOn(t, proxyClients(t, w), 4, 500*time.Millisecond)
			defer o.begin(w.Proxy)()
			require.NoError(t, errors.Join(f.serve(t, 40, 2*w.Client.Options().ReadTimeout+2*time.Second)...))
		})
	}
}

// The holder keeps its query's result, and each waiting process runs a query of its own.
func TestServesCallersIfOutageBeginsDuringQuery(t *testing.T) {
	inEachOutage(t, func(t *testing.T, w *testenv.World, o outage) {
		f := fleetOn(t, proxyClients(t, w), 4, 3*time.Second)
		time.AfterFunc(200*time.Millisecond, func() { o.begin(w.Proxy) })
		require.NoError(t, errors.Join(f.serve(t, 12, detectionTime+f.queryTime)...))
		require.EqualValues(t, 4, f.queries.Load())
	})
}

func TestOnlyLongStallReachesDatabase(t *testing.T) {
	const limit = 2*redisTimeout + 100*time.Millisecond
	for delay, queries := range map[time.Duration]int{limit - time.Millisecond: 0, limit + time.Second: 4} {
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, true)
			f := fleetOn(t, proxyClients(t, w), 4, time.Second)
			require.NoError(t, w.Mini.Set(priceKey, "42 EUR"))
			stall := w.Proxy.On(redistest.Any(), redistest.HoldRequest())
			time.AfterFunc(delay, func() { stall.Off(); stall.Release() })
			require.NoError(t, errors.Join(f.serve(t, 4, time.Minute)...))
			require.EqualValues(t, queries, f.queries.Load())
			time.Sleep(time.Minute)
		})
	}
}

func TestServesCallersIfLockIsForbidden(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.On(redistest.Arg("lock:"+lockName), redistest.ReplyError("NOPERM No permissions to access a key"))
		require.NoError(t, newFleet(t, w, 1, time.Second).serve(t, 1, 2*time.Second)[0])
	})
}

func TestRunsOneQueryAfterRestart(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		f := newFleet(t, w, 4, 500*time.Millisecond)
		time.Sleep(time.Minute)
		redistest.UptimeOf(w.Mini).Restart(redistest.LoadedNothing)
		require.NoError(t, errors.Join(f.serve(t, 100, 4*time.Second)...))
		require.EqualValues(t, 1, f.queries.Load())
	})
}

func TestRecoversFromBrokenQuery(t *testing.T) {
	for want, fault := range map[string]func(context.Context){
		"panic: bug":          func(context.Context) { panic("bug") },
		"deadline exceeded":   func(ctx context.Context) { <-ctx.Done() },
		"ignores its timeout": func(context.Context) { time.Sleep(time.Hour) },
	} {
		test := func(t *testing.T, w *testenv.World) {
			faults := make(chan func(context.Context), 2)
			faults <- fault
			faults <- func(context.Context) {}
			cache := newPriceCache(w.Client, func(ctx context.Context) (string, error) {
				(<-faults)(ctx)
				return "42 EUR", ctx.Err()
			})
			_, err := cache.get(t.Context())
			require.ErrorContains(t, err, want)
			require.LessOrEqual(t, w.Elapsed(), 2*priceTimeout+detectionTime)
			require.Equal(t, "42 EUR", testenv.Must(cache.get(testenv.CancelAfter(t, detectionTime, nil))))
			time.Sleep(time.Hour) // until the first query has returned
		}
		testenv.InVirtualTime(t, test)
		inEachOutage(t, func(t *testing.T, w *testenv.World, o outage) {
			o.begin(w.Proxy)
			test(t, w)
		})
	}
}

func TestKeepsLateResultOfQueryThatIgnoresItsTimeout(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		cache := newPriceCache(w.Client, func(context.Context) (string, error) {
			time.Sleep(2*priceTimeout - time.Millisecond)
			return "42 EUR", nil
		})
		defer testenv.Settle(t, cache.locker)
		require.Equal(t, "42 EUR", testenv.Must(cache.get(t.Context())))
		require.True(t, w.Mini.Exists(priceKey))
	})
}
