package lock_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/leader"
	"github.com/lock/lock/locktest"
	"github.com/lock/lock/redlock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

const (
	timeToStop        = testenv.TTL / 4
	defaultTimeToStop = testenv.TTL / 10
)

var withTimeToStop = lock.WithTimeToStop(timeToStop)

// A slowStopper is work that needs some time to stop, and then returns nil.
type slowStopper struct {
	needs   time.Duration
	running atomic.Bool
}

func (s *slowStopper) work(ctx context.Context) error {
	s.running.Store(true)
	defer s.running.Store(false)
	<-ctx.Done()
	time.Sleep(s.needs)
	return nil
}

// overlaps waits for the lock, and reports whether the work is still running when it is granted.
func (s *slowStopper) overlaps(t *testing.T, successor *lock.Locker, name string) (running bool) {
	t.Helper()
	require.True(t, s.running.Load(), "the work has stopped too soon")
	require.NoError(t, successor.Do(t.Context(), name, func(context.Context) error {
		running = s.running.Load()
		return nil
	}))
	return running
}

// goDo starts a call of Do, and returns once it is blocked.
func goDo(t *testing.T, l *lock.Locker, fn func(context.Context) error) <-chan error {
	return goCall(func() error { return l.Do(t.Context(), "n", fn) })
}

// goCall starts call, and returns once it is blocked.
func goCall(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	synctest.Wait()
	return result
}

// outages make Redis unreachable for the clients of a proxy.
var outages = map[string]func(*redistest.Proxy){
	"silent": (*redistest.Proxy).Silence, "refusing": (*redistest.Proxy).RefuseAll,
}

func TestTimeToStopPreventsOverlap(t *testing.T) {
	for name, begin := range outages {
		for d, overlaps := range map[time.Duration]bool{timeToStop: false, 0: true} {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				s := &slowStopper{needs: timeToStop}
				result := goDo(t, w.Locker(t, lock.WithTimeToStop(d)), s.work)
				time.Sleep(time.Minute)
				begin(w.Proxy)
				defer w.Proxy.Heal()
				require.Equal(t, overlaps, s.overlaps(t, w.Direct(t), "n"), name)
				require.ErrorIs(t, <-result, lock.ErrLost, name)
			})
		}
	}
}

func TestDefaultTimeToStopPreventsOverlap(t *testing.T) {
	runs := map[string]func(context.Context, *lock.Locker, func(context.Context) error) error{
		"Do": func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error {
			return l.Do(ctx, "n", fn)
		},
		"leader": func(ctx context.Context, l *lock.Locker, fn func(context.Context) error) error {
			return leader.Run(ctx, l, "n", fn)
		},
	}
	for call, run := range runs {
		for outage, begin := range outages {
			for needs, overlaps := range map[time.Duration]bool{
				250 * time.Millisecond: false, defaultTimeToStop: false, 2 * defaultTimeToStop: true,
			} {
				testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
					s, l := &slowStopper{needs: needs}, w.Locker(t)
					ctx, shutDown := context.WithCancel(t.Context())
					result := goCall(func() error { return run(ctx, l, s.work) })
					time.Sleep(time.Minute)
					begin(w.Proxy)
					defer w.Proxy.Heal()
					assert.Equal(t, overlaps, s.overlaps(t, w.Direct(t), "n"), "%s, %s, %v", call, outage, needs)
					shutDown()
					require.Error(t, <-result)
				})
			}
		}
	}
}

func TestDefaultTimeToStopFollowsTTL(t *testing.T) {
	const ms, s = time.Millisecond, time.Second
	for name, c := range map[string]struct {
		opts      []lock.Option
		ttl, want time.Duration
	}{
		"default":         {nil, 10 * s, s},
		"within drift":    {[]lock.Option{lock.WithTTL(22 * ms)}, 22 * ms, 0},
		"beyond drift":    {[]lock.Option{lock.WithTTL(23 * ms)}, 23 * ms, 23 * ms / 10},
		"shortened again": {[]lock.Option{lock.WithTTL(time.Hour), lock.WithTTL(s)}, s, s / 10},
		"capped TTL":      {[]lock.Option{lock.WithTTL(time.Hour), lock.WithGracePeriod(2 * s)}, 2 * s, s / 5},
		"turned off":      {[]lock.Option{lock.WithTimeToStop(0), lock.WithTTL(20 * s)}, 20 * s, 0},
		"set":             {[]lock.Option{lock.WithTimeToStop(s / 2), lock.WithTTL(20 * s)}, 20 * s, s / 2},
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			l := w.Locker(t)
			for _, opt := range c.opts {
				l = l.With(opt)
			}
			testenv.Release(t, testenv.Acquire(t, l, "first")) // outlasts a grace period
			held := testenv.Acquire(t, l, "n")
			defer testenv.Release(t, held)
			require.Equal(t, c.ttl-testenv.Drift(c.ttl)-c.want, time.Until(held.Deadline()), name)
		})
	}
}

