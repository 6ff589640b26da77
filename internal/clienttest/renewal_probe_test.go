package clienttest_test

// This file tests when the second attempt of a renewal probes the pool.

import (
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/internal/transport"
)

var probeCommand = redistest.Cmd("PTTL")

// holdOnLink returns a lock whose client has idle connections with the given round trip.
func holdOnLink(
	t *testing.T, w *testenv.World, ttl, roundTrip time.Duration, idle int, opts ...lock.Option,
) *lock.Lock {
	t.Helper()
	l := w.Locker(t, opts...).With(lock.WithTTL(ttl))
	testenv.Release(t, testenv.Acquire(t, l, "n"))
	warm(t, w, idle)
	w.Proxy.Latency(roundTrip)
	lk := testenv.Acquire(t, l, "n")
	t.Cleanup(func() { testenv.Release(t, lk) })
	return lk
}

// With a TTL under 9 s, only the fourth attempt probes.
func TestRenewGetsPastDeadConnectionsAtSecondAttempt(t *testing.T) {
	const threshold = 9 * time.Second
	for _, ttl := range []time.Duration{time.Second, threshold - time.Millisecond, threshold, 30 * time.Second} {
		t.Run(ttl.String(), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				lk := holdOnLink(t, w, ttl, 0, 10)
				first := lk.Deadline()
				w.Proxy.HalfOpen()
				time.Sleep(ttl/3 + ttl/9 + time.Millisecond)
				require.Equal(t, ttl >= threshold, lk.Deadline().After(first))
				time.Sleep(2 * ttl)
				require.True(t, lk.Valid())
			})
		})
	}
}

// After a probe, a cluster client would send each renewal on a connection of its own.
func TestClusterRenewalDoesNotProbeAtSecondAttempt(t *testing.T) {
	cluster := transport.New(oneNode(t, redistest.ProxyMini(t, redistest.Mini(t)), true))
	require.Equal(t, transport.Pooled, cluster.RenewalRoute(time.Minute, 1))
	require.Equal(t, transport.Probed, cluster.RenewalRoute(time.Minute, 3))
}

// The third attempt does not wait for a probe that hangs, as one may behind a proxy.
func TestRenewOutlastsHungProbe(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := holdOnLink(t, w, testenv.TTL, 0, 10)
		first := lk.Deadline()
		w.Proxy.On(testenv.Renewals, redistest.SwallowReply()).Times(1)
		probes := w.Proxy.On(probeCommand, redistest.SwallowReply())
		time.Sleep(testenv.TTL/3 + 2*testenv.TTL/9 + time.Millisecond)
		require.Positive(t, probes.Hits())
		require.True(t, lk.Deadline().After(first))
	})
}

// The client's only connection loses a reply. The second attempt starts at four ninths of the
// TTL, and takes three round trips on a new connection. The slowest links leave it just enough
// time, with and without a time to stop, so a probe before it would cost the lock.
func TestShortLeaseSurvivesLostReply(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, 3 * time.Second} {
		for percent, opts := range map[time.Duration][]lock.Option{
			0: nil, 4: nil, 14: nil, 18: {lock.WithTimeToStop(0)},
		} {
			t.Run(fmt.Sprint(ttl, ",", ttl*percent/100), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					lk := holdOnLink(t, w, ttl, ttl*percent/100, 0, opts...)
					lost := w.Proxy.On(testenv.Renewals, redistest.SwallowReply()).Times(1)
					time.Sleep(2 * ttl)
					require.Equal(t, 1, lost.Hits())
					require.True(t, lk.Valid())
				})
			})
		}
	}
}

// The second attempt's probe waits for the main pool, and must not delay the third.
func TestRenewWithFullPoolAndEarlyProbe(t *testing.T) {
	t.Parallel()
	rdb := redistest.Start(t, redistest.Redis7).Client(t, func(o *redis.Options) { o.PoolSize = 2 })
	lk := testenv.Acquire(t, lock.New(rdb), "n")
	first := lk.Deadline()
	exhaust(t, rdb)
	require.Eventually(t, func() bool { return lk.Deadline().After(first) }, testenv.TTL, 10*time.Millisecond)
	require.NoError(t, rdb.Close())
	require.ErrorIs(t, lk.Release(t.Context()), redis.ErrClosed)
}

// Every renewal is resent before its reply arrives. Probes would take all of the
// application's idle connections each time, and close two of them.
func TestRenewSendsNoProbesOnSlowLink(t *testing.T) {
	t.Parallel()
	const ttl, roundTrip = 4500 * time.Millisecond, 600 * time.Millisecond
	proxy := redistest.ProxyTo(t, redistest.Start(t, redistest.Redis7).Addr())
	rdb := redis.NewClient(&redis.Options{Addr: proxy.Listen(t)})
	defer rdb.Close()
	warm(t, &testenv.World{Proxy: proxy, Client: rdb}, 5)
	proxy.Latency(roundTrip)
	lk := testenv.Acquire(t, lock.New(rdb, lock.WithTTL(ttl)), "n")
	before := proxy.Count(probeCommand)
	proxy.On(testenv.Renewals, redistest.Watch()).Wait(t, 4)
	require.Equal(t, before, proxy.Count(probeCommand))
	testenv.Release(t, lk)
}
