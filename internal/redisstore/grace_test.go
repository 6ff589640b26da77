package redisstore_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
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

const period = 3 * time.Second

var withGrace = lock.WithGracePeriod(period)

func nothing(context.Context) error { return nil }

// world is a server in virtual time that has one replica.
type world struct {
	*testenv.World
	*testenv.Replication
}

func inVirtualTime(t *testing.T, f func(t *testing.T, w world)) {
	t.Helper()
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) { f(t, world{w, w.Replicate(t)}) })
}

// restart simulates a restart from a snapshot in which token holds "job".
func (w world) restart(t *testing.T, token string, ttl time.Duration) {
	t.Helper()
	require.NoError(t, w.Client.Set(t.Context(), "lock:job", token, ttl).Err())
	w.ID.Add(1)
}

func TestGracePeriodDelaysFirstUse(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		var left []time.Duration
		l := w.Locker(t, withGrace, lock.WithObserver(func(e lock.Event) {
			if e.Kind == lock.GracePeriod {
				left = append(left, e.Left)
			}
		}))
		err := l.TryDo(t.Context(), "job", nothing)
		require.EqualError(t, err, `lock: acquire "job": grace period after possible data loss: 3s left`)
		require.NotErrorIs(t, err, lock.ErrHeld)

		time.Sleep(time.Second)
		var grace *lock.GracePeriodError
		require.ErrorAs(t, l.TryOnce(t.Context(), "other", time.Hour, nothing), &grace)
		require.Equal(t, 2*time.Second, grace.Remaining)

		err = l.With(lock.WithMaxWait(time.Second/2)).Do(t.Context(), "job", nothing)
		require.ErrorIs(t, err, lock.ErrGracePeriod)
		require.NoError(t, l.Do(t.Context(), "job", nothing))
		require.NoError(t, l.TryDo(t.Context(), "new", nothing))
		require.Equal(t, period, w.Elapsed())
		testenv.Settle(t, l)
		require.Equal(t, []time.Duration{period, 2 * time.Second, 2 * time.Second, period / 2}, left)
	})
}

func TestGracePeriodDelaysDoAll(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, withGrace, lock.WithFencing())
		for range 2 { // the second time, the script is loaded and can be pipelined
			w.Mini.FlushAll()
			require.NoError(t, l.DoAll(t.Context(), []string{"a", "b", "c"}, nothing))
		}
		require.Equal(t, 2*period, w.Elapsed())
	})
}

func TestGracePeriodKeepsHolder(t *testing.T) {
	for name, lose := range map[string]func(*testing.T, world){
		"flush":        func(_ *testing.T, w world) { w.Mini.FlushAll() },
		"missing key":  func(_ *testing.T, w world) { w.Mini.Del("lock:job"); w.ID.Add(1) },
		"older holder": func(t *testing.T, w world) { w.restart(t, schema.NewToken(), 2*time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w world) {
				restored := 0
				l := w.Locker(t, withGrace, lock.WithOwner("first"), lock.WithObserver(func(e lock.Event) {
					if e.Kind == lock.Restored {
						restored++
					}
				}))
				lk := testenv.Acquire(t, l, "job")
				waiter := testenv.Wait(t, w.Direct(t, withGrace), "job")
				for range 2 {
					lose(t, w)
					require.ErrorIs(t, w.Direct(t, withGrace).TryDo(t.Context(), "job", nothing), lock.ErrGracePeriod)
					time.Sleep(period / 2)
				}
				time.Sleep(2 * period)
				require.True(t, lk.Valid())
				require.False(t, waiter.Served())
				require.Equal(t, "first", testenv.Must(l.Inspect(t.Context(), "job")).Owner)

				testenv.Release(t, lk)
				time.Sleep(100 * time.Millisecond) // longer than a fairness window
				testenv.Release(t, waiter.Lock(t))
				testenv.Settle(t, l)
				require.Equal(t, 2, restored)
			})
		})
	}
}