// An outage begins in each phase of the renewals. Its renewals are refused, or never get a reply.
func TestDefaultTimeToStopSurvivesOutageOfThird(t *testing.T) {
	const ms, phases = time.Millisecond, 24
	for name, fault := range map[string]redistest.Action{"refused": loadingReply, "lost": redistest.SwallowReply()} {
		for _, ttl := range []time.Duration{10 * ms, 11 * ms, 22 * ms, 23 * ms, 100 * ms, time.Second, testenv.TTL} {
			t.Run(fmt.Sprint(name, "/", ttl), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var holders sync.WaitGroup
					for phase := range time.Duration(phases) {
						w := testenv.NewWorld(t, true)
						l, at := w.Locker(t, lock.WithTTL(ttl)), ttl+ttl/3*phase/phases
						time.AfterFunc(at, func() { time.AfterFunc(ttl/3, w.Proxy.On(testenv.Renewals, fault).Off) })
						holders.Go(func() { assert.NoError(t, l.Do(t.Context(), "n", workFor(3*ttl)), "phase %d", phase) })
					}
					holders.Wait()
				})
			})
		}
	}
}

// lockKinds return a holder's Locker, and one of the same process that it excludes.
var lockKinds = map[string]func(servers []redis.UniversalClient) (holder, rival *lock.Locker){
	"lock": func(c []redis.UniversalClient) (holder, rival *lock.Locker) {
		l := lock.New(c[0])
		return l, l
	},
	"lingering": func(c []redis.UniversalClient) (holder, rival *lock.Locker) {
		l := lock.New(c[0], lock.WithLinger(time.Millisecond))
		return l, l
	},
	"semaphore": func(c []redis.UniversalClient) (holder, rival *lock.Locker) {
		l := semaphore.New(c[0], 1)
		return l, l
	},
	"reader": func(c []redis.UniversalClient) (holder, rival *lock.Locker) { return rwlock.New(c[0]) },
	"writer": func(c []redis.UniversalClient) (holder, rival *lock.Locker) {
		read, write := rwlock.New(c[0])
		return write, read
	},
	"Redlock": func(c []redis.UniversalClient) (holder, rival *lock.Locker) {
		l := redlock.New(c)
		return l, l
	},
}

// Only renewals fail, so the process could delete its key too soon, or grant it to its own waiter.
func TestTimeToStopOnEveryKindOfLock(t *testing.T) {
	for kind, newLockers := range lockKinds {
		for end, outage := range map[string]time.Duration{
			"expired":     8 * time.Second, // it ends while the holder is stopping
			"broken":      7 * time.Second, // the holder learns of that shortly before its deadline
			"WithMaxHold": 0,
		} {
			t.Run(kind+"/"+end, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var clients []redis.UniversalClient
					for i := range 3 {
						proxy := testenv.NewWorld(t, true).Proxy
						time.AfterFunc(outage, proxy.On(testenv.Renewals, redistest.ReplyError("LOADING")).Off)
						clients = append(clients, clientAt(t, proxy, i))
					}
					holder, rival := newLockers(clients)
					defer testenv.Settle(t, holder)
					defer testenv.Settle(t, rival)
					s := &slowStopper{needs: timeToStop}
					result := goDo(t, holder.With(withTimeToStop, lock.WithMaxHold(15*time.Second)), s.work)
					if end == "broken" {
						require.NoError(t, holder.Break(t.Context(), "n", "stuck"))
					}
					require.False(t, s.overlaps(t, rival, "n"))
					require.ErrorContains(t, <-result, end)
				})
			})
		}
	}
}

