package redlock_test

import (
	"context"
	"math/bits"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

func TestFenceSkipsWriteBackWhenNodesAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		l, links := c.process(t, lock.WithFencing())
		for _, l := range links {
			l.renewDelay = time.Minute
		}
		for i := range 5 {
			lk := testenv.Acquire(t, l, "n")
			require.Equal(t, lock.Fence(i+1), lk.Fence())
			testenv.Release(t, lk)
			settle(t, l) // until all nodes have released
		}
	})
}

// The first and last counters start at 0, and the others at 100. Every choice of quorum
// must return a fence above all earlier ones.
func TestFenceRisesWithAnyQuorum(t *testing.T) {
	for _, n := range []int{3, 5} {
		inVirtualTime(t, n, func(t *testing.T, w *world) {
			for i, m := range w.minis {
				if 0 < i && i < n-1 {
					require.NoError(t, m.Set("fence:{lock:n}:n", "100"))
				}
			}
			l := w.locker(t, lock.WithFencing(), lock.WithTTL(time.Second))
			last := lock.Fence(0)
			minority := n / 2
			for down := range 1 << n { // every set of nodes that may be down
				if bits.OnesCount(uint(down)) > minority {
					continue
				}
				for i, p := range w.proxies {
					if down>>i&1 == 1 {
						p.RefuseAll()
						p.Cut()
					}
				}
				// Sometimes another node fails between the two rounds.
				if bits.OnesCount(uint(down)) < minority && down%3 == 0 {
					w.proxies[(down+1)%n].On(redistest.Cmd("EVAL", "EVALSHA"), redistest.DropReply()).Skip(1).Times(1)
				}
				lk := testenv.Acquire(t, l, "n")
				if last > 0 {
					require.Greater(t, lk.Fence(), last, "down: %b", down)
				}
				last = lk.Fence()
				_ = lk.Release(context.Background())
				for _, p := range w.proxies {
					p.Heal()
				}
				settle(t, l)
			}
			require.Greater(t, last, lock.Fence(100))
		})
	}
}

// The counters start at 0, 100, 100, 100 and 0. A wins nodes 0, 1 and 4, but gives up
// because its write-back to node 4 is slow. B acquires on the same nodes. Then A's write-
// back arrives, and C acquires on nodes 2, 3 and 4.
func TestFenceUniqueAfterSlowWriteBack(t *testing.T) {
	for name, blindWriteBack := range map[string]bool{"token checked": false, "token ignored": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(5)
				c.setCounters(0, 100, 100, 100, 0)
				for _, n := range c.nodes {
					n.blindWriteBack = blindWriteBack
				}
				a, linksA := c.process(t, lock.WithFencing())
				isolate(linksA, 2, 3)
				linksA[4].renewDelay = 5 * time.Second
				_, err := a.TryAcquire(t.Context(), "n")
				require.ErrorContains(t, err, "not written back")
				time.Sleep(time.Second) // until A's vote is rolled back

				acquire := func(down ...int) lock.Fence {
					l, links := c.process(t, lock.WithFencing())
					isolate(links, down...)
					lk := testenv.Acquire(t, l, "n")
					defer testenv.Release(t, lk)
					return lk.Fence()
				}
				second := acquire(2, 3)
				require.Greater(t, second, lock.Fence(101))
				time.Sleep(6 * time.Second)
				third := acquire(0, 1)
				if blindWriteBack {
					require.Equal(t, second, third, "without the token check, the fence must repeat")
				} else {
					require.Greater(t, third, second)
				}
			})
		})
	}
}

// Like TestFenceUniqueAfterSlowWriteBack, but with the real script.
func TestFenceUniqueAfterSlowWriteBackOnMiniredis(t *testing.T) {
	inVirtualTime(t, 5, func(t *testing.T, w *world) {
		for i, n := range []string{"0", "100", "100", "100", "0"} {
			require.NoError(t, w.minis[i].Set("fence:{lock:n}:n", n))
		}
		process := func(down ...int) (*lock.Locker, []*redistest.Proxy) {
			var proxies []*redistest.Proxy
			nodes := make([]redis.UniversalClient, len(w.minis))
			for i, m := range w.minis {
				p := redistest.ProxyMini(t, m)
				proxies = append(proxies, p)
				nodes[i] = p.Client(t, withAddr(i), withContextTimeout)
			}
			for _, i := range down {
				proxies[i].RefuseAll()
			}
			return w.newLocker(t, nodes, []lock.Option{lock.WithFencing()}), proxies
		}
		a, linksA := process(2, 3)
		writeBack := redistest.All(redistest.Cmd("EVAL"), testenv.Runs("prolong"))
		slow := linksA[4].On(writeBack, redistest.DelayRequest(5*time.Second)).Times(1)
		_, err := a.TryAcquire(t.Context(), "n")
		require.ErrorContains(t, err, "not written back")
		require.Equal(t, 1, slow.Hits())
		time.Sleep(time.Second) // until A's vote is rolled back

		acquire := func(down ...int) lock.Fence {
			l, _ := process(down...)
			lk := testenv.Acquire(t, l, "n")
			defer testenv.Release(t, lk)
			return lk.Fence()
		}
		second := acquire(2, 3)
		require.Greater(t, second, lock.Fence(101))
		time.Sleep(6 * time.Second)
		require.Greater(t, acquire(0, 1), second)
	})
}

