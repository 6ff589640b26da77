package coordinator_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestTryAcquireBargesOnlyWhenLockIsFree(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		lk := testenv.Acquire(t, l, "n")
		n := w.Commands()
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Equal(t, n, w.Commands(), "the process knows")
		testenv.Release(t, lk)

		foreign := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, l, "n")
		w.Proxy.On(redistest.Cmd("SUBSCRIBE"), redistest.HoldRequest())
		_, err = l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		w.Mini.Del("lock:n") // publishes nothing
		got, err := l.TryAcquire(t.Context(), "n")
		require.NoError(t, err, "the lock is free, though others wait")
		testenv.Release(t, got)
		testenv.Release(t, waiter.Lock(t))
		_ = foreign.Release(t.Context())
	})
}

func TestReacquireDoesNotStarveRemoteWaiter(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(200 * time.Microsecond) // the remote waiter is slower
		hog, foreign := w.Direct(t), w.Locker(t)
		var releases []int
		for range 50 {
			lk := testenv.Acquire(t, hog, "n")
			waiter := testenv.Wait(t, foreign, "n")
			time.Sleep(10 * time.Millisecond)
			n := 0
			for !waiter.Served() {
				testenv.Release(t, lk)
				n++
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
				var err error
				lk, err = hog.Acquire(ctx, "n")
				cancel()
				if err != nil {
					break
				}
			}
			releases = append(releases, n)
			testenv.Release(t, waiter.Lock(t))
			testenv.Settle(t, hog)
		}
		require.LessOrEqual(t, slices.Max(releases), 1)
	})
}

func TestAcquireCancelledWhileYielding(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t, lock.WithFencing())
		listener := w.Client.Subscribe(t.Context(), "lock:n") // subscribes, but never acquires
		defer listener.Close()
		_, err := listener.Receive(t.Context())
		require.NoError(t, err)
		for range 20 {
			lk := testenv.Acquire(t, l, "n")
			// The different TTL rules out a handoff.
			inLine := testenv.Wait(t, l.With(lock.WithTTL(time.Minute)), "n")
			testenv.Release(t, lk)
			n := w.Commands()
			time.Sleep(rand.N(2 * time.Millisecond))
			ctx, cancel := context.WithTimeout(t.Context(), rand.N(time.Millisecond))
			got, err := l.Acquire(ctx, "n")
			cancel()
			if err == nil {
				require.Positive(t, got.Fence())
				require.True(t, got.Valid())
				testenv.Release(t, got)
			}
			inLine.Cancel()
			if got := <-inLine.Result; got != nil {
				require.True(t, got.Valid())
				require.Greater(t, w.Commands(), n, "it was asked for")
				testenv.Release(t, got)
			} else {
				require.ErrorIs(t, inLine.Err, context.Canceled)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestAcquireSubscribesAfterShortYield(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		listener := w.Client.Subscribe(t.Context(), "lock:n")
		defer listener.Close()
		_, err := listener.Receive(t.Context())
		require.NoError(t, err)
		testenv.Release(t, testenv.Acquire(t, l, "n"))
		lk := testenv.Acquire(t, w.Direct(t), "n")
		slow := w.Proxy.On(redistest.Cmd("SUBSCRIBE"), redistest.DelayReply(50*time.Millisecond)).Times(1)
		waiter := testenv.Wait(t, l, "n")
		<-slow.Hit(1)
		time.Sleep(time.Second)
		start := testenv.SkipFairnessWindow()
		testenv.Release(t, lk)
		testenv.Release(t, waiter.Lock(t))
		require.Zero(t, time.Since(start), "it is woken")
	})
}

func TestTryAcquireBargingOutlivesLocalQueue(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		testenv.Release(t, testenv.Acquire(t, l, "warm"))
		require.NoError(t, w.Mini.Set("lock:n", "foreign"))
		head := testenv.Wait(t, l, "n")
		time.Sleep(10 * time.Millisecond)
		held := w.Proxy.On(testenv.SetNX, redistest.HoldReply()).Times(1)
		tried := make(chan error, 1)
		go func() {
			_, err := l.TryAcquire(context.Background(), "n")
			tried <- err
		}()
		<-held.Hit(1)
		head.Cancel()
		<-head.Result // the local queue is now empty
		w.Proxy.Cut() // TryAcquire's reply is lost
		require.Error(t, <-tried)
		w.Mini.Del("lock:n")
		testenv.Release(t, testenv.Acquire(t, l, "n"))
	})
}