func TestDefaultTimeToStopOnEveryKindOfLock(t *testing.T) {
	for kind, newLockers := range lockKinds {
		synctest.Test(t, func(t *testing.T) {
			var clients []redis.UniversalClient
			for i := range 3 {
				clients = append(clients, clientAt(t, testenv.NewWorld(t, true).Proxy, i))
			}
			holder, rival := newLockers(clients)
			defer testenv.Settle(t, holder)
			defer testenv.Settle(t, rival)
			s := &slowStopper{needs: defaultTimeToStop}
			result := goDo(t, holder.With(lock.WithMaxHold(15*time.Second)), s.work)
			require.False(t, s.overlaps(t, rival, "n"), kind)
			require.ErrorIs(t, <-result, lock.ErrLost, kind)
		})
	}
}

// clientAt returns a client of proxy with an address that tells it from Redlock's other nodes.
func clientAt(t *testing.T, proxy *redistest.Proxy, node int) *redis.Client {
	return proxy.Client(t, func(o *redis.Options) { o.Addr = fmt.Sprint("127.0.0.1:", 7000+node) }) // never dialled
}

func TestDefaultTimeToStopOnRealSocket(t *testing.T) {
	t.Parallel()
	const ttl, d = 8 * time.Second, 800 * time.Millisecond
	server := redistest.Start(t, redistest.Redis7)
	proxy := redistest.ProxyTo(t, server.Addr())
	rdb := redis.NewClient(&redis.Options{Addr: proxy.Listen(t), ContextTimeoutEnabled: true})
	defer rdb.Close()
	holder, successor := lock.New(rdb, lock.WithTTL(ttl)), lock.New(server.Client(t))
	defer testenv.Settle(t, holder)
	defer testenv.Settle(t, successor)

	held := testenv.Acquire(t, holder, "n")
	proxy.Silence()
	defer proxy.Heal()
	require.NoError(t, successor.Do(testenv.Within(t), "n", func(context.Context) error {
		assert.GreaterOrEqual(t, time.Since(held.Deadline()), d)
		assert.ErrorIs(t, context.Cause(held.Context()), lock.ErrLost)
		return nil
	}))
	require.ErrorIs(t, held.Release(t.Context()), lock.ErrLost)
}

func TestTimeToStopPassesOnResult(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for _, want := range []error{nil, io.EOF} {
			require.Equal(t, want, w.Locker(t, withTimeToStop).Do(t.Context(), "n", func(context.Context) error {
				time.Sleep(time.Minute)
				return want
			}))
		}
	})
}

// stoppedByOutage returns work that causes an outage, ends it when it is stopped, and returns nil.
// So the key never expires, although the work is unfinished.
func stoppedByOutage(w *testenv.World) func(context.Context) error {
	return func(ctx context.Context) error {
		w.Proxy.Silence()
		<-ctx.Done()
		w.Proxy.Heal()
		return nil
	}
}

func TestTimeToStopNeverReportsStoppedWorkAsSuccess(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t, withTimeToStop)
		require.ErrorIs(t, l.Do(ctx, "n", stoppedByOutage(w)), lock.ErrLost)

		require.ErrorIs(t, l.Once(ctx, "n", time.Hour, stoppedByOutage(w)), lock.ErrLost)
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:n"), "a done mark is stored")

		err := l.Do(ctx, "n", func(ctx context.Context) error { return errors.Join(stoppedByOutage(w)(ctx), io.EOF) })
		require.ErrorIs(t, err, lock.ErrLost)
		require.ErrorIs(t, err, io.EOF)
	})
}

func TestTimeToStopBeginsWithOrdinaryLoss(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		var logs testenv.LogBuffer
		var losses []time.Time
		logged := lock.WithLogger(slog.New(slog.NewTextHandler(&logs, nil)))
		l := w.Locker(t, withTimeToStop, logged, lock.WithObserver(func(e lock.Event) {
			if e.Kind == lock.Lost {
				losses = append(losses, e.At)
			}
		}))
		held := testenv.Acquire(t, l, "n")
		require.NoError(t, stoppedByOutage(w)(held.Context()))
		require.Equal(t, testenv.TTL-testenv.Drift(testenv.TTL)-timeToStop, w.Elapsed())
		time.Sleep(time.Second) // the delayed renewals succeed
		require.False(t, held.Valid())
		require.ErrorIs(t, context.Cause(held.Context()), lock.ErrLost)
		require.ErrorIs(t, held.Release(t.Context()), lock.ErrLost)
		testenv.Settle(t, l)
		require.Equal(t, []time.Time{held.Deadline()}, losses)
		require.Contains(t, logs.String(), "lock: lost")
	})
}

