package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestAcquireStopsWaitingOnCancel(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		defer testenv.Release(t, lk)
		ctx, cancel := context.WithCancelCause(t.Context())
		why := errors.New("why")
		done := make(chan error)
		go func() {
			_, err := w.Locker(t).Acquire(ctx, "n")
			done <- err
		}()
		time.Sleep(5 * time.Second)
		synctest.Wait() // the waiter sleeps between two tries
		cancel(why)
		err := <-done
		require.Equal(t, 5*time.Second, w.Elapsed())
		require.ErrorIs(t, err, context.Canceled)
		require.ErrorIs(t, err, why)
		require.ErrorIs(t, err, lock.ErrHeld)
	})
}

func TestAcquireLimitsPolling(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := w.Locker(t).Acquire(ctx, "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		testenv.Release(t, lk)
		require.Less(t, w.Proxy.Count(redistest.Any()), 60*9, "a pause is a fifth of a second on average")
	})
}

func TestAcquireAfterHolderCrash(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, w.Mini.Set("lock:n", "someone"))
		w.Mini.SetTTL("lock:n", 3*time.Second)
		lk := testenv.Acquire(t, w.Locker(t), "n")
		require.GreaterOrEqual(t, w.Elapsed(), 3*time.Second)
		require.Less(t, w.Elapsed(), 3*time.Second+5*time.Millisecond)
		testenv.Release(t, lk)
	})
}

func TestCommandObeysContextWithoutReply(t *testing.T) {
	for _, c := range []struct {
		inline bool
		cancel bool
		max    time.Duration
	}{
		{false, false, 20 * time.Millisecond},
		{false, true, time.Second},           // as below
		{true, false, 20 * time.Millisecond}, // a batched command gets a grace period
		{true, true, time.Second},            // cancellation waits for the command timeout
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { silentNetwork(t, c.inline, c.cancel, c.max, true) })
			synctest.Test(t, func(t *testing.T) { silentNetwork(t, c.inline, c.cancel, c.max, false) })
		})
	}
}

// silentNetwork checks that calls obey their context when no reply arrives. If
// connects is set, handshakes succeed, so every command is certainly sent.
func silentNetwork(t *testing.T, inline, cancelled bool, late time.Duration, connects bool) {
	w := testenv.NewWorld(t, inline)
	l := w.Locker(t)
	lk := testenv.Acquire(t, l, "held")
	end := func() (context.Context, context.CancelFunc) {
		if !cancelled {
			return context.WithTimeout(t.Context(), 100*time.Millisecond)
		}
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(100*time.Millisecond, cancel)
		return ctx, cancel
	}
	if connects {
		w.Proxy.On(redistest.Cmd("SET", "EVALSHA", "EVAL"), redistest.SwallowReply())
	} else {
		w.Proxy.Silence()
	}
	for op, call := range map[string]func(context.Context) error{
		"Acquire":    func(ctx context.Context) error { _, err := l.Acquire(ctx, "n"); return err },
		"TryAcquire": func(ctx context.Context) error { _, err := l.TryAcquire(ctx, "n"); return err },
		"Extend":     func(ctx context.Context) error { return lk.Extend(ctx, time.Minute) },
		"Release":    func(ctx context.Context) error { return lk.Release(ctx) },
	} {
		if op == "Extend" && errors.Is(context.Cause(lk.Context()), lock.ErrReleased) {
			continue // the order of a map is random
		}
		ctx, cancel := end()
		start := time.Now()
		err := call(ctx)
		cancel()
		require.ErrorIs(t, err, ctx.Err(), op)
		if connects {
			require.ErrorIs(t, err, lock.ErrUnknown, op)
		}
		require.NotErrorIs(t, err, lock.ErrHeld, op)
		require.LessOrEqual(t, time.Since(start), 100*time.Millisecond+late, op)
	}
	w.Proxy.Heal()
	time.Sleep(testenv.TTL)
	require.False(t, w.Mini.Exists("lock:n"), "what was left in flight is cleaned up")
	require.False(t, w.Mini.Exists("lock:held"))
}

func TestAcquireRollsBackWhenReplyFollowsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := testenv.NewWorld(t, false) // only this client awaits a reply past the deadline
		w.Proxy.On(testenv.SetNX, redistest.DelayReply(110*time.Millisecond))
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		l := lock.New(&struct{ *redis.Client }{w.Client})
		lk, err := l.Acquire(ctx, "n")
		require.Equal(t, 110*time.Millisecond, w.Elapsed(), "the reply arrived")
		require.Nil(t, lk)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, lock.ErrHeld)
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:n"))
		require.Less(t, w.Elapsed(), time.Second)
	})
}

func TestCleanupDeletesDelayedSet(t *testing.T) {
	testenv.WithEachSetNX(t, func(t *testing.T, w *testenv.World, opts ...lock.Option) {
		w.Proxy.On(testenv.SetNX, redistest.DelayRequest(3*time.Second)).Times(1)
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		l := w.Locker(t, opts...)
		_, err := l.TryAcquire(ctx, "n")
		require.ErrorIs(t, err, lock.ErrUnknown)
		time.Sleep(3*time.Second - w.Elapsed() + time.Millisecond)
		require.True(t, w.Mini.Exists("lock:n"), "the orphan")
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:n"))
		require.Less(t, w.Elapsed(), 6*time.Second, "well before the TTL has ended")
	})
}

func TestCleanupDeletesSetArrivingAfterRelease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		// The first SET is delayed. A retry acquires the lock, which is
		// released before that SET arrives.
		w.Proxy.On(testenv.SetNX, redistest.DelayRequest(3*time.Second)).Times(1)
		l := w.Locker(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		lk, err := l.Acquire(ctx, "n")
		require.NoError(t, err)
		require.Less(t, w.Elapsed(), 2*time.Second)
		testenv.Release(t, lk)
		time.Sleep(3*time.Second - w.Elapsed() + time.Millisecond)
		require.True(t, w.Mini.Exists("lock:n"), "the orphan")
		testenv.Settle(t, l)
		require.False(t, w.Mini.Exists("lock:n"))
		require.Less(t, w.Elapsed(), 6*time.Second)
	})
}

func TestCleanupStopsAfterTTL(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.On(redistest.Cmd("SET", "EVAL", "EVALSHA"), redistest.Refuse()).Times(2)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		l := w.Locker(t)
		_, err := l.TryAcquire(ctx, "n")
		require.Error(t, err)
		testenv.Settle(t, l)
		require.LessOrEqual(t, w.Elapsed(), testenv.TTL+time.Second)
		n := w.Proxy.Count(redistest.Cmd("EVALSHA"))
		require.Less(t, n, 15, "pauses grow")
		time.Sleep(time.Hour)
		require.Equal(t, n, w.Proxy.Count(redistest.Cmd("EVALSHA")))
	})
}

func TestTryAcquireRenewsNearlyExpiredGrant(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const short = 1200 * time.Millisecond
		w.Proxy.On(testenv.SetNX, redistest.DelayReply(950*time.Millisecond)).Times(1)
		lk, err := w.Locker(t, lock.WithTTL(short)).TryAcquire(context.Background(), "n")
		require.NoError(t, err)
		require.Greater(t, time.Until(lk.Deadline()), short/2, "the retry renews the key")
		require.Less(t, time.Until(lk.Deadline())+testenv.TimeToStop(short), w.Mini.TTL("lock:n"))
		testenv.Release(t, lk)
	})
}

func TestTryAcquireDisablesClientRetries(t *testing.T) {
	testenv.WithEachSetNX(t, func(t *testing.T, w *testenv.World, opts ...lock.Option) {
		// A second SET would meet the first one's key, and its nil would read
		// as "held by another".
		lost := w.Proxy.On(redistest.Any(), redistest.DropReply()).Times(1)
		lk, err := w.Locker(t, opts...).TryAcquire(t.Context(), "n")
		require.NoError(t, err)
		require.Equal(t, 1, lost.Hits())
		require.Equal(t, 1, w.Proxy.Count(testenv.SetNX))
		w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.DropReply()).Times(1)
		n := w.Proxy.Count(redistest.Cmd("EVALSHA", "EVAL"))
		testenv.Release(t, lk)
		require.GreaterOrEqual(t, w.Proxy.Count(redistest.Cmd("EVALSHA", "EVAL"))-n, 2, "ours are on")
	})
}

