package redlock_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

func TestRestoreAfterDataLoss(t *testing.T) {
	inVirtualTime(t, 5, func(t *testing.T, w *world) {
		lk := testenv.Acquire(t, w.locker(t), "n")
		synctest.Wait()
		w.minis[0].FlushAll()
		w.minis[1].FlushAll()
		require.Equal(t, 3, w.nodesHolding("n"))
		time.Sleep(ttl / 2)
		synctest.Wait()
		require.Equal(t, 5, w.nodesHolding("n"))
		require.NoError(t, w.minis[2].Set("lock:n", "another"))
		time.Sleep(ttl)
		got, _ := w.minis[2].Get("lock:n")
		require.Equal(t, "another", got, "a restore must not overwrite another token")
		require.True(t, lk.Valid())
		w.minis[2].Del("lock:n")
		testenv.Release(t, lk)
		time.Sleep(2 * ttl)
		require.Zero(t, w.nodesHolding("n"))
	})
}

// A has a bare majority, because B has the other two nodes. B releases them, and then one
// of A's nodes loses its data.
func TestRestoreCompletesBareMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		a, _ := c.process(t, lock.WithTTL(6*time.Second))
		b, linksB := c.process(t, lock.WithTTL(6*time.Second))
		for _, n := range c.nodes[3:] {
			n.leases["lock:n"] = memLease{"other", time.Hour}
		}
		lk := testenv.Acquire(t, a, "n")
		mine := c.holders()[0]
		require.Equal(t, []string{mine, mine, mine, "other", "other"}, c.holders())
		for _, n := range c.nodes[3:] {
			n.mu.Lock()
			delete(n.leases, "lock:n")
			n.mu.Unlock()
		}
		time.Sleep(2100 * time.Millisecond)
		require.Equal(t, []string{mine, mine, mine, mine, mine}, c.holders())
		c.nodes[2].wipe()
		_, err := b.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.True(t, lk.Valid())

		// If A loses its majority before a renewal, it detects that and leaves B's keys alone.
		for _, n := range c.nodes[1:] {
			n.wipe()
		}
		isolate(linksB, 0)
		theirs := testenv.Acquire(t, b, "n")
		<-lk.Context().Done()
		require.ErrorIs(t, context.Cause(lk.Context()), lock.ErrLost)
		require.ErrorIs(t, lk.Release(t.Context()), lock.ErrLost)
		require.True(t, theirs.Valid())
		time.Sleep(time.Second)
		now := c.holders()
		require.NotEqual(t, mine, now[1])
		require.Equal(t, []string{now[1], now[1], now[1], now[1]}, now[1:])
		testenv.Release(t, theirs)
	})
}

func TestRestoreNeedsQuorumOfRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		s, links := c.store(t)
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.NoError(t, err)
		time.Sleep(100 * time.Millisecond)
		c.nodes[3].wipe()
		c.nodes[4].wipe()
		isolate(links, 1, 2)
		err = renew(t, s, renewRequest("T"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.Equal(t, []string{"T", "T", "T", "", ""}, c.holders())
		heal(links)
		time.Sleep(time.Second)
		require.Equal(t, []string{"T", "T", "T", "", ""}, c.holders())
	})
}

func TestRestoreDoesNotCountTowardQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		l, _ := c.process(t)
		lk := testenv.Acquire(t, l, "n")
		time.Sleep(10 * time.Millisecond) // until all five nodes have the token
		for _, n := range c.nodes[:3] {
			n.wipe()
		}
		time.Sleep(ttl / 2)
		lost := context.Cause(lk.Context())
		_ = lk.Release(t.Context())
		require.ErrorIs(t, lost, lock.ErrLost, "the three nodes may have granted the lock to another process")
	})
}

func TestRestoreRunsOncePerNodeAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		c.hold("T", ttl, 1, 2)
		links[0].acquireDelay = 400 * time.Millisecond
		for range 3 {
			require.NoError(t, renew(t, s, renewRequest("T")))
			time.Sleep(20 * time.Millisecond)
		}
		time.Sleep(time.Second)
		require.Equal(t, []string{"T", "T", "T"}, c.holders())
		require.Equal(t, 1, c.nodes[0].acquireCount())
		_, err := s.Release(t.Context(), releaseRequest("T"))
		require.NoError(t, err)
	})
}

// Node 4 replies long after the quorum, when node 0 already has the token again.
func TestRestoreNotRepeatedForLateReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		s, links := c.store(t)
		c.hold("T", ttl, 1, 2, 3, 4)
		links[4].renewDelay = 300 * time.Millisecond
		require.NoError(t, renew(t, s, renewRequest("T")))
		time.Sleep(time.Second)
		require.Equal(t, "T", c.holders()[0])
		require.Equal(t, 1, c.nodes[0].acquireCount())
		_, err := s.Release(t.Context(), releaseRequest("T"))
		require.NoError(t, err)
	})
}

// A renewal overtakes a release and finds a node without the token. The release is still
// waiting for node 4.
func TestRestoreSkippedDuringRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(5)
		s, links := c.store(t)
		links[4].acquireDelay = 450 * time.Millisecond
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.NoError(t, err)
		time.Sleep(100 * time.Millisecond)
		c.nodes[0].wipe()
		for _, l := range links[1:4] {
			l.update(func(l *link) { l.releaseDelay = 100 * time.Millisecond })
		}
		go func() { _, _ = s.Release(context.Background(), releaseRequest("T")) }()
		time.Sleep(50 * time.Millisecond)
		require.NoError(t, renew(t, s, renewRequest("T")))
		require.NoError(t, s.Wait(t.Context()))
		require.Equal(t, []string{"", "", "", "", ""}, c.holders())
	})
}

// The renewal begins after the release has begun.
func TestRestoreSkippedOnceLeaseHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.NoError(t, err)
		time.Sleep(100 * time.Millisecond)
		c.nodes[0].wipe()
		for _, l := range links[1:] {
			l.update(func(l *link) { l.delay = 100 * time.Millisecond })
		}
		links[0].update(func(l *link) { l.acquireDelay = 300 * time.Millisecond })
		var released atomic.Bool
		go func() {
			released.Store(true) // as the Locker does before it calls Release
			_, _ = s.Release(context.Background(), releaseRequest("T"))
		}()
		time.Sleep(50 * time.Millisecond)
		for _, l := range links[1:] {
			l.update(func(l *link) { l.delay = 0 })
		}
		r := renewRequest("T")
		r.Held = func() bool { return !released.Load() }
		s.Renew(t.Context(), []driver.RenewRequest{r}, func(int, driver.RenewReply, error) {})
		time.Sleep(2 * time.Second)
		require.Equal(t, []string{"", "", ""}, c.holders(), "no restore may follow the start of Release")
	})
}

func TestRestoreSkippedAfterRelease(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		for range scaled(30, 3) {
			l := w.locker(t)
			lk := testenv.Acquire(t, l, "n")
			synctest.Wait()
			w.minis[0].FlushAll()
			slow := w.proxies[0].On(redistest.Cmd("EVAL", "EVALSHA"), redistest.DelayReply(300*time.Millisecond))
			<-slow.Hit(1)
			testenv.Release(t, lk)
			slow.Off()
			settle(t, l)
			require.Zero(t, w.nodesHolding("n"))
		}
	})
}