func TestTimeToStopLetsLeaderRejoin(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		terms := 0
		require.NoError(t, leader.Run(t.Context(), w.Locker(t, withTimeToStop), "n", func(ctx context.Context) error {
			if terms++; terms == 1 {
				return stoppedByOutage(w)(ctx)
			}
			return nil
		}))
		require.Equal(t, 2, terms)
	})
}

func TestTimeToStopKeepsLeadersApart(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := &slowStopper{needs: timeToStop}
		ctx, shutDown := context.WithCancel(t.Context())
		result, l := make(chan error), w.Locker(t, withTimeToStop)
		go func() { result <- leader.Run(ctx, l, "n", s.work) }()
		time.Sleep(time.Minute)
		w.Proxy.Silence()
		require.False(t, s.overlaps(t, w.Direct(t), "n"))
		w.Proxy.Heal()
		time.Sleep(time.Minute)
		require.True(t, s.running.Load(), "the former leader has not rejoined")
		shutDown()
		require.NoError(t, <-result)
	})
}

func TestTimeToStopComesBeforeMaxHold(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := &slowStopper{needs: timeToStop}
		result := goDo(t, w.Locker(t, lock.WithMaxHold(time.Minute), withTimeToStop), s.work)
		require.False(t, s.overlaps(t, w.Direct(t), "n"))
		require.InDelta(t, 60, w.Elapsed().Seconds(), 1)
		require.ErrorIs(t, <-result, lock.ErrLost)
	})
}

// The last caller inherits a lease that was acquired, and last renewed, before its own grant.
func TestTimeToStopAfterHandoffs(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l, s := w.Locker(t, withTimeToStop), &slowStopper{needs: timeToStop}
		first := testenv.Acquire(t, l, "n")
		inherit := func(fn func(context.Context) error) <-chan error {
			return goDo(t, l, func(ctx context.Context) error {
				held, _ := lock.FromContext(ctx)
				assert.True(t, testenv.SameLease(first, held), "no handoff")
				return fn(ctx)
			})
		}
		quick := inherit(func(ctx context.Context) error {
			time.Sleep(400 * time.Millisecond)
			w.Proxy.Silence()
			return ctx.Err()
		})
		last := inherit(s.work)
		time.Sleep(400 * time.Millisecond)
		testenv.Release(t, first)
		defer w.Proxy.Heal()
		require.NoError(t, <-quick)
		synctest.Wait()
		require.False(t, s.overlaps(t, w.Direct(t), "n"))
		require.ErrorIs(t, <-last, lock.ErrLost)
	})
}

// A strict semaphore cannot restore its key, so the grace period has to cover the time to stop.
func TestTimeToStopWithReducedTTL(t *testing.T) {
	const period = 3 * time.Second
	for _, flushed := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			l := semaphore.New(w.Client, 1, lock.WithGracePeriod(period), lock.WithTimeToStop(period/4))
			successor := semaphore.New(redistest.MiniClient(t, w.Mini), 1, lock.WithGracePeriod(period))
			defer testenv.Settle(t, l)
			defer testenv.Settle(t, successor)
			s := &slowStopper{needs: period / 4}
			result := goDo(t, l, s.work)
			time.Sleep(period + 100*time.Millisecond)
			w.Proxy.Silence()
			defer w.Proxy.Heal()
			if flushed {
				w.Mini.FlushAll()
			}
			require.False(t, s.overlaps(t, successor, "n"))
			require.ErrorIs(t, <-result, lock.ErrLost)
		})
	}
}

func TestTimeToStopBeforeLongerKeyExpires(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := &slowStopper{needs: timeToStop}
		l := w.Locker(t, withTimeToStop, lock.WithMinHold(time.Hour), lock.WithRetryWindow(20*time.Second))
		result := goCall(func() error { return l.TryDo(t.Context(), "n", s.work) })
		w.Proxy.RefuseAll()
		defer w.Proxy.Heal()
		time.Sleep(37 * time.Second)
		require.False(t, s.overlaps(t, w.Direct(t), "n"))
		require.InDelta(t, 40, w.Elapsed().Seconds(), 1)
		require.ErrorIs(t, <-result, lock.ErrLost)
	})
}

