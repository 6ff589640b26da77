package coordinator_test

// This file checks that work keeps completing while requests keep arriving.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

const (
	ms = time.Millisecond

	defaultWarmUp = 5 * time.Second
)

// A limitKind is what ends a request's wait after a second.
type limitKind string

const (
	byDeadline     limitKind = "deadline"
	byMaxWait      limitKind = "WithMaxWait"
	byCancellation limitKind = "cancellation"
)

// A load is a stream of requests for one name, which arrive at random times.
type load struct {
	kind      string // see newProcess
	lockers   int
	limit     limitKind
	rate      int  // per second
	even      bool // the arrivals are evenly spaced instead
	work      time.Duration
	varies    bool          // work is the mean of an exponential distribution instead
	uneven    time.Duration // every second request works this much longer
	warmUp    time.Duration // results count after this time, and for as long again
	roundTrip time.Duration
	stall     time.Duration // a crashed holder has the name for this long
	others    otherCalls
	retries   int // of a failed request, by its client
}

// otherCalls are quick calls that arrive beside those of a load, and are not counted.
type otherCalls struct {
	share    float64 // of all arrivals
	deadline time.Duration
}

// A doFunc runs the function of the i-th request under the lock.
type doFunc func(ctx context.Context, i int, fn func(context.Context) error) error

var lockKinds = []string{
	"basic", "strict", "no queue", "lingering", "owner per call", "Redlock", "DoAll", "semaphore",
	"writers", "writers and readers", "claims", "claims with tokens",
}

// newProcess returns the doFunc of a new process, and a Locker that can block it.
func newProcess(t *testing.T, kind string, nodes []redis.UniversalClient, opts ...lock.Option) (doFunc, *lock.Locker) {
	l := lock.New(nodes[0], opts...)
	var read *lock.Locker
	switch kind {
	case "strict":
		l = l.With(lock.WithGracePeriod(testenv.TTL), lock.WithMajority(3), lock.WithClockFencing())
	case "no queue":
		l = testenv.WithoutQueue(t, nodes[0], opts...)
	case "lingering":
		l = l.With(lock.WithLinger(10 * ms))
	case "Redlock":
		l = redlock.New(nodes, opts...)
	case "semaphore":
		l = semaphore.New(nodes[0], 4, opts...)
	case "writers", "writers and readers":
		read, l = rwlock.New(nodes[0], opts...)
		t.Cleanup(func() { testenv.Settle(t, read) })
	}
	t.Cleanup(func() { testenv.Settle(t, l) })
	return func(ctx context.Context, i int, fn func(context.Context) error) error {
		switch id := strconv.Itoa(i); {
		case kind == "owner per call":
			return l.With(lock.WithOwner(id)).Do(ctx, "n", fn)
		case kind == "DoAll":
			return l.DoAll(ctx, []string{"n", "o"}, fn)
		case kind == "writers and readers" && i%4 == 0:
			return read.Do(ctx, "n", fn)
		case kind == "claims":
			return underClaim(ctx, l, "", fn)
		case kind == "claims with tokens":
			return underClaim(ctx, l, id, fn)
		}
		return l.Do(ctx, "n", fn)
	}, l
}

func underClaim(ctx context.Context, l *lock.Locker, token string, fn func(context.Context) error) error {
	claim, err := l.Claim(ctx, "n", token, testenv.TTL)
	if err == nil {
		err = fn(ctx)
	} else if token == "" || !errors.Is(err, lock.ErrUnknown) {
		return err
	}
	return cmp.Or(err, l.ReleaseClaim(context.WithoutCancel(ctx), "n", cmp.Or(token, claim.Token)))
}

