package lock_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// maxLead is MAX_LEAD_US of lua/lib/counter.lua.
const maxLead = 20 * time.Millisecond

func fenceAhead(d time.Duration) lock.Fence { return lock.Fence(time.Now().Add(d).UnixMicro()) }

func acquiredFence(t *testing.T, l *lock.Locker) lock.Fence {
	t.Helper()
	lk := testenv.Acquire(t, l, "n")
	testenv.Release(t, lk)
	return lk.Fence()
}

func claimedFence(t *testing.T, l *lock.Locker) lock.Fence {
	t.Helper()
	claim := testenv.Must(l.Claim(t.Context(), "n", "", time.Minute))
	require.NoError(t, l.ReleaseClaim(t.Context(), "n", claim.Token))
	return claim.Fence
}

// clockFenced returns a Locker of the given kind, and a function that flushes its servers.
func clockFenced(t *testing.T, kind string) (l *lock.Locker, flush func()) {
	t.Helper()
	nodes := []*miniredis.Miniredis{redistest.Mini(t), redistest.Mini(t), redistest.Mini(t)}
	var clients []redis.UniversalClient
	for i, node := range nodes {
		addr := func(o *redis.Options) { o.Addr = fmt.Sprint("127.0.0.1:", i+1) }
		clients = append(clients, redistest.MiniClient(t, node, addr))
	}
	switch kind {
	case "semaphore":
		l = semaphore.New(clients[0], semaphore.Max)
	case "writer":
		_, l = rwlock.New(clients[0])
	case "Redlock":
		l = redlock.New(clients)
	default:
		l = lock.New(clients[0])
	}
	t.Cleanup(func() { testenv.Settle(t, l) })
	return l.With(lock.WithClockFencing()), func() {
		synctest.Wait()
		for _, node := range nodes {
			node.FlushAll()
		}
	}
}

func TestClockFencesRiseThroughLossOnEveryKind(t *testing.T) {
	calls := map[string]func(*testing.T, *lock.Locker) lock.Fence{"Acquire": acquiredFence, "Claim": claimedFence}
	for _, kind := range []string{"lock", "semaphore", "writer", "Redlock"} {
		for call, next := range calls {
			t.Run(kind+"/"+call, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					l, flush := clockFenced(t, kind)
					require.Equal(t, fenceAhead(maxLead), next(t, l), "a missing counter starts ahead")
					time.Sleep(time.Second)
					require.Equal(t, fenceAhead(0), next(t, l), "the clock catches up")

					require.NoError(t, l.RaiseFence(t.Context(), "n", fenceAhead(maxLead-time.Millisecond)-1))
					last := next(t, l)
					for range 5 { // all within maxLead
						flush()
						fence := next(t, l)
						require.Greater(t, fence, last)
						last = fence
						time.Sleep(time.Millisecond)
					}
				})
			})
		}
	}
}

func TestClockFencesOfBusyLockRiseThroughFlushes(t *testing.T) {
	for _, kind := range []string{"lock", "Redlock"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, flush := clockFenced(t, kind)
				acquiredFence(t, l)
				time.Sleep(time.Second)
				for range 3 {
					last := lastFenceOfBusyLock(t, l)
					require.Greater(t, last, fenceAhead(0), "the test needs a fence that is ahead")
					flush()
					require.Greater(t, acquiredFence(t, l), last)
				}
			})
		})
	}
}

// lastFenceOfBusyLock lets many goroutines hold the lock "n" in turn, at a rate
// that clock fencing supports, and returns the last one's fence.
func lastFenceOfBusyLock(t *testing.T, l *lock.Locker) lock.Fence {
	t.Helper()
	held := testenv.Acquire(t, l, "n")
	waiters := testenv.Waiters(t, l, "n", 100)
	// A waiter with another TTL needs a new lease. After so many handoffs, the
	// first new lease reserves more fences than its hold lasts in microseconds.
	// The second skips those fences, which puts its own ahead of the clock.
	for _, ttl := range []time.Duration{time.Minute, time.Hour} {
		waiters = append(waiters, testenv.Wait(t, l.With(lock.WithTTL(ttl)), "n"))
	}
	for _, waiter := range waiters {
		time.Sleep(time.Second / 50_000)
		require.NoError(t, held.Release(t.Context()))
		held = waiter.Lock(t)
	}
	testenv.Release(t, held)
	return held.Fence()
}

