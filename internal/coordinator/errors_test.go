package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

func TestAcquireReportsErrorOfQueueHead(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithMaxWait(3*time.Second))
		lk := testenv.Acquire(t, w.Direct(t), "held")
		for _, waiter := range testenv.Waiters(t, l, "held", 3) {
			<-waiter.Result
			require.ErrorIs(t, waiter.Err, lock.ErrHeld)
			require.NotErrorIs(t, waiter.Err, context.DeadlineExceeded)
		}
		testenv.Release(t, lk)
		w.Proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"),
			redistest.ReplyError("LOADING Redis is loading the dataset in memory"))
		for _, waiter := range testenv.Waiters(t, l, "loading", 3) {
			<-waiter.Result
			require.NotErrorIs(t, waiter.Err, lock.ErrHeld, "the holder is unknown")
			require.ErrorContains(t, waiter.Err, "LOADING")
		}
		w.Proxy.Heal()
	})
}

func TestAcquireBacksOffAndRecoversAfterErrors(t *testing.T) {
	for _, reply := range []string{"READONLY You can't write against a read only replica.", ""} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t)
			testenv.Release(t, testenv.Acquire(t, l, "n"))
			var rule *redistest.Rule
			if reply == "" {
				w.Proxy.RefuseAll()
			} else {
				rule = w.Proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"), redistest.ReplyError(reply))
			}
			ws := testenv.Waiters(t, l, "n", 100)
			n := w.Commands()
			time.Sleep(5 * time.Second)
			require.LessOrEqual(t, w.Commands()-n, 60)
			w.Proxy.Heal()
			if rule != nil {
				rule.Off()
			}
			start := time.Now()
			for _, waiter := range ws {
				testenv.Release(t, waiter.Lock(t))
			}
			require.LessOrEqual(t, time.Since(start), 2*time.Second)
		})
	}
}

// causes are context causes that could be mistaken for the result of a command.
var causes = []error{
	redis.Nil, redis.ErrClosed, redis.ErrPoolTimeout, io.EOF,
	testenv.Reply("WRONGTYPE Operation against a key"), testenv.Reply("NOSCRIPT No"),
	lock.ErrHeld, lock.ErrLost, lock.ErrReleased, lock.ErrStale,
	&lock.Error{Op: "hold", Name: "another", Err: lock.ErrLost},
}

// sentinelsOf returns the sentinels that err matches.
func sentinelsOf(err error) (matched []error) {
	for _, s := range []error{lock.ErrHeld, lock.ErrLost, lock.ErrReleased, lock.ErrStale, lock.ErrUnknown} {
		if errors.Is(err, s) {
			matched = append(matched, s)
		}
	}
	return matched
}

func TestContextCauseNotMistakenForReply(t *testing.T) {
	testenv.WithEachSetNX(t, func(t *testing.T, w *testenv.World, opts ...lock.Option) {
		l, failing := w.Locker(t), w.Locker(t, opts...)
		lk := testenv.Acquire(t, l, "held")
		require.NoError(t, lk.Extend(t.Context(), testenv.TTL))
		unknown := []error{lock.ErrUnknown}
		for _, cause := range causes {
			var deadline time.Time
			silently := func(do func() error) {
				w.Proxy.Cut()
				w.Proxy.Heal()
				require.NoError(t, lk.Extend(t.Context(), testenv.TTL))
				for w.Client.Ping(t.Context()).Err() != nil { // evicts the closed connections
				}
				deadline = lk.Deadline()
				w.Proxy.Silence() // affects the open connections
				err := do()
				require.Equal(t, unknown, sentinelsOf(err), "%v", cause)
				require.ErrorIs(t, err, context.Canceled)
			}
			silently(func() error { return lk.Extend(testenv.CancelAfter(t, 100*time.Millisecond, cause), time.Hour) })
			require.Equal(t, deadline, lk.Deadline(), "%v", cause)
			silently(func() error {
				_, err := failing.TryAcquire(testenv.CancelAfter(t, 100*time.Millisecond, cause), "free")
				return err
			})
			w.Proxy.Cut()
			w.Proxy.Heal()
			testenv.Settle(t, failing) // or its rollback could take the only open connection from the next call
			silently(func() error {
				return lock.Fence(1).Set(testenv.CancelAfter(t, 100*time.Millisecond, cause), w.Client, "value", "x")
			})
			w.Proxy.Cut()
			w.Proxy.Heal()
			other := testenv.Acquire(t, l, "other")
			silently(func() error { return other.Release(testenv.CancelAfter(t, 100*time.Millisecond, cause)) })
			w.Proxy.Cut()
			w.Proxy.Heal()
			require.NoError(t, other.Release(t.Context()), "%v", cause)
			require.True(t, lk.Valid(), "%v", cause)
			time.Sleep(testenv.TTL) // lets the cleanup finish
			require.False(t, w.Mini.Exists("lock:free"), "%v", cause)
			require.False(t, w.Mini.Exists("lock:other"), "%v", cause)
		}
		testenv.Release(t, lk)
	})
}

