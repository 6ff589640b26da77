package redlock_test

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

func TestInFlightLimitOnSilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t)
		isolate(links, 0)
		var wg sync.WaitGroup
		for i := range 3 * redlock.MaxUnresponsive {
			if i%100 == 0 {
				time.Sleep(25 * time.Millisecond)
			}
			wg.Go(func() {
				start := time.Now()
				lk, err := l.Acquire(context.Background(), fmt.Sprint(i))
				if err == nil {
					err = lk.Release(context.Background())
				}
				if err != nil {
					t.Error(err)
				}
				if took := time.Since(start); took > 10*time.Millisecond {
					t.Errorf("took %v, although the healthy nodes decide the vote", took)
				}
			})
		}
		wg.Wait()
		require.Greater(t, links[0].maxInFlight, redlock.MaxUnresponsive-10, "the load must reach the limit")
		require.LessOrEqual(t, links[0].maxInFlight, redlock.MaxUnresponsive+8, "the limit plus concurrent cleanups")
		heal(links)
	})
}

// A burst reaches a node that has only just fallen silent, or a slow node that still
// replies.
func TestInFlightLimitInBurst(t *testing.T) {
	skipIfShort(t)
	for name, slow := range map[string]bool{"silent": false, "slow": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				l, links := c.process(t)
				if slow {
					links[0].delay = 200 * time.Millisecond
				} else {
					isolate(links, 0)
				}
				var wg sync.WaitGroup
				errs := make([]error, 5000)
				for i := range errs {
					if slow && i%50 == 0 {
						time.Sleep(5 * time.Millisecond)
					}
					wg.Go(func() {
						lk, err := l.Acquire(context.Background(), fmt.Sprint(i))
						if err == nil {
							err = lk.Release(context.Background())
						}
						errs[i] = err
					})
				}
				wg.Wait()
				links[0].mu.Lock()
				most := links[0].maxInFlight
				links[0].mu.Unlock()
				heal(links)
				require.NoError(t, cmp.Or(errs...), "the healthy nodes are a quorum")
				if slow {
					require.Greater(t, most, redlock.MaxUnresponsive+8, "a slow node is not treated as unresponsive")
				} else {
					require.GreaterOrEqual(t, most, redlock.MaxInFlight, "the load must reach the limit")
				}
				require.LessOrEqual(t, most, redlock.MaxInFlight+8)
			})
		})
	}
}

func TestInFlightLimitCoversSubscriptions(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		other, _ := c.process(t)
		l, links := c.process(t)
		isolate(links, 0)
		var held []*lock.Lock
		for i := range 1500 {
			held = append(held, testenv.Acquire(t, other, fmt.Sprint(i)))
		}
		time.Sleep(time.Second)
		var wg sync.WaitGroup
		errs := make([]error, len(held))
		for i := range errs {
			if i%100 == 0 {
				time.Sleep(50 * time.Millisecond)
			}
			wg.Go(func() {
				lk, err := l.Acquire(context.Background(), fmt.Sprint(i))
				if err == nil {
					err = lk.Release(context.Background())
				}
				errs[i] = err
			})
		}
		time.Sleep(20 * time.Millisecond)
		links[0].mu.Lock()
		most := links[0].maxInFlight
		links[0].mu.Unlock()
		for _, lk := range held {
			_ = lk.Release(context.Background())
		}
		wg.Wait()
		heal(links)
		require.NoError(t, cmp.Or(errs...), "the healthy nodes are a quorum")
		require.Positive(t, most)
		require.LessOrEqual(t, most, redlock.MaxUnresponsive+8)
	})
}

func TestConcurrentAcquiresIgnoreSilentNode(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t)
		testenv.Release(t, testenv.Acquire(t, l, "warm"))
		settle(t, l)
		w.proxies[0].Silence()
		var wg sync.WaitGroup
		for i := range scaled(300, 30) {
			wg.Go(func() {
				lk, err := l.Acquire(context.Background(), fmt.Sprint(i))
				if err != nil {
					t.Error(err)
					return
				}
				if err := lk.Release(context.Background()); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		require.Zero(t, time.Since(w.start))
		w.proxies[0].Heal()
	})
}

// The timeout is capped: a third of this TTL would be twenty minutes.
func TestRenewTimesOutOnSilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t, lock.WithTTL(time.Hour))
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(time.Second)
		isolate(links, 0)
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		time.Sleep(10 * time.Second)
		links[0].mu.Lock()
		busy := links[0].inFlight
		links[0].mu.Unlock()
		heal(links)
		testenv.Release(t, lk)
		time.Sleep(time.Hour)
		require.Zero(t, busy, "calls still in flight to the silent node after 10 s")
	})
}
