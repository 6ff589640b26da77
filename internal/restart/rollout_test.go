package restart_test

// This file checks when the pause begins on a server that has replaced a running one.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// rollOut moves the address to an empty server that has run for that long.
func rollOut(w *testenv.World, uptime time.Duration) time.Time {
	w.Mini.FlushAll()
	redistest.UptimeOf(w.Mini).Replace(redistest.LoadedNothing, uptime)
	w.Proxy.Cut()
	return time.Now()
}

// remote gives a client an address on another machine. Its Dialer still leads to the test's server.
func remote(o *redis.Options) {
	if o.Dialer == nil {
		addr := o.Addr
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	}
	o.Addr = "192.0.2.1:6379"
}

// places has the options of a client on the server's machine, and of one elsewhere.
var places = map[string]func(*redis.Options){"local": func(*redis.Options) {}, "remote": remote}

// pauseLeft returns for how long l refuses a free lock because of a pause.
func pauseLeft(t *testing.T, l *lock.Locker) time.Duration {
	t.Helper()
	err := l.TryDo(t.Context(), "free", nothing)
	if pause, ok := errors.AsType[*lock.GracePeriodError](err); ok {
		return pause.Remaining
	}
	require.NoError(t, err)
	return 0
}

func TestRolloutAdmitsOneHolder(t *testing.T) {
	// Each rival is active for the delay, and returns a function that gets the lock.
	type rivalry func(t *testing.T, l *lock.Locker, delay time.Duration) func(*testing.T) *lock.Lock
	acquire := func(l *lock.Locker) func(*testing.T) *lock.Lock {
		return func(t *testing.T) *lock.Lock { return testenv.Must(l.Acquire(t.Context(), "a")) }
	}
	trying := func(name string) rivalry {
		return func(t *testing.T, l *lock.Locker, delay time.Duration) func(*testing.T) *lock.Lock {
			time.Sleep(2 * time.Second)
			_ = l.TryDo(t.Context(), name, nothing)
			time.Sleep(delay - 2*time.Second)
			return acquire(l)
		}
	}
	for activity, rivalry := range map[string]rivalry{
		"waiting": func(t *testing.T, l *lock.Locker, delay time.Duration) func(*testing.T) *lock.Lock {
			waiter := testenv.Wait(t, l, "a")
			time.Sleep(delay)
			return waiter.Lock
		},
		"refused once":        trying("a"),
		"locked another name": trying("b"),
	} {
		for kind, lockers := range kinds {
			for _, delay := range []time.Duration{3 * time.Second, 20 * time.Second, time.Minute, 2 * time.Minute} {
				inBubble(t, fmt.Sprint(activity, "/", kind, "/", delay), func(t *testing.T, w *testenv.World) {
					holder, rival := lockers(w.Proxy.Client(t, remote), w.Proxy.Client(t, remote))
					lk := testenv.Acquire(t, holder, "a")
					time.Sleep(time.Minute)
					getLock := rivalry(t, rival, delay)
					moved := rollOut(w, delay)
					next := getLock(t)
					require.False(t, lk.Valid(), "two holders")
					require.GreaterOrEqual(t, time.Since(moved), testenv.TTL)
					require.Less(t, time.Since(moved), testenv.TTL+2*time.Second)
					testenv.Release(t, next)
					require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
					testenv.Settle(t, holder)
					testenv.Settle(t, rival)
				})
			}
		}
	}
}