// workFor returns work that takes d, and that returns nil even if it is stopped.
func workFor(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error {
		sched.Sleep(ctx, d)
		return nil
	}
}

// An outage begins in each phase of the renewals, of which the worst is just before one is due.
func TestTimeToStopShortensOutageSurvived(t *testing.T) {
	const ms, phases = time.Millisecond, 12
	for name, begin := range outages {
		for _, c := range []struct {
			ttl, d, outage time.Duration
			survives       bool
		}{
			{testenv.TTL, 0, 5800 * ms, true},
			{testenv.TTL, timeToStop, testenv.TTL / 3, true},
			{testenv.TTL, timeToStop, 5800 * ms, false},
			{testenv.TTL + 2*timeToStop, timeToStop, 5800 * ms, true},
		} {
			t.Run(fmt.Sprintf("%s %v", name, c), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var holders sync.WaitGroup
					var stopped atomic.Int32
					for phase := range time.Duration(phases) {
						w := testenv.NewWorld(t, true)
						l, at := w.Locker(t, lock.WithTTL(c.ttl), lock.WithTimeToStop(c.d)), c.ttl/3*(phase+1)/phases
						time.AfterFunc(at, func() { begin(w.Proxy) })
						time.AfterFunc(at+c.outage, w.Proxy.Heal)
						holders.Go(func() {
							if l.Do(t.Context(), "n", workFor(2*c.ttl)) != nil {
								stopped.Add(1)
							}
						})
					}
					holders.Wait()
					require.Equal(t, c.survives, stopped.Load() == 0, "%d holders were stopped", stopped.Load())
				})
			})
		}
	}
}

// unansweredRenewals is a Store that replies only to the renewals that have a delay in replies.
type unansweredRenewals struct {
	lock.Store
	replies chan time.Duration
	count   atomic.Int32 // of the renewals since the last reply
}

func (s *unansweredRenewals) Renew(
	ctx context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error),
) {
	select {
	case delay := <-s.replies:
		time.Sleep(delay)
		s.count.Store(0)
		s.Store.Renew(ctx, rs, done)
	default:
		s.count.Add(1)
	}
}

func TestTimeToStopKeepsAllRenewalAttempts(t *testing.T) {
	for _, ttl := range []time.Duration{3 * time.Second, testenv.TTL} {
		for _, d := range []time.Duration{0, ttl / 10, ttl / 4} {
			synctest.Test(t, func(t *testing.T) {
				store := &unansweredRenewals{Store: locktest.New(t)}
				l := lock.NewWithStore(store, lock.WithTTL(ttl), lock.WithTimeToStop(d))
				lk := testenv.Acquire(t, l, "n")
				time.Sleep(time.Until(lk.Deadline()) - ttl/30) // jitter can make room for a seventh
				require.EqualValues(t, 6, store.count.Load(), "TTL %v, time to stop %v", ttl, d)
				testenv.Release(t, lk)
			})
		}
	}
}

// Only the latest reply decides whether the link counts as slow.
func TestTimeToStopResendsSoonerOnlyAfterPromptReply(t *testing.T) {
	const ttl, limit = 9 * time.Second, time.Second
	for _, c := range []struct {
		replies  []time.Duration
		attempts int32
	}{
		{[]time.Duration{limit - 1}, 6},
		{[]time.Duration{limit + 1}, 4},
		{[]time.Duration{limit + 1, 0}, 6},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := &unansweredRenewals{Store: locktest.New(t), replies: make(chan time.Duration, 1)}
			lk := testenv.Acquire(t, lock.NewWithStore(store, lock.WithTTL(ttl), lock.WithTimeToStop(ttl/4)), "n")
			for _, delay := range c.replies {
				store.replies <- delay
				for before := lk.Deadline(); lk.Deadline().Equal(before); {
					time.Sleep(10 * time.Millisecond)
				}
			}
			time.Sleep(time.Until(lk.Deadline()) - ttl/30)
			require.Equal(t, c.attempts, store.count.Load(), "after replies in %v", c.replies)
			testenv.Release(t, lk)
		})
	}
}