func TestContextOfLostLockDoesNotMarkOtherLost(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		for range 2 { // the context ends while the command is in flight, or has ended before
			a, b := testenv.Acquire(t, l, "a"), testenv.Acquire(t, l, "b")
			require.NoError(t, b.Extend(t.Context(), testenv.TTL))
			w.Mini.Del("lock:a")
			// The argument is an hour plus the time to stop and the drift allowance, in
			// milliseconds.
			silent := w.Proxy.On(redistest.Arg(`3637377`), redistest.SwallowReply())
			cut := time.AfterFunc(600*time.Millisecond, func() { _ = a.Extend(context.Background(), testenv.TTL) })
			err := b.Extend(a.Context(), time.Hour) // meanwhile a is found to be lost
			cut.Stop()
			silent.Off()
			require.Error(t, err)
			require.NotErrorIs(t, err, lock.ErrLost)
			require.ErrorIs(t, err, context.Canceled)
			require.True(t, b.Valid())
			require.Error(t, a.Context().Err())
			require.NotErrorIs(t, b.Extend(a.Context(), time.Hour), lock.ErrLost)
			require.NotErrorIs(t, l.Do(a.Context(), "c", func(context.Context) error { panic("ran") }), lock.ErrLost)
			require.NoError(t, b.Release(a.Context()))
			require.False(t, w.Mini.Exists("lock:b"))
			require.ErrorIs(t, a.Release(t.Context()), lock.ErrLost)
		}
	})
}

func TestAcquireHidesContextErrorOfOtherWaiter(t *testing.T) {
	why := errors.New("why")
	for _, cause := range []error{why, lock.ErrHeld} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Wrapped(t)
			acquired := testenv.Acquire(t, l, "warm")
			testenv.Release(t, acquired)
			w.Proxy.Silence()
			first := make(chan error)
			go func() { _, err := l.Acquire(testenv.CancelAfter(t, 500*time.Millisecond, cause), "n"); first <- err }()
			require.Eventually(t, func() bool {
				return w.Proxy.Count(redistest.Arg("lock:n")) > 0
			}, time.Second, time.Millisecond)
			ctx, cancel := context.WithTimeout(context.Background(), 700*time.Millisecond)
			defer cancel()
			_, err := l.Acquire(ctx, "n")
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.NotErrorIs(t, err, context.Canceled)
			require.NotErrorIs(t, err, why)
			require.NotErrorIs(t, err, lock.ErrHeld, "the lock is free")
			require.ErrorIs(t, <-first, context.Canceled)
			w.Proxy.Cut()
			w.Proxy.Heal()
		})
	}
}

func TestTryAcquireBargingObeysMaxWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		testenv.Release(t, testenv.Acquire(t, l, "n"))
		w.Proxy.Silence()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		go func() { _, _ = l.Acquire(ctx, "n") }()
		time.Sleep(2500 * time.Millisecond)
		start := time.Now()
		_, err := l.With(lock.WithMaxWait(200*time.Millisecond)).TryAcquire(context.Background(), "n")
		require.Error(t, err)
		require.LessOrEqual(t, time.Since(start), time.Second, "one attempt")
		<-ctx.Done()
		w.Proxy.Cut()
		w.Proxy.Heal()
	})
}

func TestAcquireAttemptsOnceWhenMaxWaitShorterThanYield(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := testenv.WithoutQueue(t, w.Client)
		lk := testenv.Acquire(t, l, "n")
		foreign := testenv.Wait(t, testenv.WithoutQueue(t, redistest.MiniClient(t, w.Mini)), "n")
		synctest.Wait() // the remote waiter has subscribed
		w.Proxy.Latency(20 * time.Millisecond)
		testenv.Release(t, lk)
		sent := w.Commands()
		_, err := l.With(lock.WithMaxWait(time.Millisecond)).Acquire(t.Context(), "n")
		require.Error(t, err)
		require.Greater(t, w.Commands(), sent)
		testenv.Release(t, foreign.Lock(t))
	})
}

