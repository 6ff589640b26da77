package redlock_test

import (
	"context"
	"errors"
	"fmt"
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

const oom = "OOM command not allowed when used memory > 'maxmemory'."

func TestReleaseAfterBriefOutageIsNotLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, _ := c.process(t)
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(time.Second)
		for _, n := range c.nodes {
			n.crash()
			time.AfterFunc(49*time.Millisecond, n.start) // just before the cleanup and Release retry
		}
		require.NoError(t, lk.Release(t.Context()))
		settle(t, l) // Release returned at a quorum
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

func TestReleaseInDoubtCanBeRepeated(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t)
		lk := testenv.Acquire(t, l, "n")
		for _, p := range w.proxies[:2] {
			p.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.DropReply()).Times(2)
		}
		if err := lk.Release(t.Context()); err != nil {
			require.ErrorIs(t, err, lock.ErrUnknown)
			require.NotErrorIs(t, err, lock.ErrLost)
		}
		require.NoError(t, lk.Release(t.Context()))
		require.False(t, errors.Is(context.Cause(lk.Context()), lock.ErrLost))
	})
}

// Another token holds all nodes, and some refuse the release. They certainly changed
// nothing, so a later release can report the loss.
func TestReleaseReportsLossAfterRefusal(t *testing.T) {
	for _, refusing := range []int{2, 3} {
		t.Run(fmt.Sprint(refusing), func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				l := w.locker(t)
				w.proxies[2].Latency(10 * time.Millisecond) // its reply counts even after two refusals
				refusedRelease := func(lk *lock.Lock) {
					time.Sleep(time.Second) // until the slow node has replied to the vote
					for _, m := range w.minis {
						require.NoError(t, m.Set("lock:"+lk.Name(), "other"))
					}
					for _, p := range w.proxies[:refusing] {
						defer p.On(redistest.Cmd("EVAL", "EVALSHA"), redistest.ReplyError(oom)).Off()
					}
					err := lk.Release(t.Context())
					require.ErrorIs(t, err, redlock.ErrNoQuorum)
					require.NotErrorIs(t, err, lock.ErrUnknown)
					require.ErrorContains(t, err, oom)
				}

				lk := testenv.Acquire(t, l, "n")
				refusedRelease(lk)
				require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)

				err := l.Do(t.Context(), "m", func(ctx context.Context) error {
					lk, _ := lock.FromContext(ctx)
					refusedRelease(lk)
					return nil
				})
				require.ErrorIs(t, err, lock.ErrLost)
			})
		})
	}
}

// Nothing may delete the key in the background, because the caller's retry would then
// report a loss.
func TestReleaseRefusedIsLeftToCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		c.hold("T", ttl, 0, 1, 2)
		refuse(links, errRefused, 0, 1, 2)
		_, err := s.Release(t.Context(), releaseRequest("T"))
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		require.NotErrorIs(t, err, lock.ErrUnknown)
		refuse(links, nil, 0, 1, 2)
		time.Sleep(5 * time.Second)
		require.Equal(t, []string{"T", "T", "T"}, c.holders())
		_, err = s.Release(t.Context(), releaseRequest("T"))
		require.NoError(t, err)
		require.NoError(t, s.Wait(t.Context())) // Release returned at a quorum
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

func TestReleaseRefusedPermanentlyIsNotErrUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		for _, l := range links {
			l.refusal = driver.Permanent(errors.New("NOPERM"))
		}
		_, err := s.Release(t.Context(), releaseRequest("T"))
		require.True(t, driver.IsPermanent(err))
		require.NotErrorIs(t, err, lock.ErrUnknown)
		require.NoError(t, s.Wait(t.Context()), "no cleanup may remain")
	})
}