// Node 0 fails between the two rounds. A node that had not replied in the first completes
// the quorum.
func TestFenceWriteBackIncludesSlowNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		s, links := c.store(t)
		c.setCounters(0, 5, 9, 0, 0)
		for _, l := range links {
			l.delay, l.jitter = time.Millisecond, 0
		}
		links[0].renewDelay = time.Minute
		links[3].acquireDelay, links[4].acquireDelay = 500*time.Microsecond, 500*time.Microsecond
		r := acquireRequest("T")
		r.Key.Fence, r.Fence, r.Resent = "fence:{lock:n}:n", driver.FenceCounter, true
		reply, err := s.Acquire(t.Context(), r)
		require.NoError(t, err)
		require.Equal(t, int64(10), reply.Fence)
		time.Sleep(time.Second)
		_, err = s.Release(t.Context(), releaseRequest("T"))
		require.NoError(t, err)
	})
}

// The caller's deadline passes in the second round of a fenced acquire.
func TestFenceWriteBackTimeoutIsNotErrNoQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t, lock.WithFencing())
		c.setCounters(0, 5, 9)
		for _, l := range links {
			l.renewDelay = 100 * time.Millisecond
		}
		_, err := l.Acquire(timeout(t, 50*time.Millisecond), "n")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, redlock.ErrNoQuorum, "all nodes are reachable")
	})
}

// Node 2 has missed the grants. Node 1, one of the two that stored the last fence, loses
// its counter.
func TestFenceAfterDataLossOnOneNode(t *testing.T) {
	for name, o := range map[string]struct {
		fence lock.Option
		rises bool
	}{"plain": {lock.WithFencing(), false}, "clock": {lock.WithClockFencing(), true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				l, links := c.process(t, o.fence)
				isolate(links, 2)
				var last lock.Fence
				for range 5 {
					lk := testenv.Acquire(t, l, "n")
					last = lk.Fence()
					testenv.Release(t, lk)
				}
				c.nodes[1].wipe()
				time.Sleep(time.Second)
				isolate(links, 0)
				lk := testenv.Acquire(t, l, "n")
				require.Equal(t, o.rises, lk.Fence() > last, "%d after %d", lk.Fence(), last)
				testenv.Release(t, lk)
				heal(links)
			})
		})
	}
}

func TestFenceAfterDataLossOnAllNodes(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		for _, c := range []struct {
			opt   lock.Option
			rises bool
		}{{lock.WithFencing(), false}, {lock.WithClockFencing(), true}} {
			l := w.locker(t, c.opt)
			var last lock.Fence
			for range 5 {
				lk := testenv.Acquire(t, l, "n")
				last = lk.Fence()
				testenv.Release(t, lk)
			}
			settle(t, l)
			for _, m := range w.minis {
				m.FlushAll()
			}
			time.Sleep(time.Second)
			lk := testenv.Acquire(t, l, "n")
			require.Equal(t, c.rises, lk.Fence() > last)
			testenv.Release(t, lk)
			settle(t, l)
			for _, m := range w.minis {
				m.FlushAll()
			}
		}
	})
}

func TestRaiseFenceOnQuorum(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t, lock.WithFencing())
		testenv.Release(t, testenv.Acquire(t, l, "n"))
		w.proxies[0].RefuseAll()
		require.NoError(t, l.RaiseFence(t.Context(), "n", 1000))
		w.proxies[0].Heal()
		settle(t, l)
		for i := range w.proxies { // whichever quorum is next
			w.proxies[i].RefuseAll()
			lk := testenv.Acquire(t, l, "n")
			require.Greater(t, lk.Fence(), lock.Fence(1000))
			testenv.Release(t, lk)
			w.proxies[i].Heal()
			settle(t, l)
		}
		w.proxies[0].RefuseAll()
		w.proxies[1].RefuseAll()
		err := l.RaiseFence(t.Context(), "n", 2000)
		require.ErrorIs(t, err, lock.ErrUnknown, "one node's counter is raised")
	})
}