func TestAcquireLeavesNoKeyAfterLostReplies(t *testing.T) {
	for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l, other := w.Locker(t, opts...), w.Direct(t)
			lost := w.Proxy.On(redistest.Any(), redistest.DropReply())
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			lk, err := l.Acquire(ctx, "n")
			require.Nil(t, lk)
			require.ErrorIs(t, err, lock.ErrUnknown)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.NotErrorIs(t, err, lock.ErrHeld)
			lost.Off()
			time.Sleep(2 * time.Second)
			next, err := other.TryAcquire(t.Context(), "n")
			require.NoError(t, err, "well before the TTL")
			testenv.Settle(t, l)
			require.True(t, next.Valid(), "the cleanup spares the next holder")
			require.NoError(t, next.Extend(t.Context(), time.Minute))
			testenv.Release(t, next)
		})
	}
}

func TestTryAcquireRecognisesOwnTokenAfterLostReply(t *testing.T) {
	for _, opts := range [][]lock.Option{nil, {lock.WithFencing()}} {
		testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
			l := w.Locker(t, opts...)
			for range 3 {
				w.Proxy.On(redistest.Any(), redistest.DropReply()).Times(1)
				lk, err := l.TryAcquire(t.Context(), "n")
				require.NoError(t, err)
				if opts != nil {
					counter := testenv.Must(w.Client.Get(t.Context(), "fence:{lock:n}:n").Int64())
					require.EqualValues(t, counter, lk.Fence())
				}
				time.Sleep(3 * testenv.TTL)
				require.True(t, lk.Valid(), "the watchdog runs")
				testenv.Release(t, lk)
				require.False(t, w.Mini.Exists("lock:n"))
			}
		})
	}
}

func TestAcquireSendsNothingWithCancelledContext(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for _, f := range []func() error{
			func() error { _, err := l.Acquire(ctx, "n"); return err },
			func() error { _, err := l.TryAcquire(ctx, "n"); return err },
			func() error { return l.Do(ctx, "n", func(context.Context) error { panic("ran") }) },
		} {
			require.ErrorIs(t, f(), context.Canceled)
			require.NotErrorIs(t, f(), lock.ErrUnknown)
		}
		require.Zero(t, w.Proxy.Count(redistest.Any()))
	})
}

func TestAcquireLeavesNoKeyAfterCancel(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.On(redistest.Any(), redistest.DelayReply(300*time.Millisecond))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(100*time.Millisecond, cancel)
		l := w.Locker(t)
		lk, err := l.Acquire(ctx, "n")
		require.Nil(t, lk)
		require.ErrorIs(t, err, context.Canceled)
		require.LessOrEqual(t, w.Elapsed(), 300*time.Millisecond)
		time.Sleep(time.Second)
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

func TestDoDistinguishesOutageFromHeld(t *testing.T) {
	testenv.SkipIfShort(t, "waits for dials in real time")
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}) // nothing listens there
	defer rdb.Close()
	l := lock.New(rdb, lock.WithTTL(time.Second))
	for name, do := range map[string]func(context.Context, string, func(context.Context) error) error{
		"Do": l.Do, "TryDo": l.TryDo,
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		err := do(ctx, "n", func(context.Context) error { panic("ran") })
		cancel()
		var dial *net.OpError
		require.ErrorAs(t, err, &dial, name)
		require.NotErrorIs(t, err, lock.ErrHeld, name)
		require.NotErrorIs(t, err, lock.ErrLost, name)
	}
	require.NoError(t, l.Wait(t.Context()))

	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		defer testenv.Release(t, lk)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := w.Locker(t).Do(ctx, "n", func(context.Context) error { panic("ran") })
		require.ErrorIs(t, err, lock.ErrHeld)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}
