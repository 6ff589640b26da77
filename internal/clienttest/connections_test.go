package clienttest_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// warm opens n idle connections in each of the client's pools.
func warm(t *testing.T, w *testenv.World, n int) {
	t.Helper()
	w.Proxy.Latency(time.Second / 10)
	defer w.Proxy.Latency(0)
	var all sync.WaitGroup
	for range n {
		all.Go(func() { require.NoError(t, w.Client.Ping(t.Context()).Err()) })
		all.Go(func() {
			_, err := w.Client.Pipelined(t.Context(), func(p redis.Pipeliner) error {
				return p.Ping(t.Context()).Err()
			})
			require.NoError(t, err)
		})
	}
	all.Wait()
}

// A NAT silently drops all idle connections. New connections work.
func TestLeaseSurvivesHalfOpenConnections(t *testing.T) {
	for _, idle := range []int{10, 5, 3} {
		for _, lasts := range []time.Duration{3 * time.Second, 10 * time.Second} {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := w.Locker(t, lock.WithTTL(lasts))
				require.NoError(t, l.Do(t.Context(), "n", func(context.Context) error { return nil }))
				warm(t, w, idle)
				w.Proxy.HalfOpen()
				start := time.Now()
				lk := testenv.Acquire(t, l, "n")
				require.LessOrEqual(t, time.Since(start), 1200*time.Millisecond, "one dead connection costs a second")
				for range 3 {
					time.Sleep(lasts)
					require.True(t, lk.Valid(), "%d connections, TTL %v", idle, lasts)
				}
				warm(t, w, idle)
				w.Proxy.HalfOpen() // and again, in mid-lease
				for range 3 {
					time.Sleep(lasts)
					require.True(t, lk.Valid(), "%d connections, TTL %v", idle, lasts)
				}
				warm(t, w, idle)
				w.Proxy.HalfOpen()
				start = time.Now()
				testenv.Release(t, lk)
				require.LessOrEqual(t, time.Since(start), 1200*time.Millisecond)
				testenv.Settle(t, l)
				require.Empty(t, w.Mini.Keys())
			})
		}
	}
}

// A process with many locks must not flood a stalled server with connections.
func TestRenewLimitsConnectionsToStalledServer(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		var held []*lock.Lock
		for i := range 100 {
			ttl := testenv.TTL + time.Duration(i)*time.Second
			held = append(held, testenv.Acquire(t, l.With(lock.WithTTL(ttl)), fmt.Sprint("n", i)))
		}
		before := w.Proxy.Connections()
		w.Proxy.Silence()
		time.Sleep(testenv.TTL*9/10 - testenv.TimeToStop(testenv.TTL))
		require.LessOrEqual(t, w.Proxy.Connections()-before, 4+10, "in both pools")
		w.Proxy.Heal()
		time.Sleep(testenv.TTL)
		for _, lk := range held {
			require.True(t, lk.Valid())
			testenv.Release(t, lk)
		}
	})
}

// Connecting takes several round trips, which here exceed the command timeout.
// Only every other attempt may therefore probe the pool.
func TestRetryReusesConnectionsOnSlowNetwork(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		require.NoError(t, l.Do(t.Context(), "n", func(context.Context) error { return nil }))
		warm(t, w, 10)
		w.Proxy.Latency(400 * time.Millisecond)
		w.Proxy.On(testenv.SetNX, redistest.SwallowReply()).Times(1)
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		lk, err := l.Acquire(ctx, "n")
		require.NoError(t, err)
		w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.SwallowReply()).Times(1)
		_ = lk.Release(t.Context())
		time.Sleep(4 * time.Second)
		require.Empty(t, w.Mini.Keys())
		w.Proxy.Latency(0)
		testenv.Settle(t, l)
	})
}

// oneNode returns a cluster client for a single server that owns all slots.
func oneNode(t *testing.T, p *redistest.Proxy, inline bool) *redis.ClusterClient {
	const addr = "127.0.0.1:6379" // never used, as the proxy dials
	c := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: []string{addr}, Dialer: p.Dial, ContextTimeoutEnabled: inline, PoolSize: 30,
		ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			return []redis.ClusterSlot{{Start: 0, End: 16383, Nodes: []redis.ClusterNode{{Addr: addr}}}}, nil
		},
	})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// The test runs in real time, because the goroutines of a cluster client never
