package coordinator_test

import (
	"fmt"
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

// contendedLinger is the longest time that a lease lingers while other processes wait.
const contendedLinger = 20 * time.Millisecond

// onNodes returns a constructor of Lockers that share n servers, each Locker with
// its own connections.
func onNodes(t *testing.T, n int) func(...lock.Option) *lock.Locker {
	var links []*redistest.Proxy
	for range n {
		link := redistest.ProxyMini(t, redistest.Mini(t))
		link.Latency(200 * time.Microsecond) // so that Redlock's nodes act at the same moment
		links = append(links, link)
	}
	return func(opts ...lock.Option) *lock.Locker {
		var nodes []redis.UniversalClient
		for i, link := range links {
			nodes = append(nodes, link.Client(t, func(o *redis.Options) { o.Addr = fmt.Sprint("node:", i+1) }))
		}
		l := lock.New(nodes[0], opts...)
		if n > 1 {
			l = redlock.New(nodes, opts...)
		}
		t.Cleanup(func() { testenv.Settle(t, l) })
		return l
	}
}

// keptFor has l wait for each of names, of which the last is "n". Another process
// queues for "n" behind l. The result is how long that process waits after l's release.
func keptFor(t *testing.T, l, holder, follower *lock.Locker, names []string) time.Duration {
	released := make(chan time.Time, 1)
	var held []*lock.Lock
	for _, name := range names {
		held = append(held, testenv.Acquire(t, holder, name))
	}
	go func() {
		if len(names) == 1 {
			assert.NoError(t, l.Do(t.Context(), names[0], doNothing))
		} else {
			assert.NoError(t, l.DoAll(t.Context(), names, doNothing))
		}
		released <- time.Now()
	}()
	for _, lk := range held[:len(held)-1] {
		pass(linger)
		testenv.Release(t, lk)
	}
	const queueing = 2 * time.Millisecond // so short that DoAll's wait does not stall
	pass(queueing)
	next := testenv.Wait(t, follower, "n")
	pass(queueing)
	testenv.Release(t, held[len(held)-1])
	lk := next.Lock(t)
	granted := time.Now()
	testenv.Release(t, lk)
	return granted.Sub(<-released)
}

func TestLingerIsBriefOnceOtherProcessesAreKnownToWait(t *testing.T) {
	for name, c := range map[string]struct {
		nodes int
		names []string
	}{
		"Do":      {1, []string{"n"}},
		"DoAll":   {1, []string{"m", "n"}},
		"Redlock": {3, []string{"n"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				newLocker := onNodes(t, c.nodes)
				l, holder, follower := newLocker(lock.WithLinger(time.Second)), newLocker(), newLocker()
				kept := func() time.Duration { return keptFor(t, l, holder, follower, c.names) }
				const transfer = contendedLinger / 4 // ample for the release, the grant and Redlock's vote
				require.LessOrEqual(t, kept(), transfer, "no caller has come back yet")
				require.InDelta(t, contendedLinger, kept(), float64(transfer), "this caller came back at once")
				pass(linger)
				require.LessOrEqual(t, kept(), transfer, "this caller came too late")
			})
		})
	}
}

func TestLingerContinuesAfterCallerThatTookLeaseBeforeContentionWasKnown(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		l := lingerOn(t, w, lock.WithLinger(time.Second))
		first := leave(t, l, "n")
		other := testenv.Wait(t, w.Direct(t), "n")
		pass(linger) // the next handoff checks for other processes
		second := testenv.Acquire(t, l, "n")
		require.True(t, testenv.SameLease(first, second))
		pass(roundTrip)

		require.NoError(t, second.Release(t.Context()))
		start := time.Now()
		testenv.Release(t, other.Lock(t))
		require.InDelta(t, contendedLinger, time.Since(start), float64(roundTrip))
	})
}