func TestClockFencesRiseAfterBurstOfPermits(t *testing.T) {
	for name, c := range map[string]struct{ reused, permits int }{
		"new permits":                  {0, 900},
		"permits released in disorder": {150, 150},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, flush := clockFenced(t, "semaphore")
				burst := func(n int) (tokens []string, last lock.Fence) {
					for range n {
						claim := testenv.Must(l.TryClaim(t.Context(), "n", "", 5*time.Second))
						require.Greater(t, claim.Fence, last)
						tokens, last = append(tokens, claim.Token), claim.Fence
					}
					return tokens, last
				}
				tokens, _ := burst(c.reused + 1) // the last keeps the list of free permits in Redis
				for _, i := range rand.Perm(c.reused) {
					require.NoError(t, l.ReleaseClaim(t.Context(), "n", tokens[i]))
				}
				time.Sleep(time.Second)
				_, last := burst(c.permits)
				require.Less(t, last, fenceAhead(time.Millisecond))
				flush()
				require.Greater(t, acquiredFence(t, l), last)
			})
		})
	}
}

// Three Lockers contend over a slow link, where a lease that runs out of fences
// cannot wait for more.
func TestClockFencesKeepThroughputOfManyHandoffs(t *testing.T) {
	grantsPerSecond := func(fencing lock.Option) int64 {
		var grants atomic.Int64
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, true)
			w.Proxy.Latency(4 * time.Millisecond)
			var callers sync.WaitGroup
			for range 3 {
				l := lock.New(w.Proxy.Client(t), fencing, lock.WithMaxHandoffs(128))
				defer testenv.Settle(t, l)
				for range 8 {
					callers.Go(func() {
						for w.Elapsed() < time.Second {
							lk := testenv.Must(l.Acquire(t.Context(), "n"))
							grants.Add(1)
							time.Sleep(50 * time.Microsecond)
							assert.NoError(t, lk.Release(t.Context()))
						}
					})
				}
			}
			callers.Wait()
		})
		return grants.Load()
	}
	counter, clock := grantsPerSecond(lock.WithFencing()), grantsPerSecond(lock.WithClockFencing())
	t.Logf("grants per second: %d with WithFencing, %d with WithClockFencing", counter, clock)
	require.Greater(t, clock, counter*9/10)
}

// When the load stops, each queued Locker gets one last lease, and leaves its
// reservation unused. On a fast link those leases take almost no time.
func TestClockFencesStayNearClockWhenManyBusyLockersStop(t *testing.T) {
	t.Run("fast releases", func(t *testing.T) { stopBusyLockers(t, 0) })
	t.Run("slow releases", func(t *testing.T) { stopBusyLockers(t, 10*time.Millisecond) })
}

// stopBusyLockers delays the reply to each release until the load stops.
func stopBusyLockers(t *testing.T, delay time.Duration) {
	const lockers, turn = 40, 21 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		w := testenv.NewWorld(t, true)
		w.Proxy.Latency(100 * time.Microsecond)
		direct := w.Direct(t, lock.WithClockFencing())
		acquiredFence(t, direct)
		time.Sleep(maxLead)
		stop := testenv.SkipFairnessWindow().Add(2 * lockers * turn)
		var last atomic.Int64
		var callers sync.WaitGroup
		for range lockers {
			rdb := w.Proxy.Client(t)
			rdb.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
				if testenv.IsScript("pass", cmd.Args()) && time.Now().Before(stop) {
					defer time.Sleep(delay)
				}
				return send()
			}))
			l := lock.New(rdb, lock.WithClockFencing(), lock.WithMaxHandoffs(1024))
			defer testenv.Settle(t, l)
			for range 3 {
				callers.Go(func() {
					for time.Now().Before(stop) {
						lk := testenv.Must(l.Acquire(t.Context(), "n"))
						last.Store(int64(lk.Fence()))
						time.Sleep(time.Second / 25_000)
						assert.NoError(t, lk.Release(t.Context()))
					}
				})
			}
		}
		callers.Wait()
		assert.Less(t, lock.Fence(last.Load()), fenceAhead(time.Millisecond))
		w.Mini.FlushAll()
		require.Greater(t, acquiredFence(t, direct), lock.Fence(last.Load()))
	})
}

// The same permit again and again is a semaphore's worst case: each grant uses
// up a millisecond of fences.
func TestClockFencesRiseAfterTwentyGrantsOfOnePermit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, flush := clockFenced(t, "semaphore")
		last := acquiredFence(t, l)
		time.Sleep(time.Second + time.Microsecond)
		for range 20 {
			last = acquiredFence(t, l)
		}
		require.Equal(t, fenceAhead(maxLead)-1, last, "no margin is left")
		flush()
		require.Greater(t, acquiredFence(t, l), last)
	})
}