func holdFor(t *testing.T, l *lock.Locker, name string, d time.Duration) {
	t.Helper()
	lk := testenv.Acquire(t, l, name)
	time.AfterFunc(d, func() { assert.NoError(t, lk.Release(t.Context())) })
}

// Probes take all idle connections, so the next renewal and the application would wait for them.
func TestTimeToStopCausesNoProbesOnSlowLink(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ ttl, roundTrip time.Duration }{
		{time.Second, 110 * ms}, {time.Second, 320 * ms}, {2 * time.Second, 480 * ms}, {9 * time.Second, 700 * ms},
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, lock.WithTTL(c.ttl), lock.WithTimeToStop(c.ttl/4))
			work := func(ctx context.Context) error {
				before := w.Proxy.Count(redistest.Cmd("PTTL"))
				err := workFor(2 * c.ttl)(ctx)
				assert.Equal(t, before, w.Proxy.Count(redistest.Cmd("PTTL")), "probes with %+v", c)
				return err
			}
			require.NoError(t, l.Do(t.Context(), "n", work)) // connects, and loads the scripts
			w.Proxy.Latency(c.roundTrip)
			require.NoError(t, l.Do(t.Context(), "n", work), "%+v", c)
			holdFor(t, w.Direct(t), "n", 3*c.ttl)
			require.NoError(t, l.Do(t.Context(), "n", work), "after waiting: %+v", c)
		})
	}
}

// A NAT silently drops all connections of a full pool, so a renewal must probe, and wait
// until a probe has closed one. go-redis keeps its pool's timers in a sync.Pool, which must be
// emptied between bubbles, so this test cannot be parallel.
func TestTimeToStopSurvivesDroppedConnections(t *testing.T) {
	const ttl, poolSize = 3 * time.Second, 20
	dropTimers := func() { runtime.GC(); runtime.GC() }
	defer dropTimers()
	for i := range testenv.Scale(40, 16) { // the renewals have jitter
		dropTimers()
		synctest.Test(t, func(t *testing.T) {
			w := testenv.NewWorld(t, i%2 == 0)
			w.Proxy.Latency(time.Millisecond)
			rdb := w.Proxy.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled, o.PoolSize = w.Inline, poolSize })
			var pings sync.WaitGroup
			for range poolSize {
				pings.Go(func() { assert.NoError(t, rdb.Ping(t.Context()).Err()) })
			}
			pings.Wait()
			l := lock.New(rdb, lock.WithTTL(ttl), lock.WithTimeToStop(ttl/4))
			defer testenv.Settle(t, l)
			if i%4 >= 2 { // the time that a waiter sleeps must not pass for a slow reply
				holdFor(t, w.Direct(t), "a", 400*time.Millisecond)
			}
			assert.NoError(t, l.DoAll(t.Context(), []string{"a", "b"}, func(ctx context.Context) error {
				w.Proxy.HalfOpen()
				return workFor(ttl)(ctx)
			}))
		})
	}
}

// Only the renewals of one name fail, as when its shard is unreachable.
func TestTimeToStopCoversEveryLockOfDoAll(t *testing.T) {
	for _, name := range []string{"a", "b"} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			s, l := &slowStopper{needs: timeToStop}, w.Locker(t, withTimeToStop)
			result := goCall(func() error { return l.DoAll(t.Context(), []string{"a", "b"}, s.work) })
			w.Proxy.On(redistest.All(testenv.Renewals, redistest.Arg("lock:"+name)), redistest.ReplyError("LOADING"))
			require.False(t, s.overlaps(t, w.Direct(t), name))
			require.ErrorIs(t, <-result, lock.ErrLost)
		})
	}
}

// The permit is acquired after the lock's last renewal, so the outer lease ends first.
func TestTimeToStopCoversNestedLocks(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s, permits := &slowStopper{needs: timeToStop}, semaphore.New(w.Client, 2, withTimeToStop)
		defer testenv.Settle(t, permits)
		result := goDo(t, w.Locker(t, withTimeToStop), func(ctx context.Context) error {
			time.Sleep(5 * time.Second)
			return permits.Do(ctx, "pool", s.work)
		})
		time.Sleep(5500 * time.Millisecond)
		w.Proxy.Silence()
		defer w.Proxy.Heal()
		require.False(t, s.overlaps(t, w.Direct(t), "n"))
		require.ErrorIs(t, <-result, lock.ErrLost)
	})
}

