package redisstore_test

import (
	"context"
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
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

type newLocker func(redis.UniversalClient, ...lock.Option) *lock.Locker

func twoPermits(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
	return semaphore.New(rdb, 2, opts...)
}

func reader(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
	read, _ := rwlock.New(rdb, opts...)
	return read
}

func writer(rdb redis.UniversalClient, opts ...lock.Option) *lock.Locker {
	_, write := rwlock.New(rdb, opts...)
	return write
}

// sharedKind is a lock whose holders are the fields of a hash.
type sharedKind struct {
	holder, rival newLocker
	holders       int // that it takes to keep the rival out
}

var sharedKinds = map[string]sharedKind{
	"semaphore":           {twoPermits, twoPermits, 2},
	"writer after reader": {reader, writer, 2},
	"reader after writer": {writer, reader, 1},
}

// sharedWorld is a world whose first period is over, and in which the holders of a
// kind have "job".
type sharedWorld struct {
	world
	held          lock.Locks
	holder, rival *lock.Locker
}

// onSharedKinds runs f for each kind, with and without fences and a majority.
func onSharedKinds(t *testing.T, f func(t *testing.T, w sharedWorld)) {
	for name, kind := range sharedKinds {
		for options, opts := range map[string][]lock.Option{
			"grace":           {withGrace},
			"grace,fences":    {withGrace, lock.WithClockFencing()},
			"majority":        {withGrace, withMajority},
			"majority,fences": {withGrace, withMajority, lock.WithClockFencing()},
		} {
			t.Run(name+"/"+options, func(t *testing.T) {
				inVirtualTime(t, func(t *testing.T, base world) {
					w := sharedWorld{world: base}
					w.holder, w.rival = kind.holder(w.Client, opts...), kind.rival(w.Client, opts...)
					for range kind.holders {
						w.held = append(w.held, testenv.Acquire(t, w.holder, "job"))
					}
					require.Equal(t, period, w.Elapsed(), "the first use")
					f(t, w)
					_ = w.held.Release(t.Context()) // the test may have ended them
					testenv.Settle(t, w.holder)
					testenv.Settle(t, w.rival)
				})
			})
		}
	}
}

func TestGracePeriodKeepsSharedHoldersThatSurvive(t *testing.T) {
	onSharedKinds(t, func(t *testing.T, w sharedWorld) {
		waiter := testenv.Wait(t, w.rival, "job")
		w.ID.Add(1)
		time.Sleep(3 * period)
		require.False(t, waiter.Served())
		require.NoError(t, w.held.Release(t.Context()))
		testenv.Release(t, waiter.Lock(t))
	})
}

func TestGracePeriodOutlastsLostSharedHolder(t *testing.T) {
	onSharedKinds(t, func(t *testing.T, w sharedWorld) {
		w.Mini.FlushAll()
		flushed := time.Now()
		testenv.Release(t, testenv.Acquire(t, w.rival, "job"))
		require.Equal(t, period, time.Since(flushed))
		for _, lk := range w.held {
			require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
			require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		}
		require.False(t, w.Mini.Exists(w.holder.Key("job")))
	})
}

func TestGracePeriodRestoresNoSharedHolder(t *testing.T) {
	for name, call := range map[string]func(*lock.Lock, context.Context) error{
		"Release": (*lock.Lock).Release,
		"Extend":  func(lk *lock.Lock, ctx context.Context) error { return lk.Extend(ctx, period) },
	} {
		t.Run(name, func(t *testing.T) {
			onSharedKinds(t, func(t *testing.T, w sharedWorld) {
				w.Mini.FlushAll()
				require.ErrorIs(t, call(w.held[0], t.Context()), lock.ErrLost)
				require.Empty(t, w.Mini.Keys())
			})
		})
	}
}

// The lost holder is still running, and there is room for each of these calls.
func TestGracePeriodRefusesEveryWayIntoSharedLock(t *testing.T) {
	onSharedKinds(t, func(t *testing.T, w sharedWorld) {
		ctx, token := t.Context(), schema.NewToken()
		ticket := testenv.Must(testenv.Acquire(t, w.holder, "other").Handover(ctx))
		testenv.Must(w.holder.Claim(ctx, "claimed", token, period))
		w.Mini.HDel(w.holder.Key("job"), testenv.Lease(w.held[0]).Token)
		w.ID.Add(1)
		for _, l := range []*lock.Locker{w.holder, w.rival} {
			l = l.With(lock.WithMaxWait(time.Millisecond))
			require.ErrorIs(t, l.TryDo(ctx, "job", nothing), lock.ErrGracePeriod)
			require.ErrorIs(t, l.Do(ctx, "job", nothing), lock.ErrGracePeriod)
			require.ErrorIs(t, l.DoAll(ctx, []string{"job", "free"}, nothing), lock.ErrGracePeriod)
			for _, own := range []string{"", schema.NewToken()} {
				_, err := l.Claim(ctx, "job", own, period)
				require.ErrorIs(t, err, lock.ErrGracePeriod)
			}
		}
		_, err := w.holder.Resume(ctx, ticket)
		require.ErrorIs(t, err, lock.ErrGracePeriod)
		_, err = w.holder.ExtendClaim(ctx, "claimed", token, period)
		require.ErrorIs(t, err, lock.ErrGracePeriod)
	})
}

// A release checks no period, so it grants the lock to a waiter, and to the readers
// that wait with it.
func TestGracePeriodRefusesSharedGrantFromQueue(t *testing.T) {
	onSharedKinds(t, func(t *testing.T, w sharedWorld) {
		waiters := testenv.Waiters(t, w.rival, "job", 3)
		w.ID.Add(1)
		lost := time.Now()
		require.NoError(t, w.held.Release(t.Context()))
		time.Sleep(period - time.Millisecond)
		for _, waiter := range waiters {
			require.False(t, waiter.Served())
		}
		for _, waiter := range waiters {
			testenv.Release(t, waiter.Lock(t))
		}
		require.WithinDuration(t, lost.Add(period), time.Now(), 100*time.Millisecond)
	})
}

// The primary changes between the grant to the first reader and those that join it.
func TestGracePeriodRefusesJoiningReader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		lk := testenv.Acquire(t, writer(w.Client, withGrace), "job")
		readers := testenv.Waiters(t, reader(w.Proxy.Client(t), withGrace), "job", 2)
		joins := w.Proxy.On(testenv.Runs("acquire"), redistest.HoldRequest())
		testenv.Release(t, lk)
		synctest.Wait()
		w.ID.Add(1)
		joins.Off()
		joins.Release()
		first := readers[0].Lock(t)
		time.Sleep(period - time.Millisecond)
		require.False(t, readers[1].Served())
		testenv.Release(t, readers[1].Lock(t))
		testenv.Release(t, first)
	})
}