// A Sentinel client returns ErrClosed if a failover interrupts a handshake.
func TestGracePeriodRestoreSurvivesInterruptedHandshake(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		var interrupt atomic.Bool
		hook := func(_ context.Context, cmd redis.Cmder, send func() error) error {
			if slices.Contains(cmd.Args(), "queue:epoch") && interrupt.Swap(false) {
				cmd.SetErr(redis.ErrClosed)
				return redis.ErrClosed
			}
			return send()
		}
		lk := testenv.Acquire(t, w.Hooked(t, testenv.Hook(hook), withGrace), "job")
		for range 2 {
			interrupt.Store(true)
			w.Mini.FlushAll()
			time.Sleep(2 * period)
			require.False(t, interrupt.Load())
			require.True(t, lk.Valid())
		}
		testenv.Release(t, lk)
	})
}

func TestGracePeriodOutlastsEveryLease(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, withGrace, lock.WithTTL(time.Hour))
		lk := testenv.Acquire(t, l, "job")
		require.ErrorContains(t, lk.Extend(t.Context(), period+1), "longer than the grace period of 3s")
		require.NoError(t, lk.Extend(t.Context(), period))
		require.Equal(t, testenv.Validity(period), time.Until(lk.Deadline()))

		ticket := testenv.Must(lk.Handover(t.Context()))
		require.Equal(t, period, w.Client.PTTL(t.Context(), "lock:job").Val())
		lk = testenv.Must(l.Resume(t.Context(), ticket))
		w.Proxy.Silence()
		w.Mini.FlushAll()
		next := testenv.Acquire(t, w.Direct(t, withGrace), "job")
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
		testenv.Release(t, next)
	})
}

func TestGracePeriodRemovedByVariant(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, lock.WithTTL(time.Hour), withGrace)
		lk := testenv.Acquire(t, l.With(lock.WithGracePeriod(0)), "job")
		require.Zero(t, w.Elapsed())
		require.Equal(t, time.Hour, w.Client.PTTL(t.Context(), "lock:job").Val())
		testenv.Release(t, lk)
	})
}

func TestGracePeriodReleaseSurvivesFlush(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, withGrace)
		flush := func(context.Context) error { w.Mini.FlushAll(); return nil }
		require.NoError(t, l.Do(t.Context(), "job", flush))
		require.NoError(t, l.DoAll(t.Context(), []string{"a", "b"}, flush))
		require.Equal(t, []string{"queue:epoch"}, w.Mini.Keys())
		require.NoError(t, l.Once(t.Context(), "job", time.Hour, flush))
		require.ErrorIs(t, l.Once(t.Context(), "job", time.Hour, nothing), lock.ErrDone)
	})
}

func TestGracePeriodReleaseRetriesRestore(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		lk := testenv.Acquire(t, w.Locker(t, withGrace), "job")
		w.Mini.FlushAll()
		dropped := w.Proxy.On(redistest.Arg("queue:epoch"), redistest.DropReply()).Times(1)
		testenv.Release(t, lk)
		require.Equal(t, 1, dropped.Hits())
	})
}

// During a rollout, a process without the option can acquire the lock in a
// period. A release that runs twice then finds that holder's token.
func TestGracePeriodRepeatedReleaseSparesNextHolder(t *testing.T) {
	for name, repeat := range map[string]func(send func() error) error{
		"after a lost reply": func(func() error) error { return io.EOF },
		"by a hook":          func(send func() error) error { return send() },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w world) {
				var repeated atomic.Bool
				hook := func(_ context.Context, cmd redis.Cmder, send func() error) error {
					err := send()
					if err == nil && testenv.IsScript("pass", cmd.Args()) && !repeated.Swap(true) {
						return repeat(send)
					}
					return err
				}
				lk := testenv.Acquire(t, w.Hooked(t, testenv.Hook(hook), withGrace), "job")
				waiter := testenv.Wait(t, w.Direct(t, lock.WithTTL(period/3)), "job")
				w.ID.Add(1)                 // a lossless switchover
				_ = lk.Release(t.Context()) // the hook's repeat looks like a loss
				require.True(t, repeated.Load())

				next := waiter.Lock(t)
				require.ErrorIs(t, w.Direct(t).TryDo(t.Context(), "job", nothing), lock.ErrHeld)
				testenv.Release(t, next)
			})
		})
	}
}

func TestGracePeriodDoesNotRestoreDeletedKey(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := w.Locker(t, withGrace)
		for _, work := range []time.Duration{0, period / 2} { // found by the release, by a renewal
			require.ErrorIs(t, l.Do(t.Context(), "job", func(context.Context) error {
				w.Mini.Del("lock:job")
				time.Sleep(work)
				return nil
			}), lock.ErrLost)
		}
	})
}