// block durably. It therefore counts the commands that half-open connections
// swallow. TestLeaseSurvivesHalfOpenConnections checks how long they take.
func TestLeaseSurvivesHalfOpenClusterAndWrapperConnections(t *testing.T) {
	t.Parallel()
	server := redistest.Shared(t, redistest.Redis7)
	const dead = 10       // half-open connections in each pool
	const triesPerTTL = 6 // of a renewal
	for _, kind := range []string{"cluster", "wrapper"} {
		for _, inline := range []bool{false, true} {
			for _, leases := range []int{1, 3} { // sent alone, and in a pipeline
				t.Run(fmt.Sprintf("%s/ContextTimeoutEnabled=%v/%d", kind, inline, leases), func(t *testing.T) {
					t.Parallel()
					p := redistest.ProxyTo(t, server.Addr())
					var rdb redis.UniversalClient = oneNode(t, p, inline)
					if kind == "wrapper" {
						rdb = &houseClient{p.Client(t, func(o *redis.Options) {
							o.ContextTimeoutEnabled, o.PoolSize = inline, 30
						})}
					}
					l := lock.New(rdb, lock.WithTTL(3*time.Second))
					idle := func() {
						p.Latency(50 * time.Millisecond)
						var all sync.WaitGroup
						for range dead {
							all.Go(func() { _ = rdb.Get(t.Context(), "x").Err() })
							all.Go(func() {
								_, _ = rdb.Pipelined(t.Context(), func(p redis.Pipeliner) error {
									return p.Get(t.Context(), "x").Err()
								})
							})
						}
						all.Wait()
						p.Latency(0)
						p.HalfOpen()
					}
					const inSequence = "the half-open connections were tried in sequence"
					idle()
					var held []*lock.Lock
					for i := range leases {
						lk, err := l.Acquire(testenv.Within(t), fmt.Sprint(t.Name(), i))
						require.NoError(t, err)
						awaitExtend(t, lk) // renewals go on, but a stall cannot end the lease
						held = append(held, lk)
					}
					require.Less(t, p.Count(testenv.SetNX)+p.Count(testenv.Runs("acquire")), dead, inSequence)

					idle()
					var sent, answered []*redistest.Rule
					for _, lk := range held {
						renewal := redistest.All(testenv.Renewals, redistest.Arg(l.Key(lk.Name())))
						sent = append(sent, p.On(renewal, redistest.Watch()))
						answered = append(answered, p.On(renewal, redistest.DelayReply(0)))
					}
					for i := range held {
						answered[i].Wait(t, 1)
						require.Less(t, sent[i].Hits()-answered[i].Hits(), triesPerTTL, "the lease would have expired")
					}
					for _, lk := range held {
						if err := lk.Release(t.Context()); err != nil { // a busy machine may need more time
							require.ErrorIs(t, err, lock.ErrUnknown)
						}
					}
					testenv.Settle(t, l)
				})
			}
		}
	}
}

// After PoolSize failed dials, go-redis returns the error of an earlier dial,
// which ran under another caller's context.
func TestTryAcquireHidesContextErrorOfEarlierDial(t *testing.T) {
	for _, inline := range []bool{false, true} { // real time, because the pool is exhausted
		rdb := redis.NewClient(&redis.Options{
			Addr: "127.0.0.1:1", PoolSize: 2, DialTimeout: 100 * time.Millisecond,
			ContextTimeoutEnabled: inline, DialerRetries: 1,
			// The dial hangs, as on a network that drops packets.
			Dialer: func(ctx context.Context, _, _ string) (net.Conn, error) {
				<-ctx.Done()
				return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
			},
		})
		l := lock.New(rdb)
		for i := range 10 {
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
			_, err := l.TryAcquire(ctx, fmt.Sprint("n", i))
			cancel()
			require.Error(t, err)
			_, err = l.TryAcquire(context.Background(), "n")
			require.Error(t, err)
			require.NotErrorIs(t, err, context.DeadlineExceeded)
			require.NotErrorIs(t, err, context.Canceled)
		}
		require.NoError(t, rdb.Close())
	}
}

func TestRetryAfterReplyOrDeadlineDoesNotProbe(t *testing.T) {
	for name, fault := range map[string]redistest.Action{
		"error reply": redistest.ReplaceReply("ERR upstream request timeout"),
		"deadline":    redistest.DelayReply(100 * time.Millisecond),
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l := w.Locker(t)
				warm(t, w, 10)
				faulty := w.Proxy.On(redistest.Any(), fault).Times(2)
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
				defer cancel()
				require.ErrorIs(t, l.TryDo(ctx, "n", noWork), lock.ErrUnknown)
				testenv.Settle(t, l)
				require.Equal(t, 2, faulty.Hits())
				require.Zero(t, w.Proxy.Count(redistest.Cmd("PTTL")))
				require.Empty(t, w.Mini.Keys())
			})
		})
	}
}

