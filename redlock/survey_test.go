package redlock_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
)

// inOrder returns a Locker that lists the nodes in the given order. With
// ownAddresses, it knows them by addresses that follow that order.
func (w *world) inOrder(t *testing.T, order []int, ownAddresses bool, opts ...lock.Option) *lock.Locker {
	t.Helper()
	var nodes []redis.UniversalClient
	for position, i := range order {
		address := withAddr(i)
		if ownAddresses {
			address = withAddr(position)
		}
		nodes = append(nodes, w.proxies[i].Client(t, address, withContextTimeout))
	}
	return w.newLocker(t, nodes, opts)
}

// contend runs empty sections on all Lockers for d. It returns their number and
// the longest wait.
func contend(t *testing.T, lockers []*lock.Locker, d time.Duration) (sections int, longest time.Duration) {
	end := time.Now().Add(d)
	var all sync.WaitGroup
	var mu sync.Mutex // guards the results
	for _, l := range lockers {
		all.Go(func() {
			for start := time.Now(); start.Before(end); start = time.Now() {
				assert.NoError(t, l.Do(t.Context(), "n", func(context.Context) error {
					mu.Lock()
					defer mu.Unlock()
					sections, longest = sections+1, max(longest, time.Since(start))
					return nil
				}))
			}
		})
	}
	all.Wait()
	return sections, longest
}

func TestContendedRunsAtSpeedOfQuorum(t *testing.T) {
	const near, far, lasts = 2 * time.Millisecond, 100 * time.Millisecond, 2 * time.Second
	const ideal = int(lasts / (2 * near)) // a vote and a release per section
	type latencies = [3]time.Duration
	rotated := [][]int{{0, 1, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}}
	for name, c := range map[string]struct {
		latencies, before              latencies // before applies for a first run, if set
		rotated, ownAddresses, fencing bool
	}{
		"far node first":              {latencies: latencies{far, near, near}},
		"far node last":               {latencies: latencies{near, near, far}},
		"far node, fencing":           {latencies: latencies{far, near, near}, fencing: true},
		"first node less far":         {latencies: latencies{far / 5, near, near}},
		"release reaches a node late": {latencies: latencies{near / 2, near * 3 / 2, far}},
		"first node becomes far":      {latencies: latencies{far, near, near}, before: latencies{near, near, near}},
		"first node becomes less far": {latencies: latencies{far / 5, near, near}, before: latencies{near, near, near}},
		"different orders":            {latencies: latencies{near, near, near}, rotated: true},
		"different orders, far node":  {latencies: latencies{far, near, near}, rotated: true},
		"different addresses": {
			latencies: latencies{near, near, near}, before: latencies{near, near, near},
			rotated: true, ownAddresses: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "far node first" {
				skipIfShort(t)
			}
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				var lockers []*lock.Locker
				for _, order := range rotated {
					if !c.rotated {
						order = rotated[0]
					}
					l := w.inOrder(t, order, c.ownAddresses)
					if c.fencing {
						l = l.With(lock.WithFencing())
					}
					lockers = append(lockers, l)
				}
				setLatencies := func(all latencies) {
					for i, p := range w.proxies {
						p.Latency(all[i])
					}
				}
				if c.before != (latencies{}) {
					setLatencies(c.before)
					time.AfterFunc(100*time.Millisecond, func() { setLatencies(c.latencies) })
					contend(t, lockers, 3*time.Second)
				}
				setLatencies(c.latencies)
				sections, longest := contend(t, lockers, lasts)
				t.Logf("%d sections of %d; longest wait %v", sections, ideal, longest)
				assert.Greater(t, sections, ideal*3/4)
				assert.Less(t, longest, 5*far)
			})
		})
	}
}

// A competing vote has one of the two near nodes. The far node could break the tie,
// but a second vote of the near nodes is quicker.
func TestSplitVoteDoesNotWaitForFarNode(t *testing.T) {
	const near, far, ttl = 2 * time.Millisecond, 100 * time.Millisecond, 10 * time.Second
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		for i, latency := range []time.Duration{near, near, far} {
			w.proxies[i].Latency(latency)
		}
		l := w.locker(t, lock.WithTTL(ttl))
		contend(t, []*lock.Locker{l}, 2*time.Second) // the Locker learns the latencies
		time.Sleep(time.Second)                      // the far node catches up

		w.setToken(t, "", 1)
		w.minis[1].SetTTL("lock:n", ttl)
		time.AfterFunc(2*near, func() { w.minis[1].Del("lock:n") }) // the competitor rolls back
		start := time.Now()
		lk, err := l.TryAcquire(t.Context(), "n")
		require.NoError(t, err)
		assert.Less(t, time.Since(start), far/2)
		testenv.Release(t, lk)
	})
}

func TestQueueSharedDespiteOrderAndAddresses(t *testing.T) {
	for ownAddresses, wantNode := range map[bool]int{false: 0, true: 2} {
		inVirtualTime(t, 3, func(t *testing.T, w *world) {
			lk := testenv.Acquire(t, w.direct(t), "n")
			var waiters []*testenv.Waiter
			for _, order := range [][]int{{2, 1, 0}, {0, 1, 2}, {1, 0, 2}} {
				waiters = append(waiters, testenv.Wait(t, w.inOrder(t, order, ownAddresses), "n"))
			}
			require.Equal(t, 3, w.queueLen(wantNode, "n"))
			for _, next := range waiters {
				testenv.Release(t, lk)
				lk = next.Lock(t)
			}
			testenv.Release(t, lk)
		})
	}
}