func TestGracePeriodLateRestoreSparesHolder(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		lk := testenv.Acquire(t, w.Locker(t, withGrace), "job")
		w.Mini.FlushAll()
		time.Sleep(period / 2)

		key := driver.Key{Lock: "lock:job", Durability: testenv.Lease(lk).Key.Durability}
		late := []driver.RenewRequest{{Key: key, Token: schema.NewToken(), TTL: period}}
		var err error
		lock.NewStore(w.Client).Renew(t.Context(), late, func(_ int, _ driver.RenewReply, e error) { err = e })
		require.ErrorIs(t, err, lock.ErrLost)
		testenv.Release(t, lk)
	})
}

func TestGracePeriodRefusesGrantFromStaleRelease(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		lk := testenv.Acquire(t, w.Locker(t, withGrace), "job")
		waiter := testenv.Wait(t, w.Direct(t, withGrace), "job")
		stale := driver.ReleaseRequest{Key: testenv.Lease(lk).Key, Token: schema.NewToken()}
		w.restart(t, stale.Token, time.Second)
		require.True(t, testenv.Must(lock.NewStore(w.Client).Release(t.Context(), stale)).Passed)
		synctest.Wait()
		require.False(t, waiter.Served())

		// The key has the waiter's token, which a release does not replace.
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		time.Sleep(period + time.Second)
		testenv.Release(t, waiter.Lock(t))
	})
}

func TestGracePeriodRefusesUsedTicket(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		first := testenv.Acquire(t, w.Locker(t, withGrace), "job")
		ticket := testenv.Must(first.Handover(t.Context()))
		second := testenv.Must(w.Locker(t, withGrace).Resume(t.Context(), ticket))
		w.restart(t, testenv.Lease(first).Token, time.Second)
		_, err := w.Direct(t, withGrace).Resume(t.Context(), ticket)
		require.ErrorIs(t, err, lock.ErrGracePeriod)
		require.NoError(t, second.Extend(t.Context(), period))
		testenv.Release(t, second)
	})
}

func TestGracePeriodOnRealServers(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			ctx, server := testenv.Within(t), redistest.Start(t, kind)
			rdb := server.Client(t)
			lk := testenv.Acquire(t, lock.New(rdb, withGrace), "job")
			require.NoError(t, rdb.FlushAll(ctx).Err())
			require.ErrorIs(t, lock.New(rdb, withGrace).TryDo(ctx, "job", nothing), lock.ErrGracePeriod)
			require.NoError(t, lk.Extend(ctx, period))
			require.Equal(t, testenv.Lease(lk).Token, rdb.Get(ctx, "lock:job").Val())
			testenv.Release(t, lk)

			for _, rule := range []string{"-@dangerous", "-time"} {
				denied := testenv.User(t, server, rule, "~*", "+@all", rule)
				err := lock.New(denied, withGrace).Do(ctx, "job", nothing)
				require.ErrorIs(t, err, errors.ErrUnsupported)
				require.ErrorContains(t, err, "WithGracePeriod: NOEPOCH scripts need INFO replication and TIME")
				require.NotContains(t, err.Error(), "miniredis")
			}
		})
	}
}

func TestGracePeriodOnClusterNeedsHashTag(t *testing.T) {
	ctx := testenv.Within(t)
	l := lock.New(redistest.SharedCluster(t).Client(t), withGrace)
	err := l.Do(ctx, "job", nothing)
	require.ErrorIs(t, err, errors.ErrUnsupported)
	require.ErrorContains(t, err, "hash tag")
	tagged := l.With(lock.WithPrefix("{" + schema.NewToken() + "}:"))
	require.ErrorIs(t, tagged.TryDo(ctx, "job", nothing), lock.ErrGracePeriod)
}

func TestDurabilityOptionsRejectInvalidValues(t *testing.T) {
	l := lock.New(redistest.MiniClient(t, redistest.Mini(t)))
	require.Panics(t, func() { l.With(lock.WithGracePeriod(-time.Second)) })
	require.Panics(t, func() { l.With(lock.WithGracePeriod(10)) })
	require.Panics(t, func() { l.With(lock.WithReplicas(-1)) })
	raw := l.With(withGrace, lock.WithKey(func(name string) string { return name }))
	require.ErrorContains(t, raw.Do(t.Context(), "queue:epoch", nothing), "epoch key")
}
