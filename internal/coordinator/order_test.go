package coordinator

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func limitFromNow(d time.Duration) timeLimit { return timeLimit{time.Now().Add(d), d} }

func TestCallerBecomesLate(t *testing.T) {
	const ms = time.Millisecond
	for hold, at := range map[time.Duration]time.Duration{
		0: 900 * ms, 66 * ms: 900 * ms, 68 * ms: 898 * ms, 332 * ms: 502 * ms, 334 * ms: 500 * ms, time.Hour: 500 * ms,
	} {
		synctest.Test(t, func(t *testing.T) {
			limit := limitFromNow(time.Second)
			time.Sleep(at - 1)
			require.False(t, limit.isLate(hold), "after a hold of %v", hold)
			time.Sleep(time.Nanosecond)
			require.True(t, limit.isLate(hold), "after a hold of %v", hold)
			require.False(t, timeLimit{}.isLate(hold))
		})
	}
}

// Waiters arrive, leave and return at random, while the hold changes.
func TestLocalQueueChoosesAsFullSearchWould(t *testing.T) {
	type waiter = localWaiter[int, int]
	synctest.Test(t, func(t *testing.T) {
		var q localQueue[int, int]
		var all []*waiter
		var hold time.Duration
		var absent []rank
		q.enter("k", 0, rank{})
		enter := func(r rank) {
			w, _ := q.enter("k", 0, r)
			all = append(all, w)
			slices.SortFunc(all, func(a, b *waiter) int { return cmp.Compare(a.position, b.position) })
		}
		for range 20_000 {
			time.Sleep(rand.N(10 * time.Millisecond))
			switch n := rand.N(10); {
			case len(all) <= rand.N(40):
				enter(rank{limit: limitFromNow(rand.N(time.Second))})
			case n < 3:
				q.recordHold("k", rand.N(300*time.Millisecond), time.Now(), false)
				hold = q.lastHold("k")
			case n < 6 && len(absent) > 0:
				enter(absent[0])
				absent = absent[1:]
			default:
				i := rand.N(len(all))
				if n == 9 {
					absent = append(absent, all[i].rank)
				}
				all[i].removeLocked()
				all = slices.Delete(all, i, i+1)
			}
			if len(all) > 0 {
				first := slices.IndexFunc(all, func(w *waiter) bool { return !w.limit.isLate(hold) })
				require.Equal(t, all[max(first, 0)].position, q.nextLocked("k").position)
			}
		}
	})
}

// Each waiter becomes the head and steps down. Searches start next to their result.
func TestLocalQueueDoesNotRevisitLateWaiters(t *testing.T) {
	const n = 100_000
	synctest.Test(t, func(t *testing.T) {
		var q localQueue[int, int]
		q.enter("k", 0, rank{})
		for i := range n {
			q.enter("k", i, rank{limit: limitFromNow(10 * time.Second)})
			time.Sleep(time.Microsecond)
		}
		time.Sleep(9*time.Second - (n+1)*time.Microsecond)
		kq := q.byKey["k"]
		for i := range n {
			w := q.popIf("k", func(int) bool { return true })
			require.Equal(t, i, w.info)
			time.Sleep(time.Microsecond)
			q.recordHold("k", time.Duration(i%2), time.Now(), false)
			require.InDelta(t, i, waiterAt[int, int](kq.near(w.position)).info, 1)
			w, _ = q.enter("k", i, w.rank)
			require.Same(t, w, kq.after(kq.skipped.now))
		}
	})
}

func TestLocalQueueRemembersHoldsOfContendedKeys(t *testing.T) {
	var q localQueue[int, int]
	remembered := func() time.Duration {
		q.enter("k", 0, rank{})
		defer q.pass("k", 0)
		return q.lastHold("k")
	}
	q.recordHold("k", time.Hour, time.Now(), false)
	require.Zero(t, remembered())
	q.recordHold("k", time.Minute, time.Now(), true)
	for i := range maxRememberedHolds - 1 {
		q.recordHold(strconv.Itoa(i), time.Hour, time.Now(), true)
	}
	require.Equal(t, time.Minute, remembered())
	q.recordHold("k", time.Second, time.Now(), false)
	require.Equal(t, time.Second, remembered())
	q.recordHold("one too many", time.Hour, time.Now(), true)
	require.Zero(t, remembered())
}

func TestOnlyHolderNearDeadlineRaisesLastHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q localQueue[int, int]
		q.enter("k", 0, rank{})
		for _, c := range []struct{ hold, spare, want time.Duration }{
			{400, 100, 0}, {400, 99, 400}, {320, 320, 320}, {400, 1600, 320}, {400, 1601, 300},
		} {
			q.recordHold("k", c.hold, time.Now().Add(c.spare), false)
			require.Equal(t, c.want, q.lastHold("k"))
		}
		require.EqualValues(t, 150, expectedHold(160, 400, time.Time{}))
	})
}