// A subscriber makes the releasing process yield, but never takes the lock.
func TestAcquireSkipsYieldThatOutlastsDeadline(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := testenv.WithoutQueue(t, w.Client)
		lk := testenv.Acquire(t, l, "n")
		other := lock.NewStore(redistest.MiniClient(t, w.Mini))
		defer other.Wait(t.Context())
		stop := testenv.Must(other.Listen(t.Context(), driver.Key{Lock: "lock:n"}, func(string) {}))
		defer stop()
		testenv.Release(t, lk)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		lk, err := l.Acquire(ctx, "n")
		require.NoError(t, err)
		testenv.Release(t, lk)
	})
}

// several is an uncomparable error type, such as validation libraries return.
type several []error

func (s several) Error() string { return fmt.Sprint([]error(s)) }

func (s several) Unwrap() []error { return s }

func TestUncomparableContextCauseNotMistakenForReply(t *testing.T) {
	testenv.WithEachSetNX(t, func(t *testing.T, w *testenv.World, opts ...lock.Option) {
		l := w.Hooked(t, testenv.Hook(func(ctx context.Context, _ redis.Cmder, send func() error) error {
			result := make(chan error, 1)
			go func() { result <- send() }()
			select {
			case err := <-result:
				return err
			case <-ctx.Done():
				<-result
				return context.Cause(ctx)
			}
		}), opts...)
		w.Proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"), redistest.SwallowReply())
		for i := range 20 { // the socket's deadline may strike before the context's timer
			ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second/2, several{redis.Nil})
			_, err := l.TryAcquire(ctx, fmt.Sprint("n", i))
			cancel()
			require.ErrorIs(t, err, lock.ErrUnknown)
			require.NotErrorIs(t, err, lock.ErrHeld, "the lock is free")
		}
		w.Proxy.Heal()
	})
}

// The end of the wait falls at every point of a check, and of the first tries.
func TestAcquireReportsHeldWhenWaitEndsDuringCheck(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		defer testenv.Release(t, lk)
		for _, l := range []*lock.Locker{w.Locker(t), testenv.WithoutQueue(t, w.Client)} {
			w.Proxy.Latency(70 * time.Millisecond)
			for wait := 400 * time.Millisecond; wait < 2*time.Second; wait += 30 * time.Millisecond {
				start := time.Now()
				for _, waiter := range testenv.Waiters(t, l.With(lock.WithMaxWait(wait)), "n", 2) {
					<-waiter.Result
					require.Equal(t, []error{lock.ErrHeld}, sentinelsOf(waiter.Err),
						"WithMaxWait(%v): %v", wait, waiter.Err)
				}
				require.InDelta(t, wait, time.Since(start), float64(21*time.Millisecond))

				ctx, cancel := context.WithTimeout(t.Context(), wait)
				_, err := l.Acquire(ctx, "n")
				cancel()
				require.Equal(t, []error{lock.ErrHeld}, sentinelsOf(err), "deadline of %v: %v", wait, err)
				require.ErrorIs(t, err, context.DeadlineExceeded)
			}
		}
	})
}

func TestAcquireCompletesConfirmationAfterMaxWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.Locker(t, lock.WithMaxWait(3*time.Second)), "n")
		time.Sleep(2900 * time.Millisecond)
		w.Proxy.On(testenv.Runs("enter"), redistest.DelayReply(200*time.Millisecond))
		testenv.Release(t, lk)
		testenv.Release(t, waiter.Lock(t))
	})
}

func TestAcquireAnsweredByOwnOptions(t *testing.T) {
	for name, c := range map[string]struct {
		option lock.Option
		want   error
	}{
		"grace period": {lock.WithGracePeriod(testenv.TTL), lock.ErrGracePeriod},
		"replicas":     {lock.WithReplicas(2), lock.ErrNotReplicated},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				w.Replicate(t)
				l := w.Locker(t, lock.WithMaxWait(time.Second))
				refused := testenv.Waiters(t, l.With(c.option, lock.WithMaxWait(5*time.Second)), "n", 2)
				ok := func(context.Context) error { return nil }
				require.NoError(t, l.Do(t.Context(), "n", ok))
				require.NoError(t, l.DoAll(t.Context(), []string{"m", "n"}, ok))
				require.Less(t, w.Elapsed(), 100*time.Millisecond)
				for _, waiter := range refused {
					<-waiter.Result
					require.ErrorIs(t, waiter.Err, c.want)
				}
			})
		})
	}
}

