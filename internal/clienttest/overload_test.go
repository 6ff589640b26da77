package clienttest_test

// This file checks that a call costs the same however many others wait. Its tests
// read a counter of the whole process, so none is parallel.

import (
	"context"
	"fmt"
	"runtime/metrics"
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
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/internal/transport"
	"github.com/lock/lock/redlock"
)

// wakeUps estimates how often any goroutine has been scheduled. The runtime
// samples every eighth time.
func wakeUps() (n float64) {
	sample := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	metrics.Read(sample)
	for _, count := range sample[0].Value.Float64Histogram().Counts {
		n += 8 * float64(count)
	}
	return n
}

// An overload is a slow server in virtual time. It runs no script: a reply of 1
// confirms a release, a renewal and a fenced write, and miniredis would take
// longer for them than the library does.
type overload struct {
	clients  []redis.UniversalClient // three, for Redlock
	commands atomic.Int64
	inFlight atomic.Int64 // round trips, each of which would need a connection
	peak     atomic.Int64
	resumeAt time.Time // the server is frozen until then
}

const (
	overloadRoundTrip = 200 * time.Millisecond
	smallBurst        = 1500 // enough to fill the pipelines in flight
)

func newOverload(t *testing.T) *overload {
	o := new(overload)
	for i := range 3 {
		rdb := redistest.MiniClient(t, redistest.Mini(t), func(opt *redis.Options) {
			opt.Addr = fmt.Sprint("127.0.0.1:", i+1)
		})
		rdb.AddHook(o)
		o.clients = append(o.clients, rdb)
	}
	return o
}

func (o *overload) DialHook(next redis.DialHook) redis.DialHook { return next }

func (o *overload) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error { return o.serve(ctx, []redis.Cmder{cmd}) }
}

func (o *overload) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return o.serve
}

func (o *overload) serve(ctx context.Context, cmds []redis.Cmder) error {
	defer o.inFlight.Add(-1)
	for n, peak := o.inFlight.Add(1), o.peak.Load(); n > peak && !o.peak.CompareAndSwap(peak, n); {
		peak = o.peak.Load()
	}
	if time.Now().Before(o.resumeAt) { // as in a handshake, nothing is written
		<-ctx.Done()
		return ctx.Err()
	}
	for _, cmd := range cmds {
		o.reply(cmd)
	}
	time.Sleep(overloadRoundTrip)
	return nil
}

func (o *overload) reply(cmd redis.Cmder) {
	o.commands.Add(1)
	for _, arg := range cmd.Args() {
		if marker, ok := arg.(interface{ MarshalBinary() ([]byte, error) }); ok {
			_, _ = marker.MarshalBinary() // the command counts as written
		}
	}
	switch cmd := cmd.(*transport.Message).Cmder.(type) {
	case *redis.StatusCmd:
		cmd.SetVal("OK")
	case *redis.Cmd:
		if testenv.IsScript("acquire", cmd.Args()) {
			cmd.SetVal("0")
		} else {
			cmd.SetVal(int64(1))
		}
	}
}

// burstCost is the cost of a burst of calls.
type burstCost struct {
	commands, wakeUps float64 // per call
	roundTrips        int64   // at a time
	wakeUpsInPause    float64 // in all, during its second half
}

// A burstCall returns the function that each caller of a burst runs.
type burstCall func(o *overload) func(ctx context.Context, name string) error

// measureBurst has n callers start at once, while the server is frozen for pause.
func measureBurst(t *testing.T, newCall burstCall, n int, pause time.Duration) (c burstCost) {
	synctest.Test(t, func(t *testing.T) {
		o := newOverload(t)
		call := newCall(o)
		require.NoError(t, call(testenv.Within(t), "first"))
		time.Sleep(time.Minute)
		o.resumeAt = time.Now().Add(pause)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		var failure atomic.Pointer[error]
		var sampler sync.WaitGroup
		sampler.Go(func() {
			time.Sleep(pause / 2)
			before := wakeUps()
			time.Sleep(pause / 2)
			c.wakeUpsInPause = wakeUps() - before
		})
		commands, woken := o.commands.Load(), wakeUps()
		slowest(n, func(i int) {
			if err := call(ctx, distinct(i)); err != nil {
				failure.Store(&err)
			}
		})
		c.commands = float64(o.commands.Load()-commands) / float64(n)
		c.wakeUps = (wakeUps() - woken) / float64(n)
		c.roundTrips = o.peak.Load()
		sampler.Wait()
		if err := failure.Load(); err != nil {
			t.Errorf("one of %d calls failed: %v", n, *err)
		}
		time.Sleep(time.Minute)
	})
	t.Logf("%d callers, a pause of %v: %+v", n, pause, c)
	return c
}