// The new server has run for 4 s. Redis rounds its start down, so that may have been a second later.
func TestPauseBeginsAtFirstContactOnlyAfterRollout(t *testing.T) {
	const ms, fromStart, fromContact = time.Millisecond, 7 * time.Second, testenv.TTL
	for name, c := range map[string]struct {
		age, lastReply time.Duration // before the first contact
		loaded         redistest.Loaded
		want           time.Duration
	}{
		"reply certainly after the start": {time.Hour, 2999 * ms, redistest.LoadedNothing, fromContact},
		"reply possibly before the start": {time.Hour, 3000 * ms, redistest.LoadedNothing, fromStart},
		"client possibly older":           {3001 * ms, time.Second, redistest.LoadedNothing, fromContact},
		"client certainly younger":        {3000 * ms, time.Second, redistest.LoadedNothing, fromStart},
		"snapshot":                        {time.Hour, time.Second, redistest.LoadedSnapshot, fromStart},
		"append-only file":                {time.Hour, time.Second, redistest.LoadedAOF, 0},
	} {
		inBubble(t, name, func(t *testing.T, w *testenv.World) {
			time.Sleep(2*time.Hour - c.age)
			l := lock.New(w.Proxy.Client(t, remote))
			time.Sleep(c.age - c.lastReply)
			require.Zero(t, pauseLeft(t, l))
			time.Sleep(c.lastReply)
			redistest.UptimeOf(w.Mini).Replace(c.loaded, 4*time.Second)
			require.Equal(t, c.want, pauseLeft(t, l))
			time.Sleep(c.want)
			require.Zero(t, pauseLeft(t, l))
		})
	}
}

func TestServerIsWatchedFor150Seconds(t *testing.T) {
	for uptime, want := range map[time.Duration]time.Duration{150 * time.Second: testenv.TTL, 151 * time.Second: 0} {
		inBubble(t, uptime.String(), func(t *testing.T, w *testenv.World) {
			l := w.Direct(t)
			time.Sleep(time.Hour)
			require.Zero(t, pauseLeft(t, l))
			redistest.UptimeOf(w.Mini).Replace(redistest.LoadedNothing, uptime)
			require.Equal(t, want, pauseLeft(t, l))
		})
	}
}

func TestNewLockerKnowsWhatItsClientKnows(t *testing.T) {
	for place, opt := range places {
		inBubble(t, place, func(t *testing.T, w *testenv.World) {
			rdb := w.Proxy.Client(t, opt)
			newLocker := func() *lock.Locker {
				runtime.GC()
				return lock.New(&struct{ redis.UniversalClient }{rdb})
			}
			require.Zero(t, pauseLeft(t, newLocker()))
			time.Sleep(time.Hour)
			require.Zero(t, pauseLeft(t, newLocker()))
			redistest.UptimeOf(w.Mini).Replace(redistest.LoadedNothing, 20*time.Second)
			for left := testenv.TTL; left >= 0; left -= 5 * time.Second {
				require.Equal(t, left, pauseLeft(t, newLocker()))
				time.Sleep(5 * time.Second)
			}
		})
	}
}

// Other clients, whose pause is shorter or has begun earlier, may hold locks on the second server.
func TestRolloutDuringPauseBeginsAnother(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Direct(t)
		time.Sleep(time.Hour)
		restart(w, redistest.LoadedNothing)
		time.Sleep(8 * time.Second)
		require.Equal(t, 3*time.Second, pauseLeft(t, l))
		rollOut(w, 5*time.Second)
		require.Equal(t, testenv.TTL, pauseLeft(t, l))
	})
}

// countInfo counts the calls of INFO from now on.
func countInfo(w *testenv.World) *atomic.Int64 {
	var calls atomic.Int64
	replyToInfo(w, func(*server.Peer) bool { calls.Add(1); return false })
	return &calls
}

func TestHeldLockIsCheckedTenTimesASecond(t *testing.T) {
	for kind, lockers := range kinds {
		inBubble(t, kind, func(t *testing.T, w *testenv.World) {
			holder, rival := lockers(redistest.MiniClient(t, w.Mini), w.Client)
			lk := testenv.Acquire(t, holder, "a")
			calls := countInfo(w)
			for i, wait := range []time.Duration{time.Second, 99 * time.Millisecond, time.Millisecond} {
				time.Sleep(wait)
				require.ErrorIs(t, rival.TryDo(t.Context(), "a", nothing), lock.ErrHeld)
				require.EqualValues(t, 1+i/2, calls.Load())
			}
			testenv.Release(t, lk)
		})
	}
}

