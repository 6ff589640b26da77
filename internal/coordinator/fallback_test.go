package coordinator_test

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

// A pubSubFault breaks new pub/sub connections, and leaves all others alone.
type pubSubFault struct {
	dial      func(ctx context.Context) error // replaces the dial, if set
	action    redistest.Action                // otherwise applies to the subscription
	cause     string                          // matches the warning
	threshold time.Duration                   // before the warning
}

var pubSubFaults = map[string]pubSubFault{
	"password": {
		action: redistest.ReplyError("WRONGPASS invalid username-password pair"), cause: "WRONGPASS", threshold: 500 * ms,
	},
	"maxclients": {
		action: redistest.ReplyError("ERR max number of clients reached"), cause: "max number", threshold: 500 * ms,
	},
	"closed":   {action: redistest.Refuse(), cause: "maxclients", threshold: 4 * time.Second},
	"no reply": {action: redistest.SwallowReply(), cause: "no reply", threshold: 11 * time.Second},
	"dial refused": {
		dial: func(context.Context) error { return syscall.ECONNREFUSED }, cause: "refused", threshold: 10 * time.Second,
	},
	"dial hangs": {
		dial:  func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
		cause: "deadline exceeded", threshold: 11 * time.Second,
	},
}

// A faultyWorld is a World whose processes suffer from a pubSubFault.
type faultyWorld struct {
	*testenv.World
	fault    pubSubFault
	broken   atomic.Bool
	log      testenv.LogBuffer
	fellBack atomic.Int64
}

func newFaultyWorld(t *testing.T, fault pubSubFault) *faultyWorld {
	w := &faultyWorld{World: testenv.NewWorld(t, true), fault: fault}
	subscribes := redistest.Cmd("SUBSCRIBE", "SSUBSCRIBE")
	w.Proxy.On(func(args []string) bool { return w.broken.Load() && subscribes(args) }, fault.action)
	return w
}

func onEachPubSubFault(t *testing.T, test func(t *testing.T, w *faultyWorld)) {
	for name, fault := range pubSubFaults {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newFaultyWorld(t, fault)
				w.broken.Store(true)
				test(t, w)
			})
		})
	}
}

func (w *faultyWorld) client(t *testing.T, addr string) *redis.Client {
	return w.Proxy.Client(t, func(o *redis.Options) {
		o.Addr += addr
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if w.fault.dial == nil || !w.broken.Load() || lock.Purpose(ctx) != "subscription" {
				return w.Proxy.Dial(ctx, network, addr)
			}
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			return nil, w.fault.dial(ctx)
		}
	})
}

// watch makes l report to w.
func (w *faultyWorld) watch(t *testing.T, l *lock.Locker) *lock.Locker {
	t.Cleanup(func() { testenv.Settle(t, l) })
	return l.With(lock.WithLogger(slog.New(slog.NewTextHandler(&w.log, nil))), lock.WithObserver(func(e lock.Event) {
		if e.Kind == lock.FellBack {
			w.fellBack.Add(1)
		}
	}))
}

func (w *faultyWorld) process(t *testing.T) *lock.Locker {
	return w.watch(t, lock.New(w.client(t, "")))
}

func (w *faultyWorld) warnings() int {
	synctest.Wait()
	return strings.Count(w.log.String(), "cannot subscribe")
}

const queueOfN = "queue:{lock:n}"

func (w *faultyWorld) isQueued() bool { return w.Mini.Exists(queueOfN) }

func TestWaitersThatCannotConnectAreServed(t *testing.T) {
	onEachPubSubFault(t, func(t *testing.T, w *faultyWorld) {
		defer keepBusy(t, w.process(t), 2)()
		var all sync.WaitGroup
		for range 3 {
			l := w.process(t).With(lock.WithMaxWait(5 * time.Second))
			all.Go(func() {
				for w.Elapsed() < testenv.Scale(time.Minute, 15*time.Second) {
					time.Sleep(rand.N(3 * time.Second))
					assert.NoError(t, l.Do(t.Context(), "n", workFor(0)))
				}
			})
		}
		all.Wait()
		require.Positive(t, w.warnings())
	})
}