func doOn(l *lock.Locker) func(context.Context, string) error {
	return func(ctx context.Context, name string) error { return l.Do(ctx, name, noWork) }
}

// tenantClient rewrites keys, so its commands cannot be pipelined.
type tenantClient struct{ redis.UniversalClient }

func (c *tenantClient) Process(ctx context.Context, cmd redis.Cmder) error {
	key := 3
	if cmd.Name() == "set" || cmd.Name() == "pttl" {
		key = 1
	}
	cmd.Args()[key] = fmt.Sprint("tenant:", cmd.Args()[key])
	return c.UniversalClient.Process(ctx, cmd)
}

var waitingCalls = map[string]burstCall{
	"Do":      func(o *overload) func(context.Context, string) error { return doOn(lock.New(o.clients[0])) },
	"Redlock": func(o *overload) func(context.Context, string) error { return doOn(redlock.New(o.clients)) },
	"rewritten keys": func(o *overload) func(context.Context, string) error {
		return doOn(lock.New(&tenantClient{o.clients[0]}))
	},
}

var otherCalls = map[string]burstCall{
	"TryDo": func(o *overload) func(context.Context, string) error {
		l := lock.New(o.clients[0])
		return func(ctx context.Context, name string) error { return l.TryDo(ctx, name, noWork) }
	},
	"Extend": func(o *overload) func(context.Context, string) error {
		l := lock.New(o.clients[0])
		return func(ctx context.Context, name string) error {
			return l.Do(ctx, name, func(ctx context.Context) error {
				lk, _ := lock.FromContext(ctx)
				return lk.Extend(ctx, time.Minute)
			})
		}
	},
	"Fence.Get": func(o *overload) func(context.Context, string) error {
		return func(ctx context.Context, name string) error { return fencedRead(ctx, o.clients[0], name) }
	},
	"Fence.Set": func(o *overload) func(context.Context, string) error {
		return func(ctx context.Context, name string) error { return lock.Fence(1).Set(ctx, o.clients[0], name, "v") }
	},
	"Locker per call": func(o *overload) func(context.Context, string) error {
		return func(ctx context.Context, name string) error { return lock.New(o.clients[0]).Do(ctx, name, noWork) }
	},
}

// The factor of two allows for the scheduler's noise on a busy machine.
func TestBurstCostsTheSamePerCallAtAnySize(t *testing.T) {
	for _, calls := range []map[string]burstCall{waitingCalls, otherCalls} {
		for name, call := range calls {
			if name != "Do" && (redistest.Race || testing.Short()) {
				continue
			}
			t.Run(name, func(t *testing.T) {
				small, large := measureBurst(t, call, smallBurst, 0), measureBurst(t, call, 10*smallBurst, 0)
				assert.LessOrEqual(t, large.commands, 1.05*small.commands, "commands per call")
				assert.LessOrEqual(t, large.wakeUps, 2*small.wakeUps, "wake-ups per call")
				assert.Less(t, large.roundTrips, int64(400), "round trips at a time")
			})
		}
	}
}

func TestFrozenServerCostsTheSameWithAnyNumberOfWaiters(t *testing.T) {
	if redistest.Race || testing.Short() {
		t.Skip("starts too many goroutines")
	}
	for name, call := range waitingCalls {
		t.Run(name, func(t *testing.T) {
			const pause = 10 * time.Second
			small, large := measureBurst(t, call, smallBurst, pause), measureBurst(t, call, 10*smallBurst, pause)
			assert.LessOrEqual(t, large.wakeUpsInPause, 2*small.wakeUpsInPause)
		})
	}
}

// The queue of new acquisitions lasts longer than the holder's TTL.
func TestHolderPassesQueuedAcquisitions(t *testing.T) {
	for name, newLocker := range map[string]func(o *overload) *lock.Locker{
		"one server": func(o *overload) *lock.Locker { return lock.New(o.clients[0]) },
		"Redlock":    func(o *overload) *lock.Locker { return redlock.New(o.clients) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLocker(newOverload(t))
				lk := testenv.Acquire(t, l.With(lock.WithTTL(2*time.Second)), "held")
				var burst sync.WaitGroup
				burst.Go(func() {
					slowest(15_000, func(i int) { assert.NoError(t, l.Do(t.Context(), distinct(i), noWork)) })
				})
				time.Sleep(3 * time.Second)
				start := time.Now()
				assert.NoError(t, lk.Release(t.Context()))
				assert.LessOrEqual(t, time.Since(start), 3*overloadRoundTrip)
				burst.Wait()
				assert.Greater(t, time.Since(start), 2*time.Second, "the burst ended too early for this test")
				testenv.Settle(t, l)
			})
		})
	}
}

