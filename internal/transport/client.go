// Package transport sends commands through go-redis and adds two guarantees: a
// command is sent at most once, and the caller's wait is bounded.
//
// By default go-redis ignores the context while it reads a reply, so a command
// runs in one of three modes:
//
//   - With ContextTimeoutEnabled, it runs in the caller's goroutine under a
//     context deadline.
//   - On any other *redis.Client, it runs in the caller's goroutine on a
//     WithTimeout clone, if a socket timeout is a good enough bound.
//   - Otherwise it runs on a worker goroutine, which the caller abandons when
//     its context ends or the time limit expires.
//
// Under load, a [Batcher] combines concurrent commands into pipelines. All
// commands use the pools and hooks of the application's client. The [Class] of
// a failure states whether the command may have taken effect, and a
// [RefusalCache] lets callers avoid commands that the server keeps refusing.
package transport

import (
	"context"
	"errors"
	"reflect"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// Timeout is the default time limit of one command. It also bounds how late
	// an inline command notices cancellation, which cannot interrupt a read.
	Timeout = time.Second

	// grace is how long a caller keeps waiting for a worker after its context
	// has ended. A reply in that time settles the outcome and saves a cleanup.
	grace = 20 * time.Millisecond
)

// Client sends commands. It is safe for concurrent use.
type Client struct {
	rdb       redis.UniversalClient
	inner     redis.UniversalClient // rdb without the application's wrappers
	cloneable *redis.Client         // rdb if WithTimeout may be used on it, else nil

	obeysDeadlines      bool // socket deadlines follow the context
	rotatingCredentials bool // a provider may return new credentials on a retry
	blockingCredentials bool // the provider takes no context

	replicas int // see WithReplicas

	prober   *prober
	deadline *sharedDeadline
}

// New returns a Client that sends through rdb. It panics if rdb is nil, not
// comparable, or of a type that is unsafe for locking.
func New(rdb redis.UniversalClient) *Client {
	v := reflect.ValueOf(rdb)
	if rdb == nil || v.Kind() == reflect.Pointer && v.IsNil() {
		panic("lock: nil Redis client")
	}
	if !v.Comparable() {
		panic("lock: a Redis client must be comparable; use a pointer")
	}
	rejectUnsupported(rdb)
	inner := Unwrap(rdb)
	return &Client{
		rdb:                 rdb,
		inner:               inner,
		cloneable:           asCloneable(rdb),
		obeysDeadlines:      obeysDeadlines(rdb),
		rotatingCredentials: hasRotatingCredentials(inner),
		blockingCredentials: hasBlockingCredentials(inner),
		prober:              new(prober),
		deadline:            new(sharedDeadline),
	}
}

// Process sends m and waits for the reply for up to limit, or [Timeout] if
// limit is zero. It returns nil or redis.Nil if the server executed the
// command, and a [*Failure] otherwise.
func (c *Client) Process(ctx context.Context, m *Message, limit time.Duration) error {
	err := c.process(c.newBudget(ctx, limit), m)
	c.refreshTopology(ctx, err)
	return err
}

func (c *Client) process(b budget, m *Message) error {
	if b.ctx.Err() != nil {
		return b.notSent()
	}
	pool := mainPool
	if c.replicas > 0 {
		pool = pipelinePool
	}
	if m.Route == Probed {
		// Probing has its own limit. A command sent with the remainder could
		// time out, which would close the connection that was just found.
		probeCtx, cancel := context.WithTimeout(b.ctx, b.limit)
		defer cancel()
		if c.probe(probeCtx, m, pool); probeCtx.Err() != nil {
			return b.notSent()
		}
	}
	if c.replicas > 0 {
		return c.processPipeline(b, []*Message{m})[0]
	}
	if !c.canRunInline(b, mainPool) {
		return c.processOnWorker(b, m)
	}
	ctx, cancel := c.inlineContext(b, m)
	defer cancel()
	return b.commandError(ctx, m, c.send(ctx, m, b.limit), true)
}

