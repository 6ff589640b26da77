package lease_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestExtendNeverShortens(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		deadline, left := lk.Deadline(), w.Mini.TTL("lock:n")
		require.Equal(t, lease.WithDrift(time.Minute), left)
		require.NoError(t, lk.Extend(t.Context(), time.Second))
		require.Equal(t, deadline, lk.Deadline())
		require.Equal(t, left, w.Mini.TTL("lock:n"))
		time.Sleep(testenv.TTL) // renewals do not shorten it either
		synctest.Wait()
		require.Equal(t, deadline, lk.Deadline())
		// Each renewal writes PTTL back, and only miniredis keeps fractions of a millisecond.
		require.InDelta(t, left-testenv.TTL, w.Mini.TTL("lock:n"), float64(3*time.Millisecond))
		testenv.Release(t, lk)
	})
}

func TestExtendNotShortenedByDelayedRenewal(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t, lock.WithFencing()), "n")
		late := w.Proxy.On(redistest.Cmd("EVALSHA"), redistest.HoldRequest()).Times(1)
		<-late.Hit(1) // a renewal for the TTL is on its way
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		late.Release()
		synctest.Wait()
		require.Greater(t, w.Mini.TTL("lock:n"), time.Hour-time.Minute)
		testenv.Release(t, lk)
	})
}

func TestExtendRestoresMissingExpiry(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		w.Mini.SetTTL("lock:n", 0) // what PERSIST does
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		require.Equal(t, lease.WithDrift(time.Minute), w.Mini.TTL("lock:n"))
		testenv.Release(t, lk)
	})
}

func TestExtendOutlastsRenewalOutage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		w.Proxy.RefuseAll()
		// go-redis needs a second or two to notice that it can dial again.
		time.Sleep(time.Minute - 3*time.Second)
		require.True(t, lk.Valid())
		w.Proxy.Heal()
		time.Sleep(time.Minute)
		require.True(t, lk.Valid(), "and then renewals go on")
		testenv.Release(t, lk)
		require.ErrorIs(t, lk.Extend(t.Context(), time.Minute), lock.ErrReleased)
	})
}

func TestExtendRetriesUnknownOutcome(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		lk := testenv.Acquire(t, w.Locker(t), "n")
		w.Proxy.On(redistest.Any(), redistest.DropReply()).Times(2)
		require.NoError(t, lk.Extend(t.Context(), time.Minute))
		require.Less(t, w.Elapsed(), time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		n := w.Proxy.Count(redistest.Any())
		require.ErrorIs(t, lk.Extend(ctx, time.Hour), context.Canceled)
		require.Equal(t, n, w.Proxy.Count(redistest.Any()), "a dead context sends nothing")
		testenv.Release(t, lk)
	})
}

func TestRenewStopsAfterRelease(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	p := redistest.ProxyTo(t, server.Addr())
	rdb := p.Client(t)
	const TTL = 30 * time.Millisecond
	l := lock.New(rdb, lock.WithTTL(TTL))
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Go(func() {
			for i := range 2500 {
				ctx, cancel := context.WithCancel(context.Background())
				if i%3 == 0 {
					time.AfterFunc(rand.N(300*time.Microsecond), cancel)
				}
				if lk, err := l.Acquire(ctx, fmt.Sprintf("%d:%d", w, i%10)); err == nil {
					_ = lk.Release(ctx) // a loss is possible with so short a TTL on a busy machine
				}
				cancel()
			}
		})
	}
	wg.Wait()
	testenv.Settle(t, l)
	require.Eventually(t, func() bool {
		return rdb.DBSize(t.Context()).Val() == 0
	}, 10*time.Second, TTL, "no key is left")
	n := p.Count(redistest.Cmd("EVALSHA", "EVAL"))
	timer := time.NewTimer(3 * TTL)
	<-timer.C
	require.Equal(t, n, p.Count(redistest.Cmd("EVALSHA", "EVAL")), "nothing is sent any more")
}