func TestRedlockCallsOnFrozenNodesEndInTimeAtAnyLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOverload(t)
		l := redlock.New(o.clients)
		require.NoError(t, l.Do(testenv.Within(t), "first", noWork))
		time.Sleep(time.Minute)
		o.resumeAt = time.Now().Add(time.Minute)
		took := slowest(5000, func(i int) {
			assert.ErrorIs(t, l.TryDo(t.Context(), distinct(i), noWork), redlock.ErrNoQuorum)
		})
		require.Less(t, took, 2*time.Second)
		time.Sleep(2 * time.Minute)
	})
}

// Only the commands that are already in flight find that the script is missing.
func TestBurstLoadsScriptOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 4000
		w := testenv.NewWorld(t, false)
		w.Proxy.Latency(10 * time.Millisecond)
		slowest(n, func(i int) { assert.NoError(t, lock.Fence(1).Set(t.Context(), w.Client, distinct(i), "v")) })
		require.Less(t, w.Proxy.Count(redistest.Cmd("EVAL")), n/2)
	})
}

// Each caller's limit ends at another moment, and none may cost a pass over the queue.
func TestFrozenServerWithStaggeredCallersTakesLinearTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 5000
		o := newOverload(t)
		l := lock.New(o.clients[0])
		o.resumeAt = time.Now().Add(time.Minute)
		var mu sync.Mutex // guards ends
		ends := map[time.Time]bool{}
		slowest(n, func(i int) {
			time.Sleep(time.Duration(i) * time.Second / n)
			assert.Error(t, l.TryDo(t.Context(), distinct(i), noWork))
			mu.Lock()
			defer mu.Unlock()
			ends[time.Now()] = true
		})
		require.Less(t, len(ends), n/2, "each review of the queue ends some calls")
		time.Sleep(2 * time.Minute)
	})
}

type tenantKey struct{}

// Fenced writes share a queue, but no pipeline: each keeps its context for hooks,
// and a value that cannot be sent fails only its own call.
func TestBurstOfFencedWritesStaysSeparate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 400
		w := testenv.NewWorld(t, false)
		w.Proxy.Latency(10 * time.Millisecond)
		w.Client.AddHook(testenv.Hook(func(ctx context.Context, cmd redis.Cmder, send func() error) error {
			if cmd.Name() == "evalsha" {
				assert.Equal(t, cmd.Args()[3], ctx.Value(tenantKey{}))
			}
			return send()
		}))
		slowest(n, func(i int) {
			ctx := context.WithValue(t.Context(), tenantKey{}, distinct(i))
			if i%10 == 0 {
				assert.ErrorContains(t, lock.Fence(1).Set(ctx, w.Client, distinct(i), struct{}{}), "can't marshal")
			} else {
				assert.NoError(t, lock.Fence(1).Set(ctx, w.Client, distinct(i), "v"))
			}
		})
	})
}

// Callers give up just as their turn comes. None may take its turn with it.
func TestRedlockServesCallersAfterCancelledBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := redlock.New(newOverload(t).clients)
		for range 5 {
			ctx, cancel := context.WithTimeout(t.Context(), overloadRoundTrip/2)
			slowest(2000, func(i int) { assert.Error(t, l.Do(ctx, distinct(i), noWork)) })
			cancel()
			time.Sleep(time.Minute)
		}
		took := slowest(250, func(i int) { assert.NoError(t, l.Do(testenv.Within(t), distinct(i), noWork)) })
		require.LessOrEqual(t, took, 5*overloadRoundTrip)
		testenv.Settle(t, l)
	})
}

// A lease counts from the start of its vote, which is after the wait for its turn.
func TestRedlockDeadlineCountsFromVoteInBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := redlock.New(newOverload(t).clients)
		slowest(2000, func(i int) {
			assert.NoError(t, l.Do(t.Context(), distinct(i), func(ctx context.Context) error {
				lk, _ := lock.FromContext(ctx)
				spent := testenv.Validity(testenv.TTL) - time.Until(lk.Deadline())
				assert.True(t, spent >= overloadRoundTrip && spent <= 3*overloadRoundTrip, "%v", spent)
				return nil
			}))
		})
		testenv.Settle(t, l)
	})
}