func TestAcquireAnsweredByOwnGracePeriod(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Replicate(t)
		l := w.Locker(t)
		long := testenv.Wait(t, l.With(lock.WithGracePeriod(time.Minute)), "n")
		short := l.With(lock.WithGracePeriod(time.Second))
		lk := testenv.Acquire(t, short, "n")
		require.Equal(t, time.Second, w.Elapsed())

		next := testenv.Wait(t, short, "n") // must become the head of the right queue
		w.Mini.Del("lock:n")
		<-lk.Context().Done()
		testenv.Release(t, next.Lock(t))
		testenv.Release(t, long.Lock(t))
	})
}

// The refusal of the first caller's fence comes when the second stops waiting.
func TestAcquireHidesPermanentErrorOfOtherWaiter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Mini.HSet(schema.FenceKey("", "n"), "field", "value")
		l := w.Locker(t)
		refusal := w.Proxy.On(testenv.Runs("acquire"), redistest.HoldReply())
		fenced := testenv.Wait(t, l.With(lock.WithOwner("a"), lock.WithFencing()), "n")
		plain := testenv.Waiters(t, l.With(lock.WithMaxWait(100*time.Millisecond)), "n", 2)
		w.Proxy.On(testenv.SetNX, redistest.DelayReply(200*time.Millisecond))
		refusal.Off()
		<-fenced.Result
		require.ErrorContains(t, fenced.Err, "WRONGTYPE")
		testenv.Release(t, plain[0].Lock(t))
		if lk := <-plain[1].Result; lk != nil {
			testenv.Release(t, lk)
		}
		require.NotContains(t, fmt.Sprint(plain[1].Err), "WRONGTYPE")
	})
}

func TestAcquireAnsweredByOwnReplicas(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Replicate(t)
		l := w.Locker(t, lock.WithMaxWait(time.Second))
		two := testenv.Wait(t, l.With(lock.WithReplicas(2), lock.WithMaxWait(5*time.Second)), "n")
		testenv.Release(t, testenv.Acquire(t, l.With(lock.WithReplicas(1)), "n"))
		require.Less(t, w.Elapsed(), 100*time.Millisecond)
		<-two.Result
		require.ErrorIs(t, two.Err, lock.ErrNotReplicated)
	})
}

func TestAcquireFailsFastOnBadPassword(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7, "--requirepass", "secret")
	for password, pattern := range map[string]string{"wrong": "WRONGPASS", "": "(NOAUTH|unauthenticated)"} {
		for _, inline := range []bool{false, true} {
			for _, option := range []lock.Option{lock.WithFencing(), lock.WithClockFencing(), lock.WithOwner("me")} {
				// Each call has its own client. Redis closes the connection after a protocol
				// error, and a command that reused it in that instant would be in doubt.
				rdb := server.Client(t, func(o *redis.Options) {
					o.Password, o.ContextTimeoutEnabled = password, inline
				})
				// Acquire must return although its context never ends.
				_, err := lock.New(rdb, option).Acquire(t.Context(), "n")
				require.Regexp(t, pattern, err)
				require.NotErrorIs(t, err, lock.ErrUnknown)
			}
		}
	}
}

// Redis uses a different error text for long commands from an unauthenticated
// client.
func TestAcquireStopsWaitingWhenPasswordRequired(t *testing.T) {
	for _, inline := range []bool{false, true} {
		server := redistest.Start(t, redistest.Redis7)
		admin := server.Client(t)
		lk := testenv.Acquire(t, lock.New(admin), "n")
		waiter := lock.New(server.Client(t, func(o *redis.Options) { o.ContextTimeoutEnabled = inline }))
		result := make(chan error, 1)
		go func() {
			_, err := waiter.Acquire(t.Context(), "n")
			result <- err
		}()
		_, queue := schema.LockAndQueueKeys("", "n")
		require.Eventually(t, func() bool {
			return admin.Exists(t.Context(), queue).Val() > 0
		}, 10*time.Second, time.Millisecond)
		require.NoError(t, admin.ConfigSet(t.Context(), "requirepass", "new").Err())
		require.NoError(t, admin.Do(t.Context(), "CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes").Err())
		require.Regexp(t, "NOAUTH|unauthenticated", <-result)
		testenv.Release(t, lk)
	}
}
