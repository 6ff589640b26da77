package redlock_test

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/redlock"
)

// cluster is a set of in-memory nodes. Each process has its own link to each of them.
type cluster struct{ nodes []*memNode }

func newCluster(n int) *cluster {
	c := &cluster{}
	for range n {
		c.nodes = append(c.nodes, newMemNode(0))
	}
	return c
}

// process returns the Locker of a new process, and its links.
func (c *cluster) process(t *testing.T, opts ...lock.Option) (*lock.Locker, []*link) {
	t.Helper()
	links := make([]*link, len(c.nodes))
	stores := make([]driver.Store, len(c.nodes))
	for i, n := range c.nodes {
		links[i] = &link{memNode: n, rng: rand.New(rand.NewPCG(rand.Uint64(), 0)), jitter: time.Millisecond}
		stores[i] = links[i]
	}
	l := redlock.NewWithStores(stores, opts...)
	t.Cleanup(func() { settle(t, l) })
	return l, links
}

// store is like process, but returns the Store. It fails the test if the Store leaks
// tokens.
func (c *cluster) store(t *testing.T) (driver.Store, []*link) {
	links := make([]*link, len(c.nodes))
	stores := make([]driver.Store, len(c.nodes))
	for i, n := range c.nodes {
		links[i] = &link{memNode: n, rng: rand.New(rand.NewPCG(rand.Uint64(), 0)), jitter: time.Millisecond}
		stores[i] = links[i]
	}
	s := redlock.NewQuorum(stores)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		require.NoError(t, s.Wait(ctx))
		time.Sleep(time.Minute)
		require.Zero(t, redlock.TrackedTokens(s), "tokens leak")
	})
	return s, links
}

// hold sets the lock "n" to token on nodes, for d.
func (c *cluster) hold(token string, d time.Duration, nodes ...int) {
	for _, i := range nodes {
		c.nodes[i].mu.Lock()
		c.nodes[i].leases["lock:n"] = memLease{token, c.nodes[i].clock() + d}
		c.nodes[i].mu.Unlock()
	}
}

// holders returns the token of the lock "n" on each node.
func (c *cluster) holders() (tokens []string) {
	for _, n := range c.nodes {
		token, _ := n.holder("n")
		tokens = append(tokens, token)
	}
	return tokens
}

// setCounters sets each node's fence counter for the lock "n".
func (c *cluster) setCounters(counters ...int64) {
	for i, f := range counters {
		c.nodes[i].mu.Lock()
		c.nodes[i].counters["fence:{lock:n}:n"] = f
		c.nodes[i].mu.Unlock()
	}
}

// refuse makes the links to nodes fail with err, or work again if err is nil.
func refuse(links []*link, err error, nodes ...int) {
	for _, i := range nodes {
		links[i].update(func(l *link) { l.refusal = err })
	}
}

// isolate drops all messages on the links to nodes, and heals the other links.
func isolate(links []*link, nodes ...int) {
	for _, l := range links {
		l.set(time.Millisecond, 0)
	}
	for _, i := range nodes {
		links[i].set(time.Millisecond, 1)
	}
}

// heal undoes isolate.
func heal(links []*link) { isolate(links) }