func TestMajorityStartsThePeriodOfSharedLocks(t *testing.T) {
	for name, kind := range sharedKinds {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, w world) {
				l := kind.holder(w.Client, withGrace, withMajority)
				w.Replicas.Store(0)
				require.ErrorIs(t, l.TryDo(t.Context(), "job", nothing), lock.ErrNotReplicated)
				time.Sleep(2 * period)
				w.Replicas.Store(1)
				requirePeriodLeft(t, l, period)
				time.Sleep(time.Second)
				requirePeriodLeft(t, w.Direct(t, withGrace, withMajority), period-time.Second) // all kinds share it
				testenv.Settle(t, l)
			})
		})
	}
}

// A Resize grants nothing, so it needs no period of its own.
func TestGracePeriodOutlastsHoldersOfLostResize(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		l := twoPermits(w.Client, withGrace)
		require.NoError(t, semaphore.Resize(t.Context(), w.Client, l.Key("job"), 3))
		held := lock.Locks{testenv.Acquire(t, l, "job"), testenv.Acquire(t, l, "job"), testenv.Acquire(t, l, "job")}
		w.Mini.FlushAll()
		require.NoError(t, semaphore.Resize(t.Context(), w.Client, l.Key("job"), 1))
		require.ErrorIs(t, l.TryDo(t.Context(), "job", nothing), lock.ErrGracePeriod)
		next := testenv.Acquire(t, l, "job")
		for _, lk := range held {
			require.False(t, lk.Valid())
		}
		require.ErrorIs(t, l.TryDo(t.Context(), "job", nothing), lock.ErrHeld)
		testenv.Release(t, next)
		testenv.Settle(t, l)
	})
}

// The new primary has missed that the waiter was granted permit 0. When permit 1 is
// released there, it grants that to the same token.
func TestGracePeriodKeepsPermitNumbersUnique(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w world) {
		ctx, opts := t.Context(), []lock.Option{withGrace, lock.WithClockFencing()}
		l := twoPermits(w.Client, opts...)
		zero, one := testenv.Acquire(t, l, "job"), testenv.Acquire(t, l, "job")
		waiters := testenv.Waiters(t, twoPermits(w.Client, opts...), "job", 2) // the second stays subscribed
		key := testenv.Lease(zero).Key
		permits, queue := w.Client.HGetAll(ctx, key.Lock).Val(), w.Client.LRange(ctx, key.Queue, 0, -1).Val()
		testenv.Release(t, zero)
		holder := waiters[0].Lock(t)
		require.Equal(t, 0, semaphore.Place(holder))
		synctest.Wait()

		require.NoError(t, w.Client.Del(ctx, key.Lock, key.Queue).Err())
		require.NoError(t, w.Client.HSet(ctx, key.Lock, permits).Err())
		require.NoError(t, w.Client.RPush(ctx, key.Queue, queue).Err())
		w.ID.Add(1)
		release := driver.ReleaseRequest{Key: key, Token: testenv.Lease(one).Token}
		require.True(t, testenv.Must(semaphore.NewStore(w.Client, 2).Release(ctx, release)).Passed)

		next := waiters[1].Lock(t)
		require.Equal(t, 0, semaphore.Place(next))
		require.ErrorIs(t, context.Cause(holder.Context()), lock.ErrLost, "two holders have permit 0")
		testenv.Release(t, next)
	})
}

func TestSharedKindsOnClusterNeedHashTag(t *testing.T) {
	ctx := testenv.Within(t)
	for name, kind := range sharedKinds {
		l := kind.holder(redistest.SharedCluster(t).Client(t), lock.WithGracePeriod(time.Second))
		require.ErrorContains(t, l.Do(ctx, "job", nothing), "hash tag", name)
		tagged := l.With(lock.WithPrefix("{" + schema.NewToken() + "}:"))
		require.ErrorIs(t, tagged.TryDo(ctx, "job", nothing), lock.ErrGracePeriod, name)
		require.NoError(t, tagged.Do(ctx, "job", nothing), name)
	}
}