// The server freezes and is replaced behind its address. A connection that was
// opened meanwhile stays dead.
func TestWaiterLeavesConnectionOpenedDuringOutage(t *testing.T) {
	for outage := 3100 * time.Millisecond; outage < 10*time.Second; outage += time.Second {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t)
			require.NoError(t, l.TryDo(t.Context(), "first", noWork))
			frozen := w.Proxy.On(everything, redistest.HoldRequest())
			time.AfterFunc(outage, func() {
				w.Proxy.HalfOpen()
				frozen.Off()
			})
			require.NoError(t, l.Do(t.Context(), "n", noWork))
			require.Less(t, w.Elapsed()-outage, 3500*time.Millisecond)
		})
	}
}

// Behind a sharding proxy, the shared probe may hang on another server's key.
func TestRetryDoesNotDependOnProbeOfAnotherKey(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		frozen := w.Proxy.On(redistest.Arg("lock:frozen"), redistest.HoldRequest())
		w.Proxy.On(redistest.Cmd("PTTL"), redistest.HoldRequest()) // as if its waiter began every round
		waiter := testenv.Wait(t, l, "frozen")
		w.Proxy.On(redistest.Arg("lock:n"), redistest.HoldRequest()).Times(1)
		ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		defer cancel()
		assert.NoError(t, l.Do(ctx, "n", noWork))
		waiter.Cancel()
		frozen.Off()
	})
}

// A retry that joins a round of probes in an outage must not miss the next round.
func TestRetryIsSentOnceAnyProbeSucceeds(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		store := lock.NewStore(w.Client)
		retry := func(name string) error {
			r := driver.AcquireRequest{Key: driver.Key{Lock: name}, Token: "t", TTL: time.Second, Unanswered: 1}
			_, err := store.Acquire(t.Context(), r)
			return err
		}
		warm(t, w, 2)
		outage := w.Proxy.On(redistest.Cmd("PTTL"), redistest.HoldRequest())
		var others sync.WaitGroup
		defer others.Wait()
		others.Go(func() { assert.Error(t, retry("first")) })
		time.Sleep(900 * time.Millisecond)

		const untilRecovery = 300 * time.Millisecond
		others.Go(func() {
			time.Sleep(untilRecovery)
			outage.Off()
			assert.NoError(t, retry("third"))
		})
		require.Equal(t, untilRecovery, slowest(1, func(int) { assert.NoError(t, retry("second")) }))
	})
}

// Behind a proxy, a reply for another key does not show that this key's server works.
func TestLaterProbeDoesNotRestartTimeLimit(t *testing.T) {
	for _, call := range []string{"TryDo", "Release"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l, names := w.Locker(t, lock.WithTTL(time.Minute)), []string{"frozen1", "frozen2", "healthy"}
			run := func(i int) error { return l.TryDo(t.Context(), names[i], func(context.Context) error { return nil }) }
			if call == "Release" {
				var held []*lock.Lock
				for _, name := range names {
					held = append(held, testenv.Acquire(t, l, name))
				}
				run = func(i int) error { return held[i].Release(t.Context()) }
			}
			warm(t, w, 5)
			w.Proxy.On(redistest.Arg("lock:frozen1"), redistest.HoldRequest())
			w.Proxy.On(redistest.Arg("lock:frozen2"), redistest.HoldRequest())
			w.Proxy.On(redistest.Arg("lock:healthy"), redistest.HoldRequest()).Times(1)
			var all sync.WaitGroup
			for i, name := range names {
				all.Go(func() {
					start := time.Now()
					if err := run(i); name != "healthy" {
						assert.ErrorIs(t, err, lock.ErrUnknown)
					}
					assert.Less(t, time.Since(start), 2100*time.Millisecond, "%s of %s", call, name)
				})
				time.Sleep(900 * time.Millisecond)
			}
			all.Wait()
			time.Sleep(2 * time.Minute) // the cleanups give up
		})
	}
}

