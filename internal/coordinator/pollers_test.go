package coordinator_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func denySubscriptions(w *testenv.World) *redistest.Rule {
	return w.Proxy.On(redistest.Cmd("SUBSCRIBE", "SSUBSCRIBE"),
		redistest.ReplyError("NOPERM No permissions to access a channel"))
}

// workFor returns a critical section that takes d.
func workFor(d time.Duration) func(context.Context) error {
	return func(context.Context) error {
		time.Sleep(d)
		return nil
	}
}

// keepBusy runs sections of 10 ms on several goroutines, until stop.
func keepBusy(t *testing.T, l *lock.Locker, goroutines int) (stop func()) {
	var all sync.WaitGroup
	var stopped atomic.Bool
	for range goroutines {
		all.Go(func() {
			for !stopped.Load() && !t.Failed() {
				assert.NoError(t, l.Do(t.Context(), "n", workFor(10*time.Millisecond)))
			}
		})
	}
	return func() {
		stopped.Store(true)
		all.Wait()
	}
}

func TestLockerWithoutPubSubLetsOthersIn(t *testing.T) {
	for _, latency := range []time.Duration{0, time.Millisecond, 30 * time.Millisecond} {
		t.Run(latency.String(), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				denySubscriptions(w)
				w.Proxy.Latency(latency)
				defer keepBusy(t, w.Locker(t), 3)()
				time.Sleep(500 * time.Millisecond)
				others := 8
				if latency > time.Millisecond {
					others = 1 // more would collide by chance
				}
				var all sync.WaitGroup
				for range others {
					l := w.Locker(t, lock.WithMaxWait(6*time.Second))
					all.Go(func() { assert.NoError(t, l.Do(t.Context(), "n", workFor(0))) })
				}
				all.Wait()
			})
		})
	}
}

// deniedLocker returns a Locker that has found out that it cannot subscribe.
func deniedLocker(t *testing.T, w *testenv.World) (*lock.Locker, *redistest.Rule) {
	denial, l := denySubscriptions(w), w.Locker(t)
	lk := testenv.Acquire(t, w.Direct(t), "n")
	waiter := testenv.Wait(t, l, "n")
	waiter.Cancel()
	<-waiter.Result
	testenv.Release(t, lk)
	return l, denial
}

func TestLockerWithoutPubSubPausesAfterBusySecond(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct{ busy, gap, maxWait, want time.Duration }{
		"under a second":    {busy: 998 * ms},
		"a second":          {busy: 1000 * ms, want: 250 * ms},
		"with a short gap":  {busy: 1000 * ms, gap: 19 * ms, want: 250 * ms},
		"with a longer gap": {busy: 1000 * ms, gap: 21 * ms},
		"a long wait":       {busy: 1000 * ms, maxWait: 502 * ms, want: 250 * ms},
		"a short wait":      {busy: 1000 * ms, maxWait: 498 * ms, want: 249 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				l, _ := deniedLocker(t, w)
				for range 2 {
					time.Sleep(c.gap)
					require.NoError(t, l.Do(t.Context(), "n", workFor(c.busy/2)))
				}
				if c.maxWait > 0 {
					l = l.With(lock.WithMaxWait(c.maxWait))
				}
				start := time.Now()
				for range 2 { // only the first pauses
					require.NoError(t, l.Do(t.Context(), "n", workFor(0)))
				}
				require.Equal(t, c.want, time.Since(start))
			})
		})
	}
}

func TestLockerStopsPausingWhenPubSubIsAllowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, denial := deniedLocker(t, testenv.NewWorld(t, true))
		denial.Off()
		for range 55 { // outlasts the memory of the refusal
			require.NoError(t, l.Do(t.Context(), "n", workFor(time.Second)))
		}
		start := time.Now()
		require.NoError(t, l.Do(t.Context(), "n", workFor(0)))
		require.Zero(t, time.Since(start))
	})
}

// slowRefusal is a Store that takes longer than any yield to refuse Listen.
type slowRefusal struct{ lock.Store }