// These tests cover the limits of WithTimeToStop, and what the option must leave unchanged.

func TestTimeToStopIsAtMostQuarterOfTTL(t *testing.T) {
	for _, c := range []struct {
		grace, longest time.Duration
		want           string
	}{
		{0, timeToStop, "WithTimeToStop: 2.500000001s needs a TTL of at least 10.001s"},
		{4 * time.Second, time.Second, "WithTimeToStop: 1.000000001s needs a TTL and a grace period of at least 4.001s"},
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			ctx, l := t.Context(), w.Locker(t, lock.WithGracePeriod(c.grace), lock.WithTimeToStop(c.longest+1))
			never := func(context.Context) error { panic("the function ran") }
			_, resumeErr := l.Resume(ctx, "token:n")
			for _, err := range []error{
				l.Do(ctx, "n", never), l.With(lock.WithRetryWindow(time.Minute)).TryDo(ctx, "n", never), resumeErr,
				l.DoAll(ctx, []string{"a", "b"}, never), l.Once(ctx, "n", time.Hour, never), leader.Run(ctx, l, "n", never),
			} {
				require.ErrorContains(t, err, c.want)
			}
			require.Empty(t, w.Proxy.Commands())
			require.Zero(t, w.Elapsed())
			require.NoError(t, l.With(lock.WithTimeToStop(c.longest)).Do(ctx, "n", workFor(time.Minute)))
		})
	}
}

func TestTimeToStopIsIgnoredByClaims(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t, lock.WithTimeToStop(time.Hour))
		for _, token := range []string{"", "own"} {
			for _, ttl := range []time.Duration{time.Second, time.Minute} {
				claim := testenv.Must(l.Claim(ctx, "n", token, ttl))
				require.Equal(t, ttl-testenv.Drift(ttl), time.Until(claim.Deadline))
				require.Equal(t, claim, testenv.Must(l.ExtendClaim(ctx, "n", claim.Token, ttl)))
				require.NoError(t, l.ReleaseClaim(ctx, "n", claim.Token))
			}
		}
	})
}

func TestTimeToStopIsIgnoredByTickets(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		ctx, l := t.Context(), w.Locker(t)
		var lifetimes []time.Duration
		for _, sender := range []*lock.Locker{l, l.With(withTimeToStop)} {
			ticket := testenv.Must(testenv.Acquire(t, sender, "n").Handover(ctx))
			lifetimes = append(lifetimes, w.Mini.TTL("lock:n"))
			require.NoError(t, l.With(lock.WithTimeToStop(time.Hour)).ReleaseTicket(ctx, ticket))
		}
		require.Equal(t, lifetimes[0], lifetimes[1])
	})
}

func TestTimeToStopLeavesUsableLeaseAfterSlowReply(t *testing.T) {
	const ms, ttl = time.Millisecond, time.Second
	for delay, left := range map[time.Duration]time.Duration{480 * ms: 258 * ms, 495 * ms: 738 * ms} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Proxy.On(testenv.SetNX, redistest.DelayReply(delay))
			w.Proxy.On(testenv.Renewals, redistest.ReplyError("LOADING"))
			held := testenv.Acquire(t, w.Locker(t, lock.WithTTL(ttl), lock.WithTimeToStop(ttl/4)), "n")
			defer testenv.Release(t, held)
			require.Equal(t, left, time.Until(held.Deadline()))
		})
	}
}

// A lease from the wait queue counts from the waiter's last check, which can be long ago.
func TestTimeToStopLeavesUsableLeaseAfterAnyWait(t *testing.T) {
	const ttl = 400 * time.Millisecond
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.On(testenv.Renewals, redistest.ReplyError("LOADING"))
		other, l := w.Direct(t), w.Locker(t, lock.WithTTL(ttl), lock.WithTimeToStop(ttl/4))
		for wait := ttl / 10; wait < 4*ttl; wait += ttl / 10 {
			first := testenv.Acquire(t, other, "n")
			waiter := testenv.Wait(t, l, "n")
			time.Sleep(wait)
			testenv.Release(t, first)
			held := waiter.Lock(t)
			left := time.Until(held.Deadline())
			require.NoError(t, held.Release(t.Context()))
			require.Greater(t, left, ttl/4, "after %v", wait)
		}
	})
}