// servers starts the load's servers and begins any stall. It returns a function that connects a process.
func (c load) servers(t *testing.T) (connect func(inline bool) []redis.UniversalClient) {
	worlds := []*testenv.World{testenv.NewWorld(t, false)}
	if c.kind == "Redlock" {
		worlds = append(worlds, testenv.NewWorld(t, false), testenv.NewWorld(t, false))
	} else {
		worlds[0].Replicate(t)
	}
	connect = func(inline bool) (nodes []redis.UniversalClient) {
		for i, w := range worlds {
			nodes = append(nodes, w.Proxy.Client(t, func(o *redis.Options) {
				o.Addr, o.ContextTimeoutEnabled = o.Addr+strconv.Itoa(i), inline
			}))
		}
		return nodes
	}
	t.Cleanup(func() { // after the Lockers have settled
		assert.False(t, worlds[0].Mini.Exists(schema.LockKey("", "n")), "a key was left behind")
	})
	first, crashed := newProcess(t, c.kind, connect(true))
	require.NoError(t, first(t.Context(), 1, workFor(0))) // outlasts any grace period
	for err := error(nil); c.stall > 0 && err == nil; {   // takes every permit
		_, err = crashed.TryClaim(t.Context(), "n", "", c.stall)
	}
	for _, w := range worlds {
		w.Proxy.Latency(cmp.Or(c.roundTrip, ms))
	}
	return connect
}

