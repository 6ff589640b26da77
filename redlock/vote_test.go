package redlock_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

// The first two replies of five disagree. The vote must wait for a third, because
// ErrNoQuorum would be false and TryAcquire does not retry it.
func TestTryAcquireAwaitsQuorumInContestedVote(t *testing.T) {
	for name, tc := range map[string]struct {
		held, down []int
		want       error
	}{
		"rival has one node":       {held: []int{0}},
		"rival has a quorum":       {held: []int{0, 2, 3, 4}, want: lock.ErrHeld},
		"rival has two, two crash": {held: []int{0, 2}, down: []int{3, 4}, want: lock.ErrHeld},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(5)
				l, links := c.process(t)
				for i, delay := range []time.Duration{1, 1, 5, 5, 5} {
					links[i].delay, links[i].jitter = delay*time.Millisecond, 0
				}
				c.hold("rival", ttl, tc.held...) // a new key, like that of a competing vote
				for _, i := range tc.down {
					c.nodes[i].crash()
				}
				lk, err := l.TryAcquire(t.Context(), "n")
				if err == nil {
					testenv.Release(t, lk)
				}
				require.ErrorIs(t, err, tc.want)
				require.NotErrorIs(t, err, redlock.ErrNoQuorum)
			})
		})
	}
}

// One node is free, one has a dead process's token, and the third is free but far away.
func TestVoteWaitsForDistantFreeNode(t *testing.T) {
	for _, far := range []time.Duration{60 * time.Millisecond, 200 * time.Millisecond, 400 * time.Millisecond} {
		t.Run(far.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(3)
				l, links := c.process(t)
				c.hold("dead", time.Hour, 1)
				links[2].update(func(l *link) { l.delay = far / 2 })
				for range 3 {
					start := time.Now()
					lk, err := l.TryAcquire(t.Context(), "n")
					require.NoError(t, err)
					require.Less(t, time.Since(start), far+5*time.Millisecond, "the first vote must not be abandoned")
					testenv.Release(t, lk)
					settle(t, l)
				}
			})
		})
	}
}

// The first reply reports the lock held, and the others take longer than minSlowWait.
func TestVoteWaitsForDistantHeldNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		other, _ := c.process(t)
		l, links := c.process(t)
		lk := testenv.Acquire(t, other, "n")
		time.Sleep(time.Second)
		for _, far := range links[1:] {
			far.update(func(l *link) { l.delay = 60 * time.Millisecond })
		}
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		testenv.Release(t, lk)
	})
}

// Node 0 is down, so the last reply cannot win the vote, but it determines the error.
func TestLostVoteWaitsForDistantNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		links[1].delay, links[2].delay = 30*time.Millisecond, 90*time.Millisecond
		_, err := s.Acquire(t.Context(), acquireRequest("first")) // measures the nodes' latencies
		require.NoError(t, err)
		time.Sleep(time.Second)
		_, err = s.Release(t.Context(), releaseRequest("first"))
		require.NoError(t, err)
		time.Sleep(time.Second)
		c.hold("other", time.Hour, 1, 2)
		links[0].refusal = errRefused
		_, err = s.Acquire(t.Context(), acquireRequest("second"))
		require.ErrorIs(t, err, lock.ErrHeld)
	})
}

// One node is held and one is down, so the silent node cannot complete a quorum.
func TestLostVoteDoesNotWaitForSilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t, lock.WithTTL(20*time.Second))
		c.nodes[0].mu.Lock()
		c.nodes[0].leases["lock:n"] = memLease{"other", time.Hour}
		c.nodes[0].mu.Unlock()
		c.nodes[1].crash()
		isolate(links, 2)
		start := time.Now()
		_, _ = l.TryAcquire(t.Context(), "n")
		took := time.Since(start)
		heal(links)
		c.nodes[1].start()
		require.Less(t, took, 100*time.Millisecond)
	})
}

// A node that is usually fast does not hold up a contested vote for long when it falls
// silent.
func TestContestedVoteWaitsByRecentLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		_, err := s.Acquire(t.Context(), acquireRequest("first"))
		require.NoError(t, err)
		time.Sleep(time.Second)
		_, err = s.Release(t.Context(), releaseRequest("first"))
		require.NoError(t, err)
		time.Sleep(time.Second)
		c.hold("other", time.Hour, 1)
		isolate(links, 2)
		start := time.Now()
		_, err = s.Acquire(t.Context(), acquireRequest("second"))
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Less(t, time.Since(start), 300*time.Millisecond, "three votes suffice to identify the holder")
		heal(links)
	})
}

// The node's latency is unknown in the first vote. Later votes know that it is
// unresponsive.
func TestContestedVoteWaitsForSilentNodeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		c.hold("other", time.Hour, 1)
		isolate(links, 2)
		start := time.Now()
		_, err := s.Acquire(t.Context(), acquireRequest("T"))
		require.ErrorIs(t, err, lock.ErrHeld)
		require.Greater(t, time.Since(start), 500*time.Millisecond)
		require.Less(t, time.Since(start), 800*time.Millisecond)
		heal(links)
	})
}
