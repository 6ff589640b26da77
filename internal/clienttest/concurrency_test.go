package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

// inACrowd is like testenv.InVirtualTime, but lets o change the client's options.
func inACrowd(t *testing.T, o func(*redis.Options), f func(t *testing.T, w *testenv.World)) {
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v", inline), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(10 * time.Second) })
				m := redistest.Mini(t)
				p := redistest.ProxyMini(t, m)
				rdb := p.Client(t, func(op *redis.Options) {
					op.ContextTimeoutEnabled = inline
					if o != nil {
						o(op)
					}
				})
				f(t, &testenv.World{Mini: m, Proxy: p, Client: rdb, Start: time.Now()})
			})
		})
	}
}

// A pipeline that gets no reply must not delay later callers.
func TestTryDoNotDelayedByLostReplyOfOtherLock(t *testing.T) {
	inACrowd(t, nil, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		all := func(from, n int) (worst time.Duration, failed int) {
			var mu sync.Mutex
			var wg sync.WaitGroup
			for i := range n {
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
					defer cancel()
					start := time.Now()
					err := l.TryDo(ctx, fmt.Sprint("n", from+i), func(context.Context) error { return nil })
					mu.Lock()
					defer mu.Unlock()
					worst = max(worst, time.Since(start))
					if err != nil {
						failed++
					}
				})
			}
			wg.Wait()
			return
		}
		for range 5 {
			all(0, 100)
		}
		w.Proxy.On(redistest.All(redistest.Cmd("set"), redistest.Arg("lock:n50")), redistest.SwallowReply()).Times(1)
		var first sync.WaitGroup
		first.Go(func() { all(0, 100) })
		time.Sleep(10 * time.Millisecond)
		worst, failed := all(1000, 100)
		first.Wait()
		t.Logf("worst %v, failed %d of 100", worst, failed)
		require.Zero(t, failed)
		require.Less(t, worst, 50*time.Millisecond)
	})
}

// Leak detection reuses its per-lock state. After locks are released twice,
// lost or released concurrently, held locks must still be renewed and leaked
// ones must still expire.
func TestLeakDetectionReusesOnlyFreeState(t *testing.T) {
	inACrowd(t, nil, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		kept := testenv.Acquire(t, l, "kept")
		for i := range 200 {
			lk := testenv.Acquire(t, l, fmt.Sprint("x", i))
			switch i % 3 {
			case 0:
				testenv.Release(t, lk)
				testenv.Release(t, lk)
			case 1:
				w.Mini.Del(fmt.Sprintf("lock:x%d", i))
				require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
			case 2:
				var wg sync.WaitGroup
				for range 5 {
					wg.Go(func() { _ = lk.Release(t.Context()) })
				}
				wg.Wait()
			}
			if i%20 == 0 {
				runtime.GC()
			}
		}
		var held []*lock.Lock
		for i := range 50 {
			held = append(held, testenv.Acquire(t, l, fmt.Sprint("y", i)))
		}
		for range 5 {
			runtime.GC()
			time.Sleep(testenv.TTL)
		}
		require.True(t, kept.Valid())
		for _, h := range held {
			require.True(t, h.Valid())
		}
		func() {
			for i := range 50 {
				_ = testenv.Acquire(t, l, fmt.Sprint("z", i))
			}
		}()
		runtime.GC()
		runtime.GC()
		time.Sleep(2 * testenv.TTL)
		synctest.Wait()
		for i := range 50 {
			require.False(t, w.Mini.Exists(fmt.Sprint("lock:z", i)))
		}
		for _, h := range held {
			require.True(t, h.Valid())
			testenv.Release(t, h)
		}
		testenv.Release(t, kept)
	})
}

// The pool is exhausted for 600 ms. Callers time out after 100 ms, before their
// commands are sent. The commands must not be sent later, when no cleanup would
// delete the keys.
func TestTryAcquireSendsNothingAfterTimeout(t *testing.T) {
	t.Parallel()
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprint(inline), func(t *testing.T) {
			s := redistest.Start(t, redistest.Redis7)
			rdb := s.Client(t, func(o *redis.Options) {
				o.PoolSize, o.PipelinePoolSize, o.ContextTimeoutEnabled = 3, -1, inline
			})
			other := s.Client(t)
			l := lock.New(rdb, lock.WithTTL(300*time.Millisecond))
			var block sync.WaitGroup
			for range 3 {
				block.Go(func() { rdb.BLPop(context.Background(), 600*time.Millisecond, "nothing") })
			}
			require.Eventually(t, func() bool {
				s := rdb.PoolStats()
				return s.TotalConns == 3 && s.IdleConns == 0
			}, time.Minute, time.Millisecond)
			var wg sync.WaitGroup
			var unknown atomic.Int64
			start := time.Now()
			for i := range 50 {
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
					defer cancel()
					if _, err := l.TryAcquire(ctx, fmt.Sprint("n", i)); errors.Is(err, lock.ErrUnknown) {
						unknown.Add(1)
					}
				})
			}
			wg.Wait()
			t.Logf("all left after %v, %d of unknown outcome", time.Since(start), unknown.Load())
			worst, at := 0, time.Duration(0)
			for time.Since(start) < 1500*time.Millisecond {
				ks, _ := other.Keys(context.Background(), "lock:*").Result()
				if len(ks) > worst {
					worst, at = len(ks), time.Since(start)
				}
				time.Sleep(5 * time.Millisecond)
			}
			t.Logf("%d keys without a holder, at %v", worst, at)
			block.Wait()
			require.Zero(t, worst)
		})
	}
}