func TestSlowRepliesCauseNoFurtherChecks(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		holder, rival := w.Direct(t), w.Locker(t)
		for i := range 10 {
			defer testenv.Release(t, testenv.Acquire(t, holder, fmt.Sprint(i)))
		}
		require.Zero(t, pauseLeft(t, rival))
		time.Sleep(time.Second)
		w.Proxy.Latency(200 * time.Millisecond)
		calls := countInfo(w)
		var wg sync.WaitGroup
		for i := range 10 {
			wg.Go(func() { assert.ErrorIs(t, rival.TryDo(t.Context(), fmt.Sprint(i), nothing), lock.ErrHeld) })
		}
		wg.Wait()
		require.EqualValues(t, 1, calls.Load())
	})
}

// The delay makes the client seem younger than the server, so its first call gets no report.
func TestStalledCallOfLocalClientIsNoSignOfRollout(t *testing.T) {
	inBubble(t, "", func(t *testing.T, w *testenv.World) {
		time.Sleep(700 * time.Millisecond)
		l := w.Locker(t)
		time.Sleep(400 * time.Millisecond)
		restart(w, redistest.LoadedNothing)
		time.Sleep(20 * time.Second)
		var stall sync.Once
		replyToInfo(w, func(*server.Peer) bool {
			stall.Do(func() { time.Sleep(600 * time.Millisecond) })
			return false
		})
		require.Zero(t, pauseLeft(t, l))
		require.Zero(t, pauseLeft(t, l))
	})
}

func TestYoungServerCostsOneMoreCommandPerClient(t *testing.T) {
	for _, loaded := range []redistest.Loaded{redistest.LoadedNothing, redistest.LoadedSnapshot, redistest.LoadedAOF} {
		inBubble(t, string(loaded), func(t *testing.T, w *testenv.World) {
			redistest.UptimeOf(w.Mini).Replace(loaded, 20*time.Second)
			rdb := w.Proxy.Client(t, remote)
			require.Zero(t, pauseLeft(t, lock.New(rdb)))
			require.Equal(t, 2, w.Proxy.Count(testenv.SetNX))
			calls := countInfo(w)
			for range 20 {
				time.Sleep(10 * time.Second)
				require.Zero(t, pauseLeft(t, lock.New(rdb)))
			}
			require.Equal(t, 22, w.Proxy.Count(testenv.SetNX))
			require.EqualValues(t, 20, calls.Load())
		})
	}
}

func TestAcquireIsSentToFourServersAtMost(t *testing.T) {
	for changes, succeeds := range map[int]bool{3: true, 4: false} {
		inBubble(t, fmt.Sprint(changes), func(t *testing.T, w *testenv.World) {
			rdb, sends := w.Proxy.Client(t, remote), 0
			rdb.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
				if testenv.IsSetNX(cmd.Args()) && sends < changes {
					sends++
					redistest.UptimeOf(w.Mini).Restart(redistest.LoadedAOF)
				}
				return send()
			}))
			if err := lock.New(rdb).TryDo(t.Context(), "a", nothing); succeeds {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, "the server has changed")
			}
			require.Equal(t, 4, w.Proxy.Count(testenv.SetNX))
			require.Empty(t, w.Mini.Keys())
		})
	}
}

