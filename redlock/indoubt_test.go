package redlock_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

// One node runs the acquire only after the lock has been released.
func TestInDoubtAcquireDeletedAfterRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t)
		links[2].update(func(l *link) { l.acquireDelay = 8 * time.Second })
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(2 * time.Second) // the acquire call has timed out
		testenv.Release(t, lk)
		time.Sleep(7 * time.Second)
		settle(t, l)
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

// Node 2 runs the acquire eight seconds late, after one release that all nodes refused
// and one that succeeded.
func TestInDoubtAcquireDeletedAfterRefusedRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		links[2].acquireDelay = 8 * time.Second
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.NoError(t, err)
		time.Sleep(2 * time.Second) // the acquire call has timed out
		refuse(links, errRefused, 0, 1, 2)
		_, err = s.Release(t.Context(), releaseRequest("T"))
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		refuse(links, nil, 0, 1, 2)
		_, err = s.Release(t.Context(), releaseRequest("T"))
		require.NoError(t, err)
		time.Sleep(9 * time.Second)
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

// One node runs the acquire only after a renewal has found the lock lost.
func TestInDoubtAcquireDeletedAfterLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t)
		links[2].update(func(l *link) { l.acquireDelay = 8 * time.Second })
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(time.Second)
		links[2].update(func(l *link) { l.acquireDelay = 0 })
		c.nodes[1].wipe()
		<-lk.Context().Done()
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		time.Sleep(7500*time.Millisecond - 3300*time.Millisecond + time.Second)
		settle(t, l)
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

// Two acquires of one token are in doubt on the same node, and one release covers both.
func TestInDoubtAcquireDeletedWhenResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		links[2].update(func(l *link) { l.acquireDelay = 3 * time.Second })
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.NoError(t, err)
		time.Sleep(time.Second)
		links[2].update(func(l *link) { l.acquireDelay = 8 * time.Second })
		r := acquireRequest("T")
		r.WantHolder, r.Resent = true, true
		_, err = s.Acquire(t.Context(), r)
		require.NoError(t, err)
		time.Sleep(time.Second)
		_, err = s.Release(t.Context(), releaseRequest("T"))
		require.NoError(t, err)
		time.Sleep(7500 * time.Millisecond)
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

// An acquire without a reply stays in doubt for its own TTL, even if the release has a
// shorter one or the node refuses releases for a while.
func TestInDoubtAcquireTrackedForItsTTL(t *testing.T) {
	for name, refuses := range map[string]bool{"short release": false, "refused for a while": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				s, links := c.store(t)
				links[2].acquireDelay = 8 * time.Second
				_, err := s.Acquire(t.Context(), acquireRequest("T"))
				require.NoError(t, err)
				time.Sleep(time.Second) // the acquire call has timed out
				end := releaseRequest("T")
				if refuses {
					links[2].update(func(l *link) { l.refusal = driver.Permanent(errors.New("NOPERM")) })
					time.AfterFunc(time.Second, func() { links[2].update(func(l *link) { l.refusal = nil }) })
				} else {
					end.TTL = 2 * time.Second
				}
				_, err = s.Release(t.Context(), end)
				require.NoError(t, err)
				require.NoError(t, s.Wait(t.Context()))
				time.Sleep(8*time.Second - time.Since(c.nodes[0].began) + 10*time.Millisecond)
				require.Equal(t, []string{"", "", ""}, c.holders())
			})
		})
	}
}

// One restore gets no reply and a second succeeds. The first arrives after the release.
func TestInDoubtRestoreDeletedAfterRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t)
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(time.Second)
		c.nodes[0].wipe()
		links[0].update(func(l *link) { l.acquireDelay = 8 * time.Second })
		time.Sleep(3 * time.Second) // the first restore is sent at 3.3 s and arrives at 11.3 s
		links[0].update(func(l *link) { l.acquireDelay = 0 })
		time.Sleep(4 * time.Second) // the second succeeds
		require.NotEmpty(t, c.holders()[0])
		testenv.Release(t, lk)
		time.Sleep(3800 * time.Millisecond)
		settle(t, l)
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

// The end of one restore's time in doubt must not end that of a later restore.
func TestInDoubtRestoreOutlastsEarlierOne(t *testing.T) {
	for _, first := range []time.Duration{time.Hour, 0} { // delay of the first restore
		t.Run(first.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				l, links := c.process(t)
				lk := testenv.Acquire(t, l, "n")
				time.Sleep(time.Second)
				c.nodes[0].wipe()
				links[0].update(func(l *link) { l.acquireDelay = first })
				time.Sleep(11500 * time.Millisecond) // renewals at about 3.3, 6.5 and 9.8 s
				c.nodes[0].wipe()
				links[0].update(func(l *link) { l.acquireDelay = 8 * time.Second })
				time.Sleep(2500 * time.Millisecond) // a restore is sent at 13 s and arrives at 21 s
				require.Empty(t, c.holders()[0])
				testenv.Release(t, lk)
				links[0].update(func(l *link) { l.acquireDelay = 0 })
				settle(t, l)
				for range 10 {
					time.Sleep(time.Second)
					settle(t, l)
					require.Equal(t, []string{"", "", ""}, c.holders())
				}
			})
		})
	}
}