// Two nodes refuse at once. The third deletes the key a little later or does not reply,
// so the release may have had an effect.
func TestReleaseOnMinorityIsErrUnknown(t *testing.T) {
	for _, delay := range []time.Duration{0, 30 * time.Millisecond, time.Hour} {
		t.Run(delay.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				s, links := c.store(t)
				c.hold("T", ttl, 0, 1, 2)
				refuse(links, errRefused, 0, 1)
				links[2].releaseDelay = delay
				start := time.Now()
				_, err := s.Release(t.Context(), releaseRequest("T"))
				require.ErrorIs(t, err, lock.ErrUnknown)
				require.ErrorIs(t, err, errRefused)
				require.Less(t, time.Since(start), 100*time.Millisecond)
				refuse(links, nil, 0, 1)
				links[2].update(func(l *link) { l.releaseDelay = 0 })
				time.Sleep(2 * time.Second)
				require.Equal(t, []string{"", "", ""}, c.holders(), "the release continues in the background")
			})
		})
	}
}

// A quorum lacks the token, and the outcome on the third node is unknown.
func TestReleaseReportsLossDespiteNodeInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t)
		err := l.Do(t.Context(), "n", func(ctx context.Context) error {
			time.Sleep(time.Second)
			c.nodes[1].wipe()
			c.nodes[2].wipe()
			links[0].update(func(l *link) { l.refusal = fmt.Errorf("%w: EOF", lock.ErrUnknown) })
			return nil
		})
		require.ErrorIs(t, err, lock.ErrLost)
		links[0].update(func(l *link) { l.refusal = nil })
	})
}

func TestReleaseReportsLossDespiteDroppedReplies(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t)
		err := l.Do(t.Context(), "n", func(context.Context) error {
			synctest.Wait()
			w.minis[1].FlushAll()
			w.minis[2].FlushAll()
			w.proxies[0].On(redistest.Cmd("EVAL", "EVALSHA"), redistest.DropReply())
			w.proxies[1].Latency(5 * time.Millisecond)
			w.proxies[2].Latency(5 * time.Millisecond)
			return nil
		})
		for _, p := range w.proxies {
			p.Heal()
			p.Latency(0)
		}
		require.ErrorIs(t, err, lock.ErrLost)
	})
}

// One node is down from the release until the original TTL has passed.
func TestCleanupCoversExtendedLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, _ := c.process(t)
		lk := testenv.Acquire(t, l, "n")
		require.NoError(t, lk.Extend(t.Context(), time.Hour))
		time.Sleep(100 * time.Millisecond)
		c.nodes[2].crash()
		testenv.Release(t, lk)
		time.Sleep(12 * time.Second)
		c.nodes[2].start()
		time.Sleep(time.Minute)
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

// One node is down during the release. The cleanup must not restart the minimum hold
// there.
func TestCleanupDoesNotProlongMinHold(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		l := w.locker(t, lock.WithMinHold(8*time.Second))
		lk := testenv.Acquire(t, l, "n")
		synctest.Wait()
		w.proxies[2].RefuseAll()
		w.proxies[2].Cut()
		testenv.Release(t, lk)
		time.Sleep(6 * time.Second)
		w.proxies[2].Heal()
		time.Sleep(2*time.Second + 2100*time.Millisecond) // past the minimum hold and the TTL
		require.Equal(t, 0, w.nodesHolding("n"))
	})
}

// fixedListenersLink reports a fixed number of listeners for every release.
type fixedListenersLink struct {
	*link
	listeners int
}

func (m *fixedListenersLink) Release(ctx context.Context, r driver.ReleaseRequest) (driver.ReleaseReply, error) {
	reply, err := m.link.Release(ctx, r)
	reply.Listeners = m.listeners
	return reply, err
}

func TestReleaseListenersWhenUnknownOnOneNode(t *testing.T) {
	for _, tc := range []struct{ unknown, others, want int }{{0, 0, -1}, {1, 0, -1}, {0, 3, 3}, {1, 3, 3}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(3)
			_, links := c.store(t)
			links[2].refusal = errRefused
			var stores []driver.Store
			for i, l := range links {
				l.jitter = 0
				m := &fixedListenersLink{l, tc.others}
				if i == tc.unknown {
					m.listeners = -1
				}
				stores = append(stores, m)
			}
			s := redlock.NewQuorum(stores)
			c.hold("T", ttl, 0, 1)
			reply, err := s.Release(t.Context(), releaseRequest("T"))
			require.NoError(t, err)
			require.Equal(t, tc.want, reply.Listeners)
			require.NoError(t, s.Wait(t.Context()))
		})
	}
}