// A renewal is not checked, and a held lock not always. So their replies may come from the new server.
func TestQuietClientDoesNotTakeRestartForRollout(t *testing.T) {
	for place, opt := range places {
		for kind, lockers := range kinds {
			inBubble(t, place+"/"+kind, func(t *testing.T, w *testenv.World) {
				holder, rival := lockers(w.Proxy.Client(t, opt), w.Proxy.Client(t, opt))
				lk := testenv.Acquire(t, holder, "a")
				time.Sleep(time.Minute)
				redistest.UptimeOf(w.Mini).Restart(redistest.LoadedNothing) // as Redis 6.2 reports a snapshot
				time.Sleep(6 * time.Second)
				for range 3 {
					require.ErrorIs(t, rival.TryDo(t.Context(), "a", nothing), lock.ErrHeld)
				}
				time.Sleep(6 * time.Second)
				require.Zero(t, pauseLeft(t, rival))
				require.Zero(t, pauseLeft(t, holder))
				testenv.Release(t, lk)
			})
		}
	}
}

func TestRedlockRolloutAdmitsOneHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		worlds := threeWorlds(t)
		holder, rival := redlockOn(t, worlds, 3), redlockOn(t, worlds, 3)
		lk := testenv.Acquire(t, holder, "a")
		time.Sleep(time.Minute)
		waiter := testenv.Wait(t, rival, "a")
		time.Sleep(20 * time.Second)
		for _, w := range worlds {
			rollOut(w, 20*time.Second)
		}
		next := waiter.Lock(t)
		require.False(t, lk.Valid(), "two holders")
		testenv.Release(t, next)
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	})
}

// Clients reach both servers through one address, which moves when the new one is older than the pause.
func TestRolloutOfRealServerAdmitsOneHolder(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		var current atomic.Pointer[redistest.Server]
		old := redistest.Start(t, kind)
		current.Store(old)
		client := func() *redis.Client {
			return old.Client(t, func(o *redis.Options) {
				o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
					return new(net.Dialer).DialContext(ctx, network, current.Load().Addr())
				}
			})
		}
		ctx := testenv.Within(t)
		var wg, holding sync.WaitGroup
		for name, call := range calls {
			if name == "TryDo" || strings.HasPrefix(name, "claim") {
				continue // the first does not wait for a holder, and a claim is not renewed
			}
			opposite := cmp.Or(map[string]string{"reader": "writer", "writer": "reader"}[name], name)
			holder, rival := calls[opposite](client(), lock.WithTTL(shortTTL)), call(client(), lock.WithTTL(shortTTL))
			holding.Add(1)
			wg.Go(func() {
				done := sync.OnceFunc(holding.Done)
				defer done()
				_ = holder(ctx, name, func(held context.Context) error {
					wg.Go(func() {
						assert.NoError(t, rival(ctx, name, func(context.Context) error {
							assert.Error(t, held.Err(), "two holders of %s", name)
							return nil
						}), name)
					})
					done()
					<-held.Done()
					return held.Err()
				})
			})
		}
		holding.Wait()
		awaitUptime(t, old, 1)
		next := redistest.Start(t, kind)
		awaitUptime(t, next, int(shortTTL.Seconds())+1)
		current.Store(next)
		old.Kill()
		wg.Wait()
	})
}

// The other primaries reply while one restarts, which must not look like a rollout.
func TestClusterCountsFromStart(t *testing.T) {
	onServers(t, func(t *testing.T, kind redistest.Kind) {
		c := redistest.StartCluster(t, kind, 3)
		rdb := c.Client(t)
		l, wrapped := lock.New(rdb, lock.WithTTL(2*time.Second)), lock.New(opaque{rdb}, lock.WithTTL(2*time.Second))
		names := map[bool]string{}
		for i := 0; len(names) < 2; i++ {
			primary := testenv.Must(rdb.MasterForKey(t.Context(), l.Key(fmt.Sprint(i))))
			names[primary.Options().Addr == c.Servers[0].Addr()] = fmt.Sprint(i)
		}
		awaitUptime(t, c.Servers[0], 1)
		c.Servers[0].Restart(t)
		awaitUptime(t, c.Servers[0], 3)
		awaitClusterUp(t, c.Servers...)
		for _, l := range []*lock.Locker{l, wrapped} {
			require.NoError(t, try(t, l, names[false]))
			require.NoError(t, try(t, l, names[true]))
		}
	})
}
