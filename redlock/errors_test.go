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
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/redlock"
)

func TestAcquireDistinguishesHeldNoQuorumAndLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		other, _ := c.process(t)
		l, links := c.process(t)
		lk := testenv.Acquire(t, other, "n")
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NotErrorIs(t, err, redlock.ErrNoQuorum)
		testenv.Release(t, lk)
		time.Sleep(time.Second) // until both tokens are gone from every node

		c.nodes[0].crash()
		isolate(links, 1)
		_, err = l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.ErrorIs(t, err, lock.ErrUnknown, "nodes 1 and 2 may still hold the token")
		require.ErrorIs(t, errors.Unwrap(err), redlock.ErrNoQuorum)
		var node *redlock.NodeError
		require.ErrorAs(t, err, &node)
		require.Zero(t, node.Node)
		require.Equal(t, errRefused, node.Err)
		c.nodes[1].crash()
		heal(links)
		_, err = l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		require.NotErrorIs(t, err, lock.ErrUnknown, "no node is in doubt")
		c.nodes[0].start()
		c.nodes[1].start()

		settle(t, l)
		for _, l := range links {
			l.delay, l.jitter = 24*time.Millisecond, 0
		}
		c.setCounters(0, 5, 9) // forces a write-back
		ctx, cancel := context.WithTimeout(t.Context(), 97*time.Millisecond)
		defer cancel()
		_, err = l.With(lock.WithTTL(100*time.Millisecond), lock.WithFencing()).Acquire(ctx, "n")
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.ErrorContains(t, err, "too late")
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.NotErrorIs(t, err, redlock.ErrNoQuorum)
		settle(t, l)
		require.Equal(t, []string{"", "", ""}, c.holders())
	})
}

// One node's outcome is unknown, while a quorum reports the lock held.
func TestErrHeldExcludesErrUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		other, _ := c.process(t)
		l, links := c.process(t)
		lk := testenv.Acquire(t, other, "n")
		time.Sleep(100 * time.Millisecond)
		links[0].update(func(l *link) { l.refusal = fmt.Errorf("%w: EOF", lock.ErrUnknown) })
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NotErrorIs(t, err, lock.ErrUnknown)
		links[0].update(func(l *link) { l.refusal = nil })
		testenv.Release(t, lk)
	})
}

func TestNodeErrorsListsEachFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, links := c.process(t)
		one, two := errors.New("one"), errors.New("two")
		links[1].update(func(l *link) { l.refusal = one })
		links[2].update(func(l *link) { l.refusal = two })
		_, err := l.TryAcquire(t.Context(), "n")
		require.ErrorIs(t, err, redlock.ErrNoQuorum)
		require.ErrorIs(t, err, one)
		require.ErrorIs(t, err, two)
		nodes := redlock.NodeErrors(err)
		require.Len(t, nodes, 2)
		require.Equal(t, redlock.NodeError{Node: 2, Err: two}, *nodes[1])
	})
}

// The cause of a context may be any error, including one of the library's sentinels.
func TestContextCauseDoesNotMatchErrHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		s, links := c.store(t)
		isolate(links, 0, 1, 2)
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(20*time.Millisecond, func() { cancel(fmt.Errorf("custom cause: %w", lock.ErrHeld)) })
		_, err := s.Acquire(ctx, acquireRequest("T"))
		require.ErrorIs(t, err, lock.ErrUnknown)
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, lock.ErrHeld)
		require.ErrorContains(t, err, "custom cause")
		heal(links)
	})
}

// The cause is another lock's error, which says nothing about this lock.
func TestContextCauseDoesNotMatchQuorumErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(3)
		l, _ := c.process(t)
		lk := testenv.Acquire(t, l, "held")
		for _, cause := range []error{redlock.ErrNoQuorum, redlock.ErrSplit} {
			ctx, cancel := context.WithCancelCause(t.Context())
			cancel(fmt.Errorf("another lock: %w", cause))
			_, err := l.TryAcquire(ctx, "n")
			for _, err := range []error{err, lk.Extend(ctx, time.Minute)} {
				require.ErrorIs(t, err, context.Canceled)
				require.ErrorContains(t, err, "another lock")
				require.False(t, errors.Is(err, cause), err)
			}
		}
		testenv.Release(t, lk)
	})
}