func TestDoCancelsBeforeNextHolderOnPartition(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		const TTL = 2 * time.Second
		other := w.Direct(t)
		var cancelled time.Time
		next := make(chan *lock.Lock)
		err := w.Locker(t, lock.WithTTL(TTL)).Do(t.Context(), "n", func(ctx context.Context) error {
			go func() { next <- testenv.Acquire(t, other, "n") }()
			time.Sleep(time.Second)
			w.Proxy.Silence()
			<-ctx.Done()
			cancelled = time.Now()
			require.ErrorIs(t, context.Cause(ctx), lock.ErrLost)
			lk := <-next
			require.True(t, cancelled.Before(time.Now()), "cancelled before the next holder acquired")
			time.Sleep(6*time.Second - w.Elapsed())
			w.Proxy.Heal()
			time.Sleep(time.Second)
			require.True(t, lk.Valid())
			require.NoError(t, lk.Extend(context.Background(), time.Minute), "delayed commands spare the next holder")
			testenv.Release(t, lk)
			return nil
		})
		require.ErrorIs(t, err, lock.ErrLost)
	})
}

func TestRenewDoesNotReviveLostLock(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithTTL(time.Second))
		lk := testenv.Acquire(t, l, "n")
		w.Mini.Del("lock:n")
		require.ErrorIs(t, lk.Extend(t.Context(), time.Minute), lock.ErrLost)
		require.False(t, w.Mini.Exists("lock:n"))

		lk = testenv.Acquire(t, l, "n")
		start := time.Now()
		w.Mini.Del("lock:n")
		<-lk.Context().Done()
		require.LessOrEqual(t, time.Since(start), time.Second/3)
		require.False(t, w.Mini.Exists("lock:n"))

		lk = testenv.Acquire(t, l, "n")
		time.Sleep(5 * time.Second)
		require.True(t, lk.Valid())
		testenv.Release(t, lk)
	})
}

func TestRenewWhileCallerBlocksOnlyConnection(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Redis7)
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprint(inline), func(t *testing.T) {
			t.Parallel()
			rdb := server.Client(t, func(o *redis.Options) { o.PoolSize, o.ContextTimeoutEnabled = 1, inline })
			other := lock.New(server.Client(t))
			l := lock.New(rdb, lock.WithTTL(2*time.Second))
			name := fmt.Sprint("pool", inline)
			err := l.Do(t.Context(), name, func(ctx context.Context) error {
				// BLPOP occupies the only connection of the main pool.
				_, popped := rdb.BLPop(ctx, 3*time.Second, "nothing").Result()
				if err := ctx.Err(); err != nil {
					return err
				}
				require.ErrorIs(t, popped, redis.Nil)
				err := other.TryDo(context.Background(), name, func(context.Context) error { return nil })
				require.ErrorIs(t, err, lock.ErrHeld)
				return nil
			})
			require.NoError(t, err, "renewed meanwhile")
		})
	}
}

// Time spent before the command is written, such as dialling, does not shorten
// the lease.
func TestDeadlineCountsFromCommandWrite(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		rdb := w.Proxy.Client(t, func(o *redis.Options) {
			o.ContextTimeoutEnabled = w.Inline
			dial := o.Dialer
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				time.Sleep(500 * time.Millisecond)
				return dial(ctx, network, addr)
			}
		})
		l := lock.New(rdb)
		lk := testenv.Acquire(t, l, "n")
		require.Equal(t, 500*time.Millisecond+testenv.TTL-testenv.Drift(testenv.TTL), lk.Deadline().Sub(w.Start))
		testenv.Release(t, lk)
		testenv.Settle(t, l)
	})
}

// Once Valid returns false, the lock's context must already be cancelled.
func TestValidFalseImpliesContextDone(t *testing.T) {
	l := lock.New(redistest.Shared(t, redistest.Redis7).Client(t))
	for i := range 50 {
		lk := testenv.Acquire(t, l, fmt.Sprint(t.Name(), i))
		var begun, over sync.WaitGroup
		for range 2 {
			begun.Add(1)
			over.Go(func() {
				begun.Done()
				for lk.Valid() {
				}
				if lk.Context().Err() == nil {
					t.Error("not yet")
				}
			})
		}
		begun.Wait()
		testenv.Release(t, lk)
		over.Wait()
	}
	require.Equal(t, "lock.Context", fmt.Sprint(testenv.Acquire(t, l, t.Name()).Context()),
		"printing must not read shared state")
}
