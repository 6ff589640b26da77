package integration

import (
	"errors"
	"flag"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
)

var breaks = flag.Int("breaks", 100, "number of locks to break under load")

// Locks are broken under contention. Each holder is notified, and the next one acquires
// the lock only after the previous one has stopped.
func TestBreakUnderLoad(t *testing.T) {
	names := strings.Fields("a b c d e f g h i j k l")
	w := newWorld(t, worker.Config{
		Names: names, TTL: 500 * time.Millisecond,
		Handoffs: -1, Goroutines: 12, MaxHold: 400 * time.Millisecond, Seed: 1,
	})
	for range 3 {
		w.spawn()
	}
	operator := lock.New(w.server.Client(t), lock.WithOwner("operator"))
	for broken := map[string]bool{}; len(broken) < *breaks; {
		name := names[rand.IntN(len(names))]
		if err := operator.Break(t.Context(), name, "a test"); !errors.Is(err, lock.ErrNotHeld) {
			require.NoError(t, err)
		}
		i, err := operator.Inspect(t.Context(), name)
		require.NoError(t, err)
		if i.Broken {
			broken[i.Token] = true
		}
	}
	r := history.Check(w.finish(), w.conditions())
	t.Log(r)
	require.Empty(t, r.Violations)
	require.Greater(t, r.Losses, *breaks/2) // the rest were released before their holders noticed
	w.requireNoKeys()
}