func TestPersistentConnectionFailureIsReportedOnce(t *testing.T) {
	onEachPubSubFault(t, func(t *testing.T, w *faultyWorld) {
		lk := testenv.Acquire(t, w.Direct(t), "n")
		waiter := testenv.Wait(t, w.process(t), "n")
		time.Sleep(w.fault.threshold - ms)
		require.Zero(t, w.warnings())
		require.Zero(t, w.fellBack.Load())
		time.Sleep(500 * ms)
		require.Equal(t, 1, w.warnings())
		require.Regexp(t, w.fault.cause, w.log.String())
		time.Sleep(3 * time.Minute)
		require.Equal(t, 1, w.warnings())
		require.EqualValues(t, 1, w.fellBack.Load())
		testenv.Release(t, lk)
		testenv.Release(t, waiter.Lock(t))
	})
}

// The waiter's token tells others whether they have to leave the lock free for it.
func TestWaiterReturnsToQueueWhenItCanConnect(t *testing.T) {
	onEachPubSubFault(t, func(t *testing.T, w *faultyWorld) {
		l := w.process(t)
		for _, repaired := range []bool{false, true} {
			lk := testenv.Acquire(t, w.Direct(t), "n")
			waiter := testenv.Wait(t, l, "n")
			time.Sleep(30 * time.Second)
			require.False(t, w.isQueued())
			w.broken.Store(!repaired)
			time.Sleep(8 * time.Second) // a dial and a backoff
			require.Equal(t, repaired, w.isQueued())
			testenv.Release(t, lk)
			lk = waiter.Lock(t)
			require.Equal(t, repaired, testenv.Lease(lk).FromQueue)
			require.Equal(t, repaired, testenv.Lease(lk).Token[14] != '4', "the version of the UUID")
			testenv.Release(t, lk)
		}
	})
}

func TestQueuedWaiterFallsBackWhenItCannotReconnect(t *testing.T) {
	onEachPubSubFault(t, func(t *testing.T, w *faultyWorld) {
		w.broken.Store(false)
		other := w.Direct(t)
		lk := testenv.Acquire(t, other, "n")
		waiter := testenv.Wait(t, w.process(t), "n")
		w.broken.Store(true)
		w.Proxy.Cut()
		time.Sleep(15 * time.Second)
		require.Equal(t, 1, w.warnings())
		require.True(t, w.isQueued())

		w.Mini.Del(queueOfN) // as a release does if it finds no subscriber
		time.Sleep(time.Second)
		require.False(t, w.isQueued())
		released := testenv.SkipFairnessWindow()
		testenv.Release(t, lk)
		defer testenv.Release(t, waiter.Lock(t))
		require.LessOrEqual(t, time.Since(released), 250*ms)
	})
}

func TestConnectionFailureIsLoggedAgainAfterQuietMinute(t *testing.T) {
	for quiet, want := range map[time.Duration]int{55 * time.Second: 1, 61 * time.Second: 2} {
		synctest.Test(t, func(t *testing.T) {
			w := newFaultyWorld(t, pubSubFaults["password"])
			w.broken.Store(true)
			defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
			l := w.process(t).With(lock.WithMaxWait(time.Second))
			for range 2 {
				require.ErrorIs(t, l.Do(t.Context(), "n", workFor(0)), lock.ErrHeld)
				time.Sleep(quiet)
			}
			require.Equal(t, want, w.warnings())
		})
	}
}

// Only the time of the waits counts, and a subscription that succeeds ends the count.
func TestShortWaitsAddUpToPersistentFailure(t *testing.T) {
	for _, recovers := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newFaultyWorld(t, pubSubFaults["dial refused"])
			defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
			l := w.process(t).With(lock.WithMaxWait(4 * time.Second))
			for i := range 4 {
				w.broken.Store(!recovers || i != 1)
				require.ErrorIs(t, l.Do(t.Context(), "n", workFor(0)), lock.ErrHeld)
				require.Equal(t, i >= 2 && !recovers, w.warnings() == 1, "after wait %d", i)
				time.Sleep(10 * time.Second)
			}
		})
	}
}