// canRunInline reports whether a command stays within b without a worker.
func (c *Client) canRunInline(b budget, pool poolKind) bool {
	if c.obeysDeadlines {
		return true
	}
	if c.cloneable == nil || c.blockingCredentials && b.ctx.Done() != nil {
		return false
	}
	// A clone's timeout restarts for each write and read. The caller's deadline
	// must leave room for one of each, and there must be an idle connection, so
	// that no pool wait or handshake comes first.
	if deadline, ok := b.ctx.Deadline(); ok && time.Until(deadline) < 2*b.limit {
		return false
	}
	return c.idleConns(pool) > 0
}

// processOnWorker sends m from a new goroutine and abandons it when b runs out.
// A command that has not been written by then never will be.
func (c *Client) processOnWorker(b budget, m *Message) error {
	ctx, cancel := context.WithTimeout(b.ctx, b.limit)
	defer cancel()
	done := startWorker(func() result { return c.send(ctx, m, b.limit) })
	select {
	case res := <-done:
		return b.commandError(ctx, m, res, true)
	case <-ctx.Done():
	}
	if !m.withdraw() {
		if res, ok := b.awaitGrace(done); ok {
			return b.commandError(ctx, m, res, true)
		}
	}
	return b.abandon(m)
}

// send passes m to go-redis in the current goroutine.
func (c *Client) send(ctx context.Context, m *Message, limit time.Duration) (res result) {
	defer res.capturePanic()
	return c.checkClosed(ctx, result{err: c.withTimeout(limit).Process(ctx, m)}, m)
}

// withTimeout returns a clone whose reads and writes time out after limit. It
// returns the application's client if that needs no clone or allows none.
func (c *Client) withTimeout(limit time.Duration) redis.UniversalClient {
	if limit == noLimit || c.obeysDeadlines || c.cloneable == nil {
		return c.rdb
	}
	return c.clone(limit)
}

// clone returns a client with the same pools and hooks and a socket timeout of
// at most limit. Do not cache it: it misses hooks that are added later.
func (c *Client) clone(limit time.Duration) *redis.Client {
	if configured := c.cloneable.Options().ReadTimeout; configured > 0 {
		limit = min(limit, configured)
	}
	return c.cloneable.WithTimeout(limit)
}

// refreshTopology makes a cluster client reload its slot map after a network
// error. By itself go-redis reloads only on a redirect or once a minute, and
// would keep using a dead primary until then.
func (c *Client) refreshTopology(ctx context.Context, err error) {
	if err == nil || err == redis.Nil || errors.Is(ctx.Err(), context.Canceled) {
		return
	}
	f := failureOf(err)
	replied := f != nil && f.reply != "" || replyText(err) != ""
	if c.replicas > 0 && redis.HasErrorPrefix(err, "MOVED") {
		replied = false // the cluster client has not seen this redirect
	}
	if cluster, ok := c.inner.(interface{ ReloadState(context.Context) }); ok && !replied {
		cluster.ReloadState(context.WithoutCancel(ctx)) // asynchronous and rate-limited
	}
}

// IsCluster reports whether the client follows cluster redirects.
func (c *Client) IsCluster() bool {
	_, single := c.inner.(singleClient)
	return !single
}

// Primaries returns a Client for each primary of a cluster, or just c for a
// single server.
func (c *Client) Primaries(ctx context.Context) (all []*Client, err error) {
	cluster, ok := c.inner.(interface {
		ForEachMaster(context.Context, func(context.Context, *redis.Client) error) error
	})
	if !ok {
		return []*Client{c}, nil
	}
	var mu sync.Mutex // guards all
	err = cluster.ForEachMaster(ctx, func(_ context.Context, primary *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, New(primary))
		return nil
	})
	return all, err
}

// Node returns the address of the primary that owns key, or "" if it is
// unknown. The address may be stale: use it for grouping, not for routing.
func (c *Client) Node(ctx context.Context, key string) (address string) {
	cluster, ok := c.inner.(primaryFinder)
	if !ok {
		return ""
	}
	defer func() {
		if recover() != nil { // loading the slot map runs hooks, which may panic
			address = ""
		}
	}()
	if primary, err := cluster.MasterForKey(ctx, key); err == nil {
		address = primary.Options().Addr
	}
	return address
}

// Addr returns the server's address, or "" for a cluster.
func (c *Client) Addr() string {
	if single, ok := c.inner.(singleClient); ok {
		return single.Options().Addr
	}
	return ""
}
