package integration

import (
	"context"
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
)

var severalTime = flag.Duration("several", 10*time.Second, "how long to run the AcquireAll test")

// Eight processes acquire up to five of twenty locks at once, in random orders. None may
// deadlock or wait long.
func TestAcquireAllUnderContention(t *testing.T) {
	const processes = 8
	var names []string
	for i := range 20 {
		names = append(names, fmt.Sprint("n", i))
	}
	w := newWorld(t, worker.Config{
		Names: names, Several: 5, TTL: 2 * time.Second,
		Handoffs: -1, MaxHold: 5 * time.Millisecond, Seed: 1,
	})
	for range processes {
		w.spawn()
	}
	sleep(*severalTime)
	stopped := history.Now()
	events := w.finish()
	r := history.Check(events, w.conditions())
	t.Log(r)
	require.Empty(t, r.Violations)
	grants, longest := map[int]int{}, time.Duration(0)
	for _, e := range events {
		if e.Kind != history.Acquired && e.Kind != history.GaveUp && e.Kind != history.Failed {
			continue
		}
		waited := e.At - e.Called
		longest = max(longest, waited) // includes a deadlock that the shutdown ended
		switch {
		case e.Kind == history.Acquired:
			grants[e.Worker]++
		case e.Kind == history.Failed && e.At < stopped:
			// Only a worker's random timeout may end an acquire, before Redis has replied.
			require.Contains(t, e.Outcome, context.DeadlineExceeded.Error(), "%v", e)
			require.Less(t, waited, time.Second, "%v", e)
		case e.Kind == history.Failed:
			require.Regexp(t, "context (canceled|deadline exceeded)", e.Outcome, "%v", e)
		}
	}
	t.Log("longest wait ", longest, ", grants by worker: ", grants)
	require.Less(t, longest, 5*time.Second)
	require.Len(t, grants, processes)
	for id, n := range grants {
		require.Greater(t, n, 100, "worker %d", id)
	}
	w.requireNoKeys()
}
