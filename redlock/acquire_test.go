package redlock_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

func TestTryAcquireHasOneWinner(t *testing.T) {
	for _, n := range []int{3, 5} {
		for _, contenders := range []int{2, 5, 20} {
			runs := scaled(50, 3)
			won, votes, most := 0, 0, 0
			for range runs {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(n)
					var got atomic.Int32
					var wg sync.WaitGroup
					for range contenders {
						l, links := c.process(t)
						for _, l := range links {
							l.delay = 100 * time.Microsecond
						}
						wg.Go(func() {
							switch _, err := l.TryAcquire(context.Background(), "n"); {
							case err == nil:
								got.Add(1)
							case !errors.Is(err, lock.ErrHeld):
								t.Errorf("%d nodes, %d contenders: got %v, want ErrHeld", n, contenders, err)
							}
						})
					}
					wg.Wait()
					require.LessOrEqual(t, got.Load(), int32(1))
					won += int(got.Load())
					c.nodes[0].mu.Lock()
					votes += c.nodes[0].acquires
					most = max(most, c.nodes[0].acquires)
					c.nodes[0].mu.Unlock()
					for _, n := range c.nodes {
						n.crash() // ends the lease, which is never released
					}
				})
			}
			t.Logf("%d nodes, %d contenders: %.1f votes each on average, %.1f in the worst of %d runs", n, contenders,
				float64(votes)/float64(runs)/float64(contenders), float64(most)/float64(contenders), runs)
			require.Equal(t, runs, won, "%d nodes, %d contenders", n, contenders)
		}
	}
}

func TestAcquireResolvesSplitVotes(t *testing.T) {
	for _, contenders := range scaled([]int{2, 5, 20}, []int{2, 5}) {
		inVirtualTime(t, 5, func(t *testing.T, w *world) {
			for i, p := range w.proxies {
				p.Latency(time.Duration(i+1) * time.Millisecond)
			}
			var wg sync.WaitGroup
			var mu sync.Mutex
			held := 0
			for range contenders {
				l := w.locker(t)
				wg.Go(func() {
					lk, err := l.Acquire(context.Background(), "n")
					if err != nil {
						t.Error(err)
						return
					}
					mu.Lock()
					if held++; held != 1 {
						t.Error("two holders")
					}
					mu.Unlock()
					time.Sleep(time.Millisecond)
					mu.Lock()
					held--
					mu.Unlock()
					if err := lk.Release(context.Background()); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			tries := 0
			for _, p := range w.proxies {
				tries += p.Count(testenv.SetNX)
			}
			t.Logf("%d contenders: all served after %v, %.1f rounds each",
				contenders, time.Since(w.start).Round(time.Millisecond), float64(tries)/5/float64(contenders))
			require.Less(t, time.Since(w.start), time.Minute)
		})
	}
}

func TestAcquireFailsWithoutQuorum(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t)
		testenv.Release(t, testenv.Acquire(t, l, "warm"))
		w.proxies[0].RefuseAll()
		w.proxies[1].RefuseAll()
		_, err := l.TryAcquire(t.Context(), "n")
		require.Error(t, err)
		require.NotErrorIs(t, err, lock.ErrHeld)
		var node *redlock.NodeError
		require.ErrorAs(t, err, &node)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err = l.Acquire(ctx, "n")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, lock.ErrHeld)
		w.proxies[0].Heal()
		w.proxies[1].Heal()
		settle(t, l)
		require.Zero(t, w.nodesHolding("n"), "the votes must be rolled back")

		lk := testenv.Acquire(t, w.direct(t), "n")
		_, err = l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		testenv.Release(t, lk)
	})
}

func TestAcquireStopsOnPermanentErrorFromMajority(t *testing.T) {
	for refusing, waits := range map[int]bool{1: false, 2: true} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(3)
			l, links := c.process(t)
			for _, l := range links[:refusing] {
				l.refusal = driver.Permanent(errors.New("NOPERM"))
			}
			lk, err := l.Acquire(timeout(t, time.Hour), "n")
			if !waits {
				require.NoError(t, err)
				testenv.Release(t, lk)
				return
			}
			require.ErrorIs(t, err, redlock.ErrNoQuorum)
			require.ErrorContains(t, err, "NOPERM")
			require.NotErrorIs(t, err, context.DeadlineExceeded)
		})
	}
}

func TestAcquireWaitsDespitePermanentErrorFromMinority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		other, _ := c.process(t)
		l, links := c.process(t)
		links[0].update(func(l *link) { l.refusal = driver.Permanent(errors.New("NOPERM")) })
		lk := testenv.Acquire(t, other, "n")
		time.Sleep(100 * time.Millisecond)
		time.AfterFunc(time.Second, func() { _ = lk.Release(context.Background()) })
		mine, err := l.Acquire(timeout(t, time.Minute), "n")
		require.NoError(t, err, "permanent=%v", driver.IsPermanent(err))
		testenv.Release(t, mine)
	})
}

// One node refuses permanently, and another is down for a second.
func TestAcquireWaitsForRestartBesideForbiddenNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t)
		links[0].update(func(l *link) { l.refusal = driver.Permanent(errors.New("NOPERM")) })
		c.nodes[1].crash()
		time.AfterFunc(time.Second, c.nodes[1].start)
		mine, err := l.Acquire(timeout(t, time.Minute), "n")
		require.NoError(t, err)
		testenv.Release(t, mine)
	})
}