func TestOutageIsNoReasonToFallBack(t *testing.T) {
	for name, begin := range map[string]func(*redistest.Proxy){
		"restart": (*redistest.Proxy).RefuseAll,
		"stall":   (*redistest.Proxy).Silence,
		"NAT":     (*redistest.Proxy).HalfOpen,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newFaultyWorld(t, pubSubFault{})
				defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
				ctx, cancel := context.WithCancel(t.Context())
				var all sync.WaitGroup
				for _, maxWait := range []time.Duration{0, 300 * ms, 5 * time.Second} {
					l := w.process(t).With(lock.WithMaxWait(maxWait))
					all.Go(func() {
						for ; ctx.Err() == nil; time.Sleep(10 * ms) {
							assert.Error(t, l.Do(ctx, "n", workFor(0)))
						}
					})
				}
				for _, outage := range []time.Duration{100 * ms, 1900 * ms, 6 * time.Second, 30 * time.Second} {
					begin(w.Proxy)
					time.Sleep(outage)
					w.Proxy.Heal()
					time.Sleep(8 * time.Second)
				}
				cancel()
				all.Wait()
				require.Zero(t, w.warnings(), w.log.String())
				require.Zero(t, w.fellBack.Load())
				w.Proxy.Cut()
			})
		})
	}
}

// A connection that stays silent for a second proves a failure only where round trips are short.
func TestSlowLinkIsNoReasonToFallBack(t *testing.T) {
	for roundTrip, warns := range map[time.Duration]bool{62 * ms: true, 63 * ms: false, 850 * ms: false} {
		synctest.Test(t, func(t *testing.T) {
			w := newFaultyWorld(t, pubSubFaults["dial hangs"])
			w.broken.Store(true)
			w.Proxy.Latency(roundTrip)
			defer testenv.Release(t, testenv.Acquire(t, w.Direct(t), "n"))
			l := w.process(t).With(lock.WithMaxWait(3 * time.Second)) // it leaves before the dial times out
			for range 30 {
				require.Error(t, l.Do(t.Context(), "n", workFor(0)))
				time.Sleep(10 * time.Second)
			}
			require.Equal(t, warns, w.warnings() > 0, roundTrip)
		})
	}
}

// This Locker is never refused, so only its releases show the round trip.
func TestBusyLockerOnSlowLinkDoesNotFallBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFaultyWorld(t, pubSubFault{action: redistest.DelayReply(4 * time.Second)})
		w.broken.Store(true)
		w.Proxy.Latency(850 * ms)
		defer keepBusy(t, w.process(t), 2)()
		time.Sleep(2 * time.Minute)
		require.Zero(t, w.warnings(), w.log.String())
	})
}

// After each release, the next local waiter yields and subscribes, even if the release has failed.
func TestFailedReleasesAreNoReasonToFallBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFaultyWorld(t, pubSubFault{})
		l := w.process(t).With(lock.WithTTL(time.Minute))
		var held []*lock.Lock
		var waiters []*testenv.Waiter
		for i := range 15 {
			held = append(held, testenv.Acquire(t, l, strconv.Itoa(i)))
			waiters = append(waiters, testenv.Wait(t, l, strconv.Itoa(i)))
		}
		time.Sleep(2 * time.Second) // too late for a handoff
		w.Proxy.RefuseAll()
		for _, lk := range held {
			require.Error(t, lk.Release(t.Context())) // takes a second
		}
		w.Proxy.Heal()
		for _, waiter := range waiters {
			testenv.Release(t, waiter.Lock(t))
		}
		require.Zero(t, w.warnings(), w.log.String())
	})
}

func TestRedlockFallsBackOnlyIfNoNodeCanConnect(t *testing.T) {
	for broken, want := range map[int]int{2: 0, 3: 1} {
		synctest.Test(t, func(t *testing.T) {
			var nodes []redis.UniversalClient
			var w *faultyWorld
			for i, addr := range []string{"1", "2", "3"} {
				w = newFaultyWorld(t, pubSubFaults["password"])
				w.broken.Store(i < broken)
				nodes = append(nodes, w.client(t, addr))
			}
			lk := testenv.Acquire(t, w.watch(t, redlock.New(nodes)), "n")
			waiter := testenv.Wait(t, w.watch(t, redlock.New(nodes)), "n")
			time.Sleep(15 * time.Second)
			require.Equal(t, want, w.warnings())
			testenv.Release(t, lk)
			testenv.Release(t, waiter.Lock(t))
		})
	}
}
