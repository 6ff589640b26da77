package integration

import (
	"context"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
)

var severalTime = flag.Duration("several", 10*time.Second, "how long processes take several locks at once")

// Eight processes take up to five of twenty locks at once, in orders of their own. Nobody waits in a circle, and nobody for long.
func TestProcessesThatTakeSeveralLocksWaitForNobodyInACircle(t *testing.T) {
	const processes = 8
	var names []string
	for i := range 20 {
		names = append(names, fmt.Sprint("n", i))
	}
	w := newWorld(t, worker.Config{Names: names, Several: 5, TTL: 2 * time.Second, Handoffs: -1, Stay: 5 * time.Millisecond, Seed: 1})
	for range processes {
		w.spawn()
	}
	sleep(*severalTime)
	events := w.finish()
	r := history.Check(events, w.conditions())
	t.Log(r)
	require.Empty(t, r.Violations)
	grants, longest := map[int]int{}, time.Duration(0)
	for _, e := range events {
		if e.Kind == history.Acquired {
			grants[e.Worker]++
			longest = max(longest, e.At-e.Called)
		}
		if e.Kind == history.Failed {
			require.True(t, endedByWorker(e), "%v", e)
		}
	}
	t.Log("longest wait ", longest, ", locks taken by each process: ", grants)
	require.Less(t, longest, 5*time.Second)
	require.Len(t, grants, processes)
	for id, n := range grants {
		require.Greater(t, n, 100, "worker %d", id)
	}
	w.requireNoKeys()
}

// endedByWorker reports whether the worker itself ended a failed acquire of one
// name. Its random timeout or its shutdown can come before Redis has replied.
// A failed AcquireAll has no name, and its timeout would mean a deadlock.
func endedByWorker(e history.Event) bool {
	return e.Name != "" && (strings.Contains(e.Outcome, context.Canceled.Error()) ||
		strings.Contains(e.Outcome, context.DeadlineExceeded.Error()))
}