func TestAcquireToleratesAuthErrorOnOneNode(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		other := w.direct(t)
		lk := testenv.Acquire(t, other, "n")
		synctest.Wait()
		w.minis[0].RequireAuth("secret")
		w.proxies[1].Latency(time.Millisecond)
		w.proxies[2].Latency(time.Millisecond)
		l := w.locker(t)
		time.AfterFunc(time.Second, func() { _ = lk.Release(context.Background()) })
		mine, err := l.Acquire(timeout(t, time.Minute), "n")
		w.minis[0].RequireAuth("")
		if err == nil {
			testenv.Release(t, mine)
		}
		time.Sleep(2 * time.Second)
		require.NoError(t, err)
	})
}

// The TTL leaves little time to retry a vote, but the error must be ErrHeld, not
// ErrSplit.
func TestTryAcquireReportsHeldWithShortTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		other, _ := c.process(t)
		l, links := c.process(t, lock.WithTTL(100*time.Millisecond))
		for _, k := range links {
			k.delay = 15 * time.Millisecond
		}
		lk := testenv.Acquire(t, other, "n")
		time.Sleep(100 * time.Millisecond)
		_, err := l.TryAcquire(t.Context(), "n")
		testenv.Release(t, lk)
		require.ErrorIs(t, err, lock.ErrHeld)
	})
}

// The holder has nodes 0 and 1, and node 0 is silent. Node 1 keeps reporting the same
// token, so the vote is not split.
func TestTryAcquireReportsHeldForStableMinorityToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t)
		for _, n := range c.nodes[:2] {
			n.leases["lock:n"] = memLease{"other", time.Hour}
		}
		isolate(links, 0)
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NotErrorIs(t, err, redlock.ErrSplit)
		require.NotEmpty(t, redlock.NodeErrors(err))
		heal(links)
	})
}

// Node 2 is down. A token on node 1 alone may belong to a holder, or to a contender that
// gives up on the caller's vote. The caller's second vote is rolled back after four round
// trips, so only a token that is still there then may make the caller give up.
func TestTryAcquireGivesUpOnlyOnTokenThatOutlastsItsVote(t *testing.T) {
	const roundTrip = 120 * time.Millisecond
	for name, tc := range map[string]struct {
		held        []int
		lasts, took time.Duration
		want        error
	}{
		"gone by the rollback": {[]int{1}, 4 * roundTrip, 7 * roundTrip, nil},
		"still there":          {[]int{1}, 5 * roundTrip, 5 * roundTrip, lock.ErrHeld},
		"on a majority":        {[]int{0, 1}, time.Hour, roundTrip, lock.ErrHeld},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				l, links := c.process(t)
				for _, k := range links {
					k.delay, k.jitter = roundTrip/2, 0
				}
				c.nodes[2].crash()
				c.hold("other", tc.lasts, tc.held...)
				start := time.Now()
				lk, err := l.TryAcquire(t.Context(), "n")
				took := time.Since(start)
				if err == nil {
					testenv.Release(t, lk)
				}
				require.ErrorIs(t, err, tc.want)
				require.InDelta(t, tc.took, took, float64(5*time.Millisecond))
				require.Subset(t, []string{"", "other"}, c.holders(), "a key of the caller is left")
			})
		})
	}
}

// Node 1 reports the same token through several split votes. Then node 0 falls silent,
// and node 1 alone is no quorum.
func TestAcquireReportsNoQuorumDespiteStableToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		for _, l := range links {
			l.delay, l.jitter = 20*time.Millisecond, 0
		}
		c.hold("other", time.Hour, 1)
		links[2].refusal = errRefused
		time.AfterFunc(159*time.Millisecond, func() { // before the third vote
			links[0].update(func(l *link) { l.lossRate = 1 })
		})
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		require.NotErrorIs(t, err, lock.ErrHeld)
		links[0].update(func(l *link) { l.lossRate = 0 })
	})
}

// The holder's keys expire at different times. With two free nodes a quorum needs the
// first expiry, and with none the third.
func TestAcquireReportsTimeUntilQuorumIsFree(t *testing.T) {
	for free, want := range map[int]time.Duration{2: 20 * time.Second, 0: 40 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(5)
			s, links := c.store(t)
			for _, l := range links {
				l.delay, l.jitter = time.Millisecond, 0
			}
			for i := free; i < 5; i++ {
				links[i].delay = time.Duration(2+i) * time.Millisecond
				c.hold("other", time.Duration(10*(i-free)+20)*time.Second, i)
			}
			reply, err := s.Acquire(t.Context(), acquireRequest("T"))
			require.ErrorIs(t, err, lock.ErrHeld)
			require.InDelta(t, want, reply.Remaining, float64(time.Second))
		})
	}
}

// The holder has nodes 0 and 2, and node 2 replies last. A contender has node 1.
func TestAcquireWaitsForReplyThatRevealsHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t, lock.WithOwner("me")) // so that it asks who the holder is
		for i, token := range []string{"holder", "contender", "holder"} {
			c.nodes[i].leases["lock:n"] = memLease{token, time.Hour}
			links[i].delay = time.Duration(10+i) * time.Millisecond
		}
		start := time.Now()
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Less(t, time.Since(start), 100*time.Millisecond, "it took the vote for a split one")
	})
}
