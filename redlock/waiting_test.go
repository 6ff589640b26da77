package redlock_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

const denied = "NOPERM this user has no permissions to access one of the channels used as arguments"

// silence cuts off the Lockers behind the proxies until the test ends.
func (w *world) silence(t *testing.T) {
	for _, p := range w.proxies {
		p.Silence()
		t.Cleanup(func() {
			p.Cut()
			p.Heal()
		})
	}
}

func TestAcquireFromQueueSetsWholeTTLOnEveryNode(t *testing.T) {
	// A node grants the shortest of these TTLs in full, but is no quorum.
	for ttl, waited := range map[time.Duration]time.Duration{time.Second: 0, time.Minute: 0, time.Hour: 3 * time.Second} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			lk := testenv.Acquire(t, w.direct(t), "n")
			waiter := testenv.Wait(t, w.locker(t, lock.WithTTL(ttl)), "n")
			for _, p := range w.proxies {
				p.Latency(time.Millisecond)
			}
			time.Sleep(waited)
			testenv.Release(t, lk)
			lk = waiter.Lock(t)
			synctest.Wait()
			for i, m := range w.minis {
				require.Greater(t, m.TTL("lock:n"), ttl-100*time.Millisecond, "node %d, TTL %v", i, ttl)
			}
			testenv.Release(t, lk)
		})
	}
}

func TestSilentWaitersCostOneTTLInAll(t *testing.T) {
	const ttl, checkInterval = 2 * time.Second, 700 * time.Millisecond
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		time.Sleep(100 * time.Millisecond) // the lease will end outside a fairness window
		testenv.Acquire(t, w.locker(t, lock.WithTTL(ttl)), "n")
		first := testenv.Wait(t, w.direct(t), "n")
		for range 8 {
			testenv.Wait(t, w.locker(t, lock.WithTTL(ttl)), "n")
		}
		last := testenv.Wait(t, w.direct(t), "n")
		start := time.Now()
		w.silence(t)
		serve(t, first, last)
		require.LessOrEqual(t, time.Since(start), ttl+checkInterval)
		require.Zero(t, w.inLine(0, "n"), "no release may grant the queue node to a silent waiter")
	})
}

// stores returns a Store for each node, through the proxies.
func (w *world) stores(t *testing.T) (stores []driver.Store) {
	for i, p := range w.proxies {
		stores = append(stores, lock.NewStore(p.Client(t, at(i))))
	}
	return stores
}

func TestSubscribeUnsupportedOnlyIfAllNodesRefuse(t *testing.T) {
	key := driver.Key{Lock: "lock:n", Queue: "queue"}
	for refusing := range 4 { // the other nodes are down
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			for i, p := range w.proxies {
				if i < refusing {
					p.On(redistest.Cmd("SSUBSCRIBE", "SUBSCRIBE"), redistest.ReplyError(denied))
				} else {
					p.RefuseAll()
				}
			}
			q := redlock.Quorum(w.stores(t))
			_, listen := q.Listen(t.Context(), key, func(string) {})
			_, attend := q.(driver.Queuer).Attend(t.Context(), key, false, func(driver.Grant) {})
			for _, err := range []error{listen, attend} {
				require.Error(t, err)
				require.Equal(t, refusing == 3, errors.Is(err, errors.ErrUnsupported), "%d refuse: %v", refusing, err)
			}
			require.NoError(t, q.Wait(context.Background()))
		})
	}
}

func TestAcquireSubscribesToReleasesWhenEveryQueueIsRefused(t *testing.T) {
	for _, oneDown := range []bool{false, true} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			for _, m := range w.minis {
				require.NoError(t, m.Set("queue:{lock:n}", "not a list"))
			}
			lk := testenv.Acquire(t, w.direct(t), "n")
			if oneDown {
				w.proxies[2].RefuseAll()
			}
			var logs testenv.LogBuffer
			waiter := testenv.Wait(t, w.locker(t, lock.WithLogger(slog.New(slog.NewTextHandler(&logs, nil)))), "n")
			time.Sleep(4 * time.Second)
			require.Contains(t, logs.String(), "WRONGTYPE")
			require.NotContains(t, logs.String(), "%!")
			require.Equal(t, 1, w.minis[0].PubSubNumSub("lock:n")["lock:n"])
			w.proxies[2].Heal()
			testenv.Release(t, lk)
			testenv.Release(t, waiter.Lock(t))
		})
	}
}

// The waiter can queue only on a node that the holder lacks.
func TestAcquireLimitsCommandsWhenLongestQueueIsDenied(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		lk := testenv.Acquire(t, w.direct(t), "n")
		other := testenv.Wait(t, w.direct(t), "n")
		w.minis[1].Del("lock:n")
		w.proxies[0].On(redistest.Cmd("SSUBSCRIBE", "SUBSCRIBE"), redistest.ReplyError(denied))
		waiter := testenv.Wait(t, w.locker(t), "n")
		time.Sleep(3 * time.Second)
		require.Less(t, w.commands("n"), 100)
		testenv.Release(t, lk)
		serve(t, other, waiter)
	})
}

func TestQueueGrantToSilentWaiterIsShort(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		lk := testenv.Acquire(t, w.direct(t), "n")
		testenv.Wait(t, w.locker(t), "n")
		w.silence(t)
		testenv.Release(t, lk)
		synctest.Wait()
		require.Equal(t, 1600*time.Millisecond, w.minis[0].TTL("lock:n"))
	})
}
