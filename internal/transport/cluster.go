package transport

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
)

// maxPrimaries bounds primaries.byNode, to which each failover may add an entry. At
// this size the map is discarded and filled again.
const maxPrimaries = 1024

// primaries holds the Batcher of each primary of a cluster.
type primaries struct {
	loading atomic.Bool // loadSlots is loading the slot map, or has loaded it

	mu     sync.Mutex // guards byNode
	byNode map[*redis.Client]*Batcher
}

// withoutIO is an ended context, under which go-redis does not load a slot map.
var withoutIO = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// Primary returns the Batcher of the primary that owns key. That is b itself
// outside a cluster, or if the primary is unknown. It does no I/O.
func (b *Batcher) Primary(key string) *Batcher {
	ps := b.primaries
	if ps == nil || key == "" || b.keys.hidePrimary() {
		return b
	}
	node := b.Node(withoutIO, key)
	if node == nil {
		return b
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.byNode[node] == nil {
		if ps.byNode == nil || len(ps.byNode) >= maxPrimaries {
			ps.byNode = map[*redis.Client]*Batcher{}
		}
		c := *b.Client
		c.primary, c.answered = primaryOf(node), new(atomic.Int64)
		ps.byNode[node] = newBatcher(&c)
	}
	return ps.byNode[node]
}

// loadSlots loads a cluster's slot map in the background, and then moves the queued
// commands to the Batchers of their primaries. Until the map is known, all commands
// share one queue, in which those for healthy primaries could be stuck behind those
// for a frozen one.
func (b *Batcher) loadSlots(key string) {
	if b.primaries == nil || b.keys.hidePrimary() || !b.primaries.loading.CompareAndSwap(false, true) {
		return
	}
	go func() {
		if b.Node(observe.BatchContext, key) == nil {
			b.primaries.loading.Store(false)
			return
		}
		// This admits one more command. It finds its primary in processUnbatched and
		// leaves this pool, which admits the next, and so on until the queue is empty.
		b.pool().leave()
	}()
}

// IsCluster reports whether the client follows cluster redirects.
func (c *Client) IsCluster() bool {
	_, single := c.inner.(singleClient)
	return !single
}

// isShard reports whether c serves one primary of a cluster.
func (c *Client) isShard() bool {
	_, node := c.primary.rdb.(*redis.Client)
	return node && c.IsCluster()
}

// hasLostSlot reports whether the slot map now names another primary than c's for
// key. It does no I/O.
func (c *Client) hasLostSlot(key string) bool {
	if key == "" || !c.isShard() {
		return false
	}
	node := c.Node(withoutIO, key)
	return node != nil && node != c.primary.rdb
}

// Primaries returns a Client for each primary of a cluster, or just c for a
// single server.
func (c *Client) Primaries(ctx context.Context) ([]*Client, error) {
	cluster, ok := c.inner.(primaryLister)
	if !ok {
		return []*Client{c}, nil
	}
	var mu sync.Mutex // guards all
	var all []*Client
	add := func(_ context.Context, primary *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, New(primary))
		return nil
	}
	borrowed := c.borrow(context.WithoutCancel(ctx))
	reload := func() result { return result{err: cluster.ForEachMaster(borrowed, add)} }
	b, m := c.newBudget(ctx, c.pool(), noLimit), &Message{marker: WriteMarker{used: true}}
	// The reload runs on a worker, so that the caller can leave while it waits for a
	// silent node. m is a placeholder that is never written, so a failure counts as not
	// sent.
	res, ok := b.await(m, startWorker(reload))
	if !ok {
		borrowed.Detach()
		return nil, b.notSent()
	}
	return all, b.commandError(ctx, m, res, true)
}

// Node returns the client of the primary that owns key, or nil if it is unknown.
// That may be stale: use it for grouping, not for routing.
func (c *Client) Node(ctx context.Context, key string) (node *redis.Client) {
	defer func() { _ = recover() }() // loading the slot map runs hooks, which may panic
	if cluster, ok := c.inner.(PrimaryFinder); ok {
		node, _ = cluster.MasterForKey(ctx, key)
	}
	return node
}

// reloadSlots makes a cluster client reload its slot map in the background. It does
// so at most once per reloadInterval for each primary.
func (c *Client) reloadSlots() { c.reloadSlotsOncePer(reloadInterval, &c.primary.reloaded) }

// RenewalFailed reloads a cluster's slot map if err may come from a former primary. A reload
// can ask that same node, and get its outdated map, so a holder needs more tries before
// its deadline than reloadSlots allows.
func (c *Client) RenewalFailed(err error) {
	if mayBeReplaced(err) {
		c.reloadSlotsOncePer(holderReloadInterval, &c.primary.holderReloaded)
	}
}

func (c *Client) reloadSlotsOncePer(interval time.Duration, recent *atomic.Bool) {
	if c.reloader != nil && recent.CompareAndSwap(false, true) {
		time.AfterFunc(interval, func() { recent.Store(false) })
		c.reloader.Start()
	}
}

// awaitSlots reloads a cluster's slot map, and reports whether that was done within
// a command's time limit.
func (c *Client) awaitSlots(ctx context.Context, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(limit, sched.Timeout))
	defer cancel()
	_, err := c.Primaries(ctx)
	return err == nil
}