func (*slowRefusal) Listen(ctx context.Context, _ driver.Key, _ func(string)) (func(), error) {
	select {
	case <-time.After(200 * time.Millisecond):
		return nil, errors.ErrUnsupported
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestLockerLearnsOfRefusalThatOutlastsYield(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lock.NewWithStore(&slowRefusal{lock.NewStore(w.Client)})
		defer testenv.Settle(t, l)
		defer keepBusy(t, l, 3)()
		time.Sleep(2200 * time.Millisecond) // within the pause after the second streak
		require.False(t, w.Mini.Exists("lock:n"))
	})
}

// uncounted is a Store whose releases report an unknown number of listeners, as
// they do for an ACL user without channels.
type uncounted struct {
	lock.Store
	renewals bool // they do too, as when PUBSUB is denied
}

func (s *uncounted) Release(ctx context.Context, r driver.ReleaseRequest) (driver.ReleaseReply, error) {
	reply, err := s.Store.Release(ctx, r)
	reply.Listeners = -1
	return reply, err
}

func (s *uncounted) Renew(ctx context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error)) {
	s.Store.Renew(ctx, rs, func(i int, reply driver.RenewReply, err error) {
		if s.renewals {
			reply.Listeners = -1
		}
		done(i, reply, err)
	})
}

// withUnknownListeners runs test for each reason that a count may be missing.
func withUnknownListeners(t *testing.T, test func(*testing.T, *testenv.World, *lock.Locker)) {
	for name, c := range map[string]struct{ denied, renewals bool }{
		"no channels":         {denied: true},
		"no pub-sub commands": {denied: true, renewals: true},
		"custom store":        {renewals: true},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
				if c.denied {
					denySubscriptions(w)
				}
				l := lock.NewWithStore(&uncounted{lock.NewStore(w.Client), c.renewals})
				defer testenv.Settle(t, l)
				test(t, w, l)
			})
		})
	}
}

func TestUnknownListenersCostLoopAtMostFifthOfThroughput(t *testing.T) {
	withUnknownListeners(t, func(t *testing.T, _ *testenv.World, l *lock.Locker) {
		loop := func(calls int) time.Duration {
			start := time.Now()
			for range calls {
				require.NoError(t, l.Do(t.Context(), "n", workFor(10*time.Millisecond)))
			}
			return time.Since(start)
		}
		require.Equal(t, 500*time.Millisecond, loop(50))
		require.LessOrEqual(t, loop(200), 2500*time.Millisecond)
	})
}

func TestUnknownListenersCauseNoBacklog(t *testing.T) {
	withUnknownListeners(t, func(t *testing.T, _ *testenv.World, l *lock.Locker) {
		took := make([]time.Duration, 300)
		var all sync.WaitGroup
		for i := range took {
			all.Go(func() {
				jitter := time.Duration(i%2) * 5 * time.Millisecond
				time.Sleep(time.Duration(i)*50*time.Millisecond + jitter)
				start := time.Now()
				assert.NoError(t, l.Do(t.Context(), "n", workFor(44*time.Millisecond)))
				took[i] = time.Since(start)
			})
		}
		all.Wait()
		require.Equal(t, 44*time.Millisecond, slices.Max(took))
	})
}

func TestUnknownListenersDoNotStarve(t *testing.T) {
	for _, goroutines := range []int{1, 3} {
		t.Run(strconv.Itoa(goroutines), func(t *testing.T) {
			withUnknownListeners(t, func(t *testing.T, w *testenv.World, l *lock.Locker) {
				defer keepBusy(t, l, goroutines)()
				time.Sleep(505 * time.Millisecond)
				var all sync.WaitGroup
				for range 8 {
					other := w.Locker(t, lock.WithMaxWait(6*time.Second))
					all.Go(func() { assert.NoError(t, other.Do(t.Context(), "n", workFor(0))) })
				}
				all.Wait()
			})
		})
	}
}