// start returns the doFuncs of the load's processes.
func (c load) start(t *testing.T, log *testenv.LogBuffer) []doFunc {
	connect, maxWait := c.servers(t), 5*time.Second
	if c.limit == byMaxWait {
		maxWait = time.Second
	}
	processes := make([]doFunc, c.lockers)
	for i := range processes {
		processes[i], _ = newProcess(t, c.kind, connect(i%2 == 0),
			lock.WithMaxWait(maxWait), lock.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	}
	return processes
}

// A tally counts what ended while a load was steady.
type tally struct{ completed, interrupted, failed atomic.Int64 }

// run applies the load. Every refusal must match ErrHeld, and nothing may be logged.
func (c load) run(t *testing.T) (completed, interrupted, failed float64) {
	var sum tally
	c.warmUp = cmp.Or(c.warmUp, defaultWarmUp)
	synctest.Test(t, func(t *testing.T) {
		var log testenv.LogBuffer
		var all sync.WaitGroup
		processes := c.start(t, &log)
		random, start := rand.New(rand.NewPCG(1, 2)), time.Now()
		for i := 0; time.Since(start) < 2*c.warmUp; i++ {
			do, one := processes[random.IntN(len(processes))], c
			if c.varies {
				one.work = time.Duration(float64(c.work) * random.ExpFloat64())
			} else if i%2 == 1 {
				one.work += c.uneven
			}
			if c.others.share > 0 && random.Float64() < c.others.share {
				all.Go(func() { _ = do(timeout(t, c.others.deadline), i, workFor(5*ms)) })
			} else {
				all.Go(func() { one.request(t, do, i, start, &sum) })
			}
			gap := float64(time.Second) / float64(c.rate)
			if !c.even {
				gap *= random.ExpFloat64()
			}
			time.Sleep(time.Duration(gap))
		}
		all.Wait()
		assert.Empty(t, log.String())
	})
	perSecond := func(n *atomic.Int64) float64 { return float64(n.Load()) / c.warmUp.Seconds() }
	completed, interrupted, failed = perSecond(&sum.completed), perSecond(&sum.interrupted), perSecond(&sum.failed)
	t.Logf("%v: %.2f completed, %.1f interrupted, %.1f failed", c, completed, interrupted, failed)
	return completed, interrupted, failed
}

func (c load) request(t *testing.T, do doFunc, i int, start time.Time, sum *tally) {
	count := func(n *atomic.Int64) {
		if d := time.Since(start); d >= c.warmUp && d < 2*c.warmUp {
			n.Add(1)
		}
	}
	for range c.retries + 1 {
		ran := false
		err := do(c.newContext(t), i, func(ctx context.Context) error {
			ran = true
			sched.Sleep(ctx, c.work)
			return ctx.Err()
		})
		switch {
		case err == nil:
			count(&sum.completed)
			return
		case ran:
			count(&sum.interrupted)
		case c.kind == "claims with tokens" && errors.Is(err, lock.ErrUnknown): // the token may hold the key
		default:
			assert.Equal(t, []error{lock.ErrHeld}, sentinelsOf(err), "at %v: %v", time.Since(start), err)
		}
	}
	count(&sum.failed)
}

func (c load) newContext(t *testing.T) context.Context {
	if c.limit == byDeadline {
		return timeout(t, time.Second)
	}
	if c.limit == byCancellation {
		return testenv.CancelAfter(t, time.Second, nil)
	}
	return context.Background()
}

func (c load) String() string {
	return fmt.Sprintf("%s/%d Lockers/%s/%d a second/%v", c.kind, c.lockers, c.limit, c.rate, c.work)
}

// check runs a subtest for c. Under -short, it does so only if quick is set.
func (c load) check(t *testing.T, quick bool, f func(*testing.T, load)) {
	if quick || !testing.Short() {
		t.Run(c.String(), func(t *testing.T) {
			t.Parallel()
			f(t, c)
		})
	}
}

// The capacity is what completes if only the wait is limited.
func TestOverloadedNameCompletesWork(t *testing.T) {
	nearCapacity := func(t *testing.T, c load) {
		completed, interrupted, _ := c.run(t)
		c.limit = byMaxWait
		capacity, _, _ := c.run(t)
		require.Greater(t, capacity, 0.4/c.work.Seconds())
		require.GreaterOrEqual(t, completed, 0.9*capacity)
		require.LessOrEqual(t, interrupted, 0.05*(completed+interrupted))
	}
	for _, kind := range lockKinds {
		for _, lockers := range []int{1, 3} {
			c := load{kind: kind, lockers: lockers, limit: byDeadline, rate: 60, work: 50 * ms}
			if kind == "semaphore" {
				c.rate = 200
			}
			c.check(t, kind == "basic", nearCapacity)
		}
	}
	for _, c := range []load{
		{kind: "basic", lockers: 100, limit: byDeadline, rate: 60, work: 50 * ms},
		{kind: "Redlock", lockers: 100, limit: byDeadline, rate: 60, work: 50 * ms},
		{kind: "strict", lockers: 3, limit: byDeadline, rate: 300, work: 5 * ms, roundTrip: 5 * ms},
		{kind: "strict", lockers: 3, limit: byDeadline, rate: 100, work: 100 * ms, roundTrip: 70 * ms},
	} {
		c.check(t, false, nearCapacity)
	}
}

// The work takes more than a tenth of the deadline.
func TestOverloadedNameCompletesSlowWork(t *testing.T) {
	for c, capacity := range map[load]float64{
		{kind: "basic", lockers: 2, rate: 40}:      5,
		{kind: "lingering", lockers: 2, rate: 40}:  5,
		{kind: "DoAll", lockers: 2, rate: 40}:      5,
		{kind: "basic", lockers: 10, rate: 20}:     5,
		{kind: "semaphore", lockers: 3, rate: 100}: 20,
	} {
		c.limit, c.work = byDeadline, 200*ms
		c.check(t, c.kind == "basic", func(t *testing.T, c load) {
			completed, _, _ := c.run(t)
			require.GreaterOrEqual(t, completed, 0.8*capacity)
		})
	}
}

// Each Locker learns only from its own holds, and forgets. The load is three times the capacity.
func TestOverloadedNameKeepsCompletingSlowWork(t *testing.T) {
	for c, share := range map[load]float64{
		{lockers: 2, rate: 15, work: 200 * ms}:                  0.85,
		{lockers: 10, rate: 15, work: 200 * ms}:                 0.85,
		{lockers: 30, rate: 15, work: 200 * ms}:                 0.85,
		{lockers: 100, rate: 15, work: 200 * ms}:                0.75,
		{lockers: 3, rate: 15, work: 200 * ms, varies: true}:    0.85,
		{lockers: 30, rate: 15, work: 200 * ms, varies: true}:   0.85,
		{lockers: 1, rate: 40, work: 200 * ms, uneven: 90 * ms}: 0.85,
		{lockers: 3, rate: 40, work: 150 * ms, uneven: 60 * ms}: 0.85,
		{lockers: 10, rate: 9, work: 330 * ms}:                  0.85,
	} {
		c.kind, c.limit, c.warmUp = "basic", byDeadline, time.Minute
		c.check(t, c.lockers == 2, func(t *testing.T, c load) {
			completed, _, _ := c.run(t)
			require.GreaterOrEqual(t, completed*(c.work+c.uneven/2).Seconds(), share)
		})
	}
}

// Quick calls must not make a Locker forget that the other calls are slow.
func TestOverloadedNameCompletesSlowWorkBesideQuickCalls(t *testing.T) {
	for c, share := range map[load]float64{
		{lockers: 1, rate: 30, work: 200 * ms, others: otherCalls{0.5, time.Second}}: 0.53,
		{lockers: 3, rate: 30, work: 200 * ms, others: otherCalls{0.5, time.Second}}: 0.6,
		{lockers: 1, rate: 17, work: 200 * ms, others: otherCalls{0.1, time.Second}}: 0.85,
		{lockers: 3, rate: 31, work: 400 * ms, others: otherCalls{0.5, 6 * ms}}:      0.85,
	} {
		c.kind, c.limit, c.warmUp = "basic", byDeadline, 30*time.Second
		c.check(t, c.lockers == 1 && c.rate == 30, func(t *testing.T, c load) {
			completed, _, _ := c.run(t)
			require.GreaterOrEqual(t, completed*c.work.Seconds(), share)
		})
	}
}

// The load is below the capacity, but the stall leaves every queue head out of time.
func TestNameRecoversFromStall(t *testing.T) {
	failsUnder := func(share float64) func(*testing.T, load) {
		return func(t *testing.T, c load) {
			c.stall = cmp.Or(c.stall, 2*time.Second)
			completed, _, failed := c.run(t)
			require.Less(t, failed, share*(completed+failed))
		}
	}
	for _, limit := range []limitKind{byDeadline, byMaxWait, byCancellation} {
		for _, kind := range lockKinds {
			c := load{kind: kind, lockers: 2, limit: limit, rate: 25, work: ms, roundTrip: 5 * ms}
			c.check(t, false, failsUnder(0.01))
		}
		for _, c := range []load{
			{kind: "strict", lockers: 1, rate: 400, roundTrip: 5 * ms},
			{kind: "strict", lockers: 1, rate: 1000},
			{kind: "basic", lockers: 1, rate: 100, work: ms, roundTrip: 40 * ms},
			{kind: "basic", lockers: 3, rate: 50, work: ms, roundTrip: 40 * ms},
		} {
			c.limit, c.even = limit, true
			c.check(t, c.rate == 100, failsUnder(0.01))
		}
	}
	c := load{kind: "basic", lockers: 1, limit: byDeadline, rate: 13, work: 50 * ms, stall: 3 * time.Second, retries: 4}
	c.check(t, true, failsUnder(0.1))
}

// Each of 40 workers waits for just over a second.
func TestLongQueueFailsNoCallerWithEnoughTime(t *testing.T) {
	for _, lockers := range testenv.Scale([]int{1, 40}, []int{1}) {
		synctest.Test(t, func(t *testing.T) {
			processes := load{kind: "basic", lockers: lockers}.start(t, new(testenv.LogBuffer))
			var all sync.WaitGroup
			for i := range 40 {
				all.Go(func() {
					for range 10 {
						ctx := timeout(t, 1350*ms)
						assert.NoError(t, cmp.Or(processes[i%lockers](ctx, i, workFor(25*ms)), ctx.Err()))
					}
				})
			}
			all.Wait()
		})
	}
}

func TestOverloadedNameServesCallerWithoutDeadline(t *testing.T) {
	for _, lockers := range testenv.Scale([]int{1, 3, 100}, []int{1}) {
		synctest.Test(t, func(t *testing.T) {
			c := load{kind: "basic", lockers: lockers, limit: byDeadline, work: 50 * ms}
			processes, start := c.start(t, new(testenv.LogBuffer)), time.Now()
			var all sync.WaitGroup
			for i := range 6 * 60 {
				all.Go(func() {
					if i%61 != 0 {
						c.request(t, processes[i%lockers], i, start, new(tally))
						return
					}
					began := time.Now()
					assert.NoError(t, processes[i%lockers](t.Context(), i, workFor(c.work)))
					assert.Less(t, time.Since(began), 3*time.Second)
				})
				time.Sleep(time.Second / 60)
			}
			all.Wait()
		})
	}
}

// Three workers hold the name for 280 ms each, so every call can be served in time.
func TestQuickRequestsAreServedBetweenSlowHolders(t *testing.T) {
	for _, limit := range []time.Duration{time.Second, time.Minute} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t)
			var all sync.WaitGroup
			for range 3 {
				all.Go(func() {
					for range 10 {
						assert.NoError(t, l.Do(timeout(t, limit), "n", workFor(280*ms)))
					}
				})
			}
			for time.Sleep(3 * time.Second); w.Elapsed() < 8*time.Second; time.Sleep(100 * ms) {
				all.Go(func() { assert.NoError(t, l.Do(timeout(t, time.Second), "n", workFor(ms))) })
			}
			all.Wait()
		})
	}
}
