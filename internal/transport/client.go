package transport

import (
	"context"
	"reflect"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
)

// Client sends commands. It is safe for concurrent use.
type Client struct {
	rdb       redis.UniversalClient
	inner     redis.UniversalClient // rdb without the application's wrappers
	cloneable *redis.Client         // rdb if WithTimeout may be used on it, else nil

	settings
	replicas int            // see WithReplicas
	primary  *primary       // for a cluster as a whole, see Batcher.Primary
	probes   *sched.Counter // rounds with probes in flight
	deadline *sharedDeadline
}

// New returns a Client that sends through rdb. It panics if rdb is nil, not
// comparable, or of a type that is unsafe for locking.
func New(rdb redis.UniversalClient) *Client {
	v := reflect.ValueOf(rdb)
	if rdb == nil || (v.Kind() == reflect.Pointer && v.IsNil()) {
		panic("lock: nil Redis client")
	}
	if !v.Comparable() {
		panic("lock: a Redis client must be comparable; use a pointer")
	}
	rejectUnsupported(rdb)
	c := &Client{rdb: rdb, inner: Unwrap(rdb), cloneable: asCloneable(rdb), probes: new(sched.Counter)}
	c.settings = settingsOf(c.inner)
	c.primary = &primary{rdb: c.inner, settings: c.settings}
	c.obeysDeadlines = c.obeysDeadlines && c.inner == rdb // a wrapper may replace the context
	c.deadline = new(sharedDeadline)
	return c
}

// Process sends m and waits for the reply. It returns nil or [ErrNil] if the
// server executed the command, and a [*Failure] otherwise.
//
// It waits for up to limit in all, and as long again for a probe. If limit is zero,
// it waits for a connection while one may still come, and then for [sched.Timeout].
func (c *Client) Process(ctx context.Context, m *Message, limit time.Duration) (err error) {
	b, pool := c.newBudget(ctx, limit), c.pool()
	defer func() { c.record(b, err) }()
	if m.Route == Probed {
		if !c.probe(b, m, pool) {
			return b.notSent()
		}
		// With the remainder of the limit the command could time out, which would
		// close the connection that was just found.
		b.start = time.Now()
	}
	switch {
	case ctx.Err() != nil:
		return b.notSent()
	case pool == pipelinePool:
		return c.processPipeline(b, []*Message{m})[0]
	case c.canRunInline(b, pool):
		ctx, cancel := c.inlineContext(b, m)
		defer cancel()
		return b.commandError(ctx, m, c.send(ctx, m, b.limit), true)
	}
	work, cancel := c.workerContext(ctx)
	defer cancel()
	socketLimit := setupLimit
	if c.primary.isFull() { // no setup is due, and a dead connection has to make room
		b.patient, socketLimit = false, b.limit
		work, cancel = context.WithTimeout(work, b.limit)
		defer cancel()
	}
	if res, ok := b.await(m, startWorker(func() result { return c.send(work, m, socketLimit) })); ok {
		return b.commandError(work, m, res, true)
	}
	return b.abandon(m)
}

// pool returns the pool for a single command. With a WAIT, it is a pipeline.
func (c *Client) pool() poolKind {
	if c.replicas > 0 {
		return pipelinePool
	}
	return mainPool
}

// canRunInline reports whether a command stays within b without a worker, and is
// unlikely to be cut off, which would close its connection.
func (c *Client) canRunInline(b budget, pool poolKind) bool {
	left := noLimit
	if deadline, ok := b.ctx.Deadline(); ok {
		left = deadline.Sub(b.start)
	}
	switch {
	case left < quick || !c.primary.isQuick(b.start):
		return false
	case c.obeysDeadlines:
		return true
	case c.cloneable == nil, c.blockingCredentials && b.ctx.Done() != nil:
		return false
	}
	// A clone's timeout restarts for each write and read. The caller's deadline
	// must leave room for one of each, and there must be an idle connection, so
	// that no pool wait or handshake comes first.
	return left >= 2*b.limit && c.idleConns(pool) > 0
}

// workerContext returns a context with only the values of ctx. Cancelling it ends
// a wait for the pool, but unlike a deadline it does not interrupt a handshake or
// the reading of a reply.
func (c *Client) workerContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.readTimeout <= setupLimit {
		return context.WithCancel(context.WithoutCancel(ctx))
	}
	// Only a deadline can close a half-open connection in good time.
	return context.WithTimeout(context.WithoutCancel(ctx), max(c.primary.dialLimit, setupLimit)+sched.Timeout)
}

// send passes m to go-redis in the current goroutine.
func (c *Client) send(ctx context.Context, m *Message, limit time.Duration) (res result) {
	defer res.capturePanic()
	return c.finish(ctx, result{err: c.withTimeout(limit).Process(ctx, m)}, m)
}

// withTimeout returns a clone whose reads and writes time out after limit. It
// returns the application's client if that needs no clone or allows none. Do not
// cache a clone: it misses hooks that are added later.
func (c *Client) withTimeout(limit time.Duration) redis.UniversalClient {
	if c.readTimeout == noLimit {
		limit = min(limit, setupLimit) // or a half-open connection would never be closed
	}
	if c.obeysDeadlines || c.cloneable == nil || c.readTimeout <= limit {
		return c.rdb
	}
	return c.cloneable.WithTimeout(limit)
}

// IsCluster reports whether the client follows cluster redirects.
func (c *Client) IsCluster() bool {
	_, single := c.inner.(singleClient)
	return !single
}

// Primaries returns a Client for each primary of a cluster, or just c for a
// single server.
func (c *Client) Primaries(ctx context.Context) ([]*Client, error) {
	cluster, ok := c.inner.(interface {
		ForEachMaster(context.Context, func(context.Context, *redis.Client) error) error
	})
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
	reload := func() result { return result{err: cluster.ForEachMaster(context.WithoutCancel(ctx), add)} }
	b, m := c.newBudget(ctx, noLimit), &Message{marker: WriteMarker{used: true}}
	res, ok := b.await(m, startWorker(reload)) // it may wait for a silent node
	if !ok {
		return nil, b.notSent()
	}
	return all, b.commandError(ctx, m, res, true)
}

// Node returns the client of the primary that owns key, or nil if it is unknown.
// That may be stale: use it for grouping, not for routing.
func (c *Client) Node(ctx context.Context, key string) (node *redis.Client) {
	defer func() { _ = recover() }() // loading the slot map runs hooks, which may panic
	if cluster, ok := c.inner.(primaryFinder); ok {
		node, _ = cluster.MasterForKey(ctx, key)
	}
	return node
}

// Addr returns the server's address, or "" for a cluster.
func (c *Client) Addr() string {
	if single, ok := c.primary.rdb.(singleClient); ok {
		return single.Options().Addr
	}
	return ""
}
