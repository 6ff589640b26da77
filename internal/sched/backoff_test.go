package sched_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/sched"
)

func TestBackoffGrowsWithJitter(t *testing.T) {
	var a, b sched.Backoff
	same := 0
	for n := range 100 {
		x, y := a.Next(0), b.Next(0)
		if x == y {
			same++
		}
		require.Positive(t, x)
		require.LessOrEqual(t, x, 250*time.Millisecond)
		if n > 20 {
			require.GreaterOrEqual(t, x, 100*time.Millisecond)
		}
	}
	require.Less(t, same, 50)
}

func TestBackoffCappedAtLeaseExpiry(t *testing.T) {
	var p sched.Backoff
	for range 100 {
		require.LessOrEqual(t, p.Next(3*time.Millisecond), 4*time.Millisecond)
	}
}

func TestSleepEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		require.True(t, sched.Sleep(ctx, 500*time.Millisecond))
		require.False(t, sched.Sleep(ctx, time.Hour))
		require.Equal(t, time.Second, time.Since(start))
	})
}

// The server searches the queue from the front, so waiters further back check
// less often. Those in front also check when the lease expires.
func TestBackoffGrowsWithQueuePosition(t *testing.T) {
	var p sched.Backoff
	for range 100 {
		require.LessOrEqual(t, p.Queued(0, 3*time.Millisecond), 4*time.Millisecond)
		require.LessOrEqual(t, p.Queued(0, 0), 625*time.Millisecond)
		require.GreaterOrEqual(t, p.Queued(1000, 3*time.Millisecond), 2500*time.Millisecond)
		require.LessOrEqual(t, p.Queued(1_000_000, 0), 6250*time.Millisecond, "the queue expires after 10 s")
	}
}