func TestWaitIncludesProbes(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var probes atomic.Int64
		w.Client.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
			if cmd.Name() == "pttl" {
				probes.Add(1)
				defer probes.Add(-1)
			}
			return send()
		}))
		l := w.Locker(t)
		warm(t, w, 5)
		w.Proxy.HalfOpen()
		require.NoError(t, l.RaiseFence(t.Context(), "n", 1)) // leaves no cleanup to wait for
		require.Positive(t, probes.Load())
		testenv.Settle(t, l)
		require.Zero(t, probes.Load())
	})
}

// A pipeline that gets no reply must not delay later callers.
func TestTryDoNotDelayedByLostReplyOfOtherLock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		all := func(from, n int) (worst time.Duration, failed int) {
			var mu sync.Mutex
			var wg sync.WaitGroup
			for i := range n {
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
					defer cancel()
					start := time.Now()
					err := l.TryDo(ctx, fmt.Sprint("n", from+i), func(context.Context) error { return nil })
					mu.Lock()
					defer mu.Unlock()
					worst = max(worst, time.Since(start))
					if err != nil {
						failed++
					}
				})
			}
			wg.Wait()
			return
		}
		for range 5 {
			all(0, 100)
		}
		w.Proxy.On(redistest.All(testenv.SetNX, redistest.Arg("lock:n50")), redistest.SwallowReply()).Times(1)
		var first sync.WaitGroup
		first.Go(func() { all(0, 100) })
		time.Sleep(10 * time.Millisecond)
		worst, failed := all(1000, 100)
		first.Wait()
		t.Logf("worst %v, failed %d of 100", worst, failed)
		require.Zero(t, failed)
		require.Less(t, worst, 50*time.Millisecond)
	})
}

// A connection that was opened ahead of its use breaks in the handshake, before the
// command is written. Trying such connections in turn would cost a backoff each.
func TestBrokenHandshakesCostNoBackoff(t *testing.T) {
	hide := func(rdb redis.UniversalClient) redis.UniversalClient { return &struct{ houseClient }{houseClient{rdb}} }
	for _, call := range []string{"TryAcquire", "Extend", "renewal", "renewal, wrapped cluster", "first call, wrapped"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			const idle = 60
			rdb := w.Proxy.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = w.Inline })
			var client redis.UniversalClient = rdb
			if call == "renewal, wrapped cluster" {
				client = hide(redis.NewClusterClient(&redis.ClusterOptions{
					NewClient: func(*redis.Options) *redis.Client { return rdb },
					ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
						return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: "node:1"}}}}, nil
					},
					MaxRedirects: -1,
				}))
				defer client.Close()
			}
			l := lock.New(client, lock.WithTTL(8*time.Second))
			held := testenv.Acquire(t, l, "held")
			require.NoError(t, rdb.Conn().Ping(t.Context()).Err()) // keeps the used connection out of the pool
			w.Proxy.Silence()
			slowest(idle, func(int) { // go-redis finishes these dials, and pools the connections
				assert.Error(t, rdb.Ping(testenv.CancelAfter(t, time.Millisecond, nil)).Err())
			})
			w.Proxy.Heal()
			time.Sleep(time.Second)
			require.EqualValues(t, idle, rdb.PoolStats().IdleConns)
			w.Proxy.Cut()

			start := time.Now()
			switch call {
			case "TryAcquire":
				lk, err := l.TryAcquire(t.Context(), "n")
				require.NoError(t, err)
				testenv.Release(t, lk)
			case "Extend":
				require.NoError(t, held.Extend(t.Context(), time.Minute))
			case "first call, wrapped":
				lk, err := lock.New(hide(rdb)).TryAcquire(t.Context(), "n")
				require.NoError(t, err)
				testenv.Release(t, lk)
			}
			require.Less(t, time.Since(start), 300*time.Millisecond, "%s: go-redis retries one handshake", call)
			time.Sleep(time.Minute)
			testenv.Release(t, held)
			testenv.Settle(t, l)
		})
	}
}

// While the server refuses connections, a probe earns its command no more time.
func TestRefusedProbeCountsAgainstTimeLimit(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lock.New(w.Proxy.Client(t, func(o *redis.Options) {
			o.ContextTimeoutEnabled, o.DialerRetryTimeout = w.Inline, 200*time.Millisecond
		}))
		lk := testenv.Acquire(t, l, "n")
		w.Proxy.On(redistest.Any(), redistest.HoldRequest())
		time.AfterFunc(990*time.Millisecond, w.Proxy.RefuseAll)
		start := time.Now()
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrUnknown)
		require.Less(t, time.Since(start), 2100*time.Millisecond)
		time.Sleep(2 * time.Minute) // the cleanup gives up
	})
}
