package coordinator_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// For a second after it was queued, a Locker expects the lock to be held. Its first
// command then joins the wait queue, which saves the round trip of a refused SET.
func TestFirstTryJoinsQueueOnlySoonAfterAWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		for pause, refusedSets := range map[time.Duration]int{900 * time.Millisecond: 0, 1100 * time.Millisecond: 1} {
			here, there := w.Locker(t), w.Direct(t)
			lk := testenv.Acquire(t, there, "n")
			waiter := testenv.Wait(t, here, "n")
			testenv.Release(t, lk)
			testenv.Release(t, waiter.Lock(t))
			time.Sleep(pause)

			lk = testenv.Acquire(t, there, "n")
			before, setsBefore := w.Commands(), w.Proxy.Count(testenv.SetNX)
			waiter = testenv.Wait(t, here, "n")
			require.Equal(t, refusedSets, w.Proxy.Count(testenv.SetNX)-setsBefore, "after %v", pause)
			require.Equal(t, refusedSets+1, w.Commands()-before, "after %v", pause)
			require.Len(t, testenv.Must(w.Mini.List("queue:{lock:n}")), 1)

			testenv.Release(t, lk)
			testenv.Release(t, waiter.Lock(t))
		}
	})
}

// A Locker whose last lease made many handoffs reserves as many fences in its next
// queue entry, even if it is refused once before it can join the wait queue.
func TestRefusedFirstTryKeepsReservationForQueueEntry(t *testing.T) {
	const handoffs = 40 // more than the 16 that any clock-fenced lease may reserve
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		w.Proxy.Latency(5 * time.Millisecond) // only a slow link justifies a large reservation
		here := w.Locker(t, lock.WithClockFencing(), lock.WithMaxHandoffs(2*handoffs))
		lk := testenv.Acquire(t, here, "n")
		local := testenv.Waiters(t, here, "n", handoffs)
		for _, waiter := range local {
			time.Sleep(15 * time.Millisecond) // a round trip, for any reservation
			require.NoError(t, lk.Release(t.Context()))
			lk = waiter.Lock(t)
		}
		remote := testenv.Wait(t, w.Direct(t), "n")
		local = testenv.Waiters(t, here.With(lock.WithTTL(time.Minute)), "n", 2) // their TTL rules out a handoff
		testenv.Release(t, lk)
		time.Sleep(100 * time.Millisecond) // for the refusal, the subscription and the entry

		entries := testenv.Must(w.Mini.List("queue:{lock:n}"))
		require.Len(t, entries, 1)
		fences := testenv.Must(strconv.Atoi(strings.Fields(entries[0])[2]))
		require.Greater(t, fences, handoffs)

		testenv.Release(t, remote.Lock(t))
		for _, waiter := range local {
			testenv.Release(t, waiter.Lock(t))
		}
	})
}
