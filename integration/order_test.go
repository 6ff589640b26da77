package integration

import (
	"context"
	"flag"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
)

var orderTime = flag.Duration("order", 15*time.Second, "how long to check the order of grants")

// These faults cost no queue entry, except that of a process that they hit.
var (
	orderClientFaults = []string{"client stopped", "client killed"}
	orderServerFaults = []string{"server stopped, for less than a TTL", "SCRIPT FLUSH"}
)

// For a much longer run than in the check "faults":
//
//	go -C integration test -v -timeout 0 . -run TestQueueOrderUnderFaults -order 30m
func TestQueueOrderUnderFaults(t *testing.T) {
	const processes = 8
	w := newWorld(t, worker.Config{
		Names: []string{"a", "b"}, TTL: 2 * time.Second,
		Handoffs: -1, Goroutines: 3, MaxHold: 200 * time.Millisecond, Seed: 1, MixedLimits: true,
	})
	n := newNemesis(w)
	for range processes {
		w.spawn()
	}
	ctx, cancel := context.WithTimeout(t.Context(), *orderTime)
	defer cancel()
	rng := rand.New(rand.NewPCG(1, 1))
	clients, server := only(clientFaults, orderClientFaults), only(serverFaults, orderServerFaults)
	var wg sync.WaitGroup
	wg.Go(func() {
		injectFaults(ctx, n, rng, clients, func(f clientFault, d time.Duration) {
			f(n, n.randomWorker(rng), d)
			time.Sleep(time.Second)
		})
	})
	wg.Go(func() {
		rng := rand.New(rand.NewPCG(1, 0))
		injectFaults(ctx, n, rng, server, func(f serverFault, d time.Duration) { f(n, d) })
	})
	wg.Wait()
	c := w.conditions()
	events := w.finish()
	c.Order = true
	r := history.Check(events, c)
	t.Log(r)
	require.Empty(t, r.Violations)
	// Every two seconds, the lock is left free briefly for clients that poll. A process
	// that arrives just then overtakes the queue.
	require.LessOrEqual(t, len(r.Overtaken), 1+r.Grants/1000, "%v", r.Overtaken)
	require.Greater(t, r.Changes, 50)
}

// only returns the named faults.
func only[F any](faults map[string]F, names []string) map[string]F {
	some := maps.Clone(faults)
	clear(some)
	for _, name := range names {
		some[name] = faults[name]
	}
	return some
}