func TestTimeToStopFollowsExtendedDeadline(t *testing.T) {
	const ttl = time.Minute
	for grace, want := range map[time.Duration]time.Duration{
		0: ttl, 2 * ttl: ttl, ttl: ttl - testenv.Drift(ttl) - timeToStop,
	} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			held := testenv.Acquire(t, w.Locker(t, withTimeToStop, lock.WithGracePeriod(grace)), "n")
			defer testenv.Release(t, held)
			require.NoError(t, held.Extend(t.Context(), ttl))
			require.WithinRange(t, held.Deadline(), time.Now().Add(want), time.Now().Add(want+5*time.Millisecond))
			require.Greater(t, w.Mini.TTL("lock:n"), want+timeToStop)
		})
	}
}

// The alert on late renewals, and a caller that plans its retry, need the time that the key has left.
func TestTimeToStopIsPartOfReportedTimeLeft(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		least := testenv.TTL
		l := w.Locker(t, withTimeToStop, lock.WithOwner("me"), lock.WithObserver(func(e lock.Event) {
			if e.Kind == lock.Renewed {
				least = min(least, e.Left)
			}
		}))
		result := goDo(t, l, workFor(time.Minute))
		_, err := l.TryAcquire(t.Context(), "n")
		require.NoError(t, <-result)
		testenv.Settle(t, l)
		refusal, ok := errors.AsType[*lock.Error](err)
		require.True(t, ok)
		require.Equal(t, testenv.TTL-testenv.Drift(testenv.TTL), refusal.Holder.Remaining)
		require.InDelta(t, 2./3, least.Seconds()/testenv.TTL.Seconds(), 0.03)
	})
}

// The function releases the lock in an outage, and keeps running.
func TestTimeToStopIsNoOverrun(t *testing.T) {
	for runs, want := range map[time.Duration]error{testenv.TTL - timeToStop/2: nil, testenv.TTL: lock.ErrLost} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			defer w.Proxy.Heal()
			held := testenv.Acquire(t, w.Locker(t, withTimeToStop), "n")
			require.ErrorIs(t, held.Do(func(context.Context) error {
				w.Proxy.RefuseAll()
				require.Error(t, held.Release(t.Context()))
				time.Sleep(runs - w.Elapsed())
				return nil
			}), want)
		})
	}
}

// The release begins before the deadline, and reaches Redis after it. Expiry cannot explain
// a missing key yet, so that is a loss unless a grace period has kept others out.
func TestTimeToStopDoesNotExplainMissingKey(t *testing.T) {
	for grace, want := range map[time.Duration]error{0: lock.ErrLost, testenv.TTL: nil} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			held := testenv.Acquire(t, w.Locker(t, withTimeToStop, lock.WithGracePeriod(grace)), "n")
			refusing := w.Proxy.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError(testenv.OutOfMemory))
			w.Mini.FlushAll()
			time.Sleep(time.Until(held.Deadline()) - 50*time.Millisecond)
			time.AfterFunc(100*time.Millisecond, refusing.Off)
			require.ErrorIs(t, held.Release(t.Context()), want)
		})
	}
}

// Redis returns empty while the job is stopping, so only the release can store its minimum hold.
func TestTimeToStopKeepsMinHoldThroughRestart(t *testing.T) {
	for needs, kept := range map[time.Duration]bool{timeToStop - time.Millisecond: true, timeToStop: false} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			w.Replicate(t)
			l := w.Locker(t, withTimeToStop, lock.WithGracePeriod(testenv.TTL), lock.WithMinHold(time.Hour))
			w.Proxy.On(testenv.Renewals, redistest.ReplyError("LOADING"))
			held := testenv.Acquire(t, l, "n")
			w.Mini.FlushAll()
			require.ErrorIs(t, held.Do((&slowStopper{needs: needs}).work), lock.ErrLost)
			testenv.Settle(t, l)
			require.Equal(t, kept, w.Mini.TTL("lock:n") > 59*time.Minute)
		})
	}
}