func TestReleaseWakesOtherLockerOnSameStore(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		s := lock.NewStore(w.Client)
		a, b := lock.NewWithStore(s), lock.NewWithStore(s)
		lk := testenv.Acquire(t, a, "n")
		waiter := testenv.Wait(t, b, "n")
		time.Sleep(10 * time.Millisecond)
		start := testenv.SkipFairnessWindow()
		testenv.Release(t, lk)
		testenv.Release(t, waiter.Lock(t))
		require.Zero(t, time.Since(start))
		testenv.Settle(t, a)
		testenv.Settle(t, b)
	})
}

// The queue head awaits its first reply, a second waiter is queued behind it,
// and TryAcquire overtakes both.
func TestLossOfBargedLockKeepsQueueOrder(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := w.Locker(t)
		slow := w.Proxy.On(testenv.SetNX, redistest.HoldRequest()).Times(1)
		first := testenv.Wait(t, l, "n")
		<-slow.Hit(1)
		second := testenv.Wait(t, l, "n")
		lk, err := l.TryAcquire(t.Context(), "n")
		require.NoError(t, err)
		w.Mini.Del("lock:n")
		require.ErrorIs(t, lk.Extend(t.Context(), testenv.TTL), lock.ErrLost)
		synctest.Wait()
		require.False(t, second.Served(), "the first waiter is still ahead")
		slow.Release()
		got := first.Lock(t)
		require.False(t, second.Served())
		testenv.Release(t, got)
		testenv.Release(t, second.Lock(t))
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
	})
}

func TestReleaseOfBargedLockWakesQueueHead(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Mini.Set("lock:n", "of a client that does not publish") // and has no TTL
		l := w.Locker(t)
		first := testenv.Wait(t, l, "n")
		// The waiter subscribes. Its next poll is at 750 ms at the earliest.
		time.Sleep(100 * time.Millisecond)
		w.Mini.Del("lock:n")
		lk, err := l.TryAcquire(t.Context(), "n")
		require.NoError(t, err)
		require.False(t, first.Served())
		testenv.Release(t, lk)
		got := first.Lock(t)
		require.Equal(t, 100*time.Millisecond, w.Elapsed(), "at once")
		testenv.Release(t, got)
	})
}

// lateEars is a Store that delays its own release messages, so a new subscriber
// receives those of earlier releases.
type lateEars struct {
	lock.Store
	late time.Duration

	mu          sync.Mutex // guards subscribers
	subscribers map[*func(string)]bool
}

func (s *lateEars) Listen(_ context.Context, _ driver.Key, wake func(string)) (func(), error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.subscribers[&wake] = true
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.subscribers, &wake)
	}, nil
}

func (s *lateEars) Release(ctx context.Context, r driver.ReleaseRequest) (driver.ReleaseReply, error) {
	time.AfterFunc(s.late, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for wake := range s.subscribers {
			(*wake)(r.From)
		}
	})
	return s.Store.Release(ctx, r)
}

// After a release that reaches a subscriber in another process, local waiters
// and new callers yield for 2 ms. The other process needs 1.5 ms to acquire,
// and this process receives its own release message before that.
func TestYieldIgnoresOwnReleaseMessage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(time.Millisecond)
		l := lock.NewWithStore(&lateEars{
			Store:       lock.NewStore(redistest.MiniClient(t, w.Mini)),
			late:        500 * time.Microsecond,
			subscribers: map[*func(string)]bool{},
		})
		for _, name := range []string{"queued", "newcomer"} {
			lk := testenv.Acquire(t, l, name)
			foreign := testenv.Wait(t, testenv.WithoutQueue(t, w.Client), name)
			time.Sleep(100 * time.Millisecond) // the remote waiter subscribes
			var own *testenv.Waiter
			if name == "queued" {
				// The different TTL rules out a handoff.
				own = testenv.Wait(t, l.With(lock.WithTTL(time.Minute)), name)
				testenv.Release(t, lk)
			} else {
				testenv.Release(t, lk)
				own = testenv.Wait(t, l, name)
			}
			time.Sleep(10 * time.Millisecond)
			first, second := foreign, own
			if own.Served() {
				first, second = own, foreign
			}
			testenv.Release(t, first.Lock(t))
			testenv.Release(t, second.Lock(t))
			require.Same(t, foreign, first, "%s: the process did not stand back", name)
		}
		testenv.Settle(t, l)
	})
}
