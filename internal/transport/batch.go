package transport

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/weakmap"
)

// Batcher combines the commands of concurrent goroutines. At low concurrency
// each command is sent directly, which has the lowest latency. Further commands
// queue for the next pipeline. Two pipelines may be in flight, so that the
// client prepares one while the server executes the other, and a third if one
// of them turns out to be slow.
//
// In a cluster each primary has its own Batcher, because a pipeline that spans
// primaries waits for the slowest.
type Batcher struct {
	*Client
	active    atomic.Int64 // commands queued or in flight
	retrying  atomic.Int64 // calls of Run that follow an unanswered one
	maxDirect int64        // active commands above this number are queued
	primaries *primaries   // set only on a cluster's top-level Batcher
	keepsKeys atomic.Bool  // see Process
	singles   *Batcher     // see singlesOf; set only for a plain client

	mu       sync.Mutex // guards the fields below, and all requests and batches
	queue    sched.Queue[*request]
	inFlight []*batch      // those that a caller waits for, oldest first
	starting bool          // a goroutine is about to take the next batch
	watching bool          // a call of watch is scheduled
	shortest time.Duration // of the limits since watching began
}

const (
	maxBatch    = 256
	minSplit    = 32                   // a shorter queue is not worth two pipelines
	maxRecent   = 2                    // keeps both client and server busy
	maxInFlight = 3                    // leaves part of the pipeline pool to renewals
	slowAfter   = 2 * time.Millisecond // how long a batch holds back the third

	maxPrimaries = 1024 // bounds byNode, which each failover may add to
)

// primaries holds the Batcher of each primary of a cluster.
type primaries struct {
	mu     sync.Mutex // guards byNode
	byNode map[*redis.Client]*Batcher
}

// batch is a pipeline in flight, or one command that may not be pipelined.
type batch struct {
	requests []*request
	pool     poolKind
	cancel   context.CancelFunc
	pending  int  // requests that are not abandoned
	slow     bool // it has been in flight for slowAfter
}

// NewBatcher returns a Batcher that sends through c.
func NewBatcher(c *Client) *Batcher {
	b := &Batcher{Client: c, shortest: noLimit}
	if c.Addr() == "" {
		b.primaries = new(primaries)
		return b
	}
	b.maxDirect = 2 * int64(runtime.GOMAXPROCS(0))
	b.keepsKeys.Store(c.IsPlain() || c.IsCluster()) // a cluster's own Batcher has checked
	if plain, ok := c.rdb.(*redis.Client); ok && c.replicas == 0 {
		b.singles = singlesOf.Get(plain, func() *Batcher { return &Batcher{Client: New(plain), shortest: noLimit} })
	}
	return b
}

// singlesOf holds a queue for the direct commands of all Batchers of a client.
// Fence.Set, and a Locker that is made per call, have a Batcher for each command.
// This queue never pipelines, so hooks see each command and its context as usual.
var singlesOf weakmap.Map[redis.Client, Batcher]

// Primary returns the Batcher of the primary that owns key. That is b itself
// outside a cluster, or if the primary is unknown. It does no I/O.
func (b *Batcher) Primary(key string) *Batcher {
	ps := b.primaries
	if ps == nil || key == "" || !b.keepsKeys.Load() {
		return b
	}
	node := b.Node(context.Background(), key)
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
		c.primary = &primary{rdb: node, settings: settingsOf(node)}
		ps.byNode[node] = NewBatcher(&c)
	}
	return ps.byNode[node]
}

// Process is like [Client.Process], but may queue m and send it in a batch. Hooks
// then see a context without the caller's values.
//
// A batch bypasses a wrapper's Process and a cluster client's hooks, so it could
// lock other keys than a direct command. On those clients nothing is batched until
// a command comes back with its key unchanged, which catches those that rewrite
// every key in place. A cluster has then loaded its slot map, and its commands are
// told apart by primary.
func (b *Batcher) Process(ctx context.Context, m *Message, limit time.Duration) error {
	if b.canPipeline() {
		return b.process(ctx, m, limit, m.Route == Probed)
	}
	key := m.Key()
	if primary := b.Primary(key); primary != b {
		return primary.Process(ctx, m, limit)
	}
	err := b.process(ctx, m, limit, true)
	if ClassOf(err) == Done && key != "" && m.Key() == key {
		b.keepsKeys.Store(true)
	}
	return err
}

func (b *Batcher) canPipeline() bool { return b.primaries == nil && b.keepsKeys.Load() }

// process sends m directly or queues it. A command that is better sent alone is
// queued only under heavy load.
func (b *Batcher) process(ctx context.Context, m *Message, limit time.Duration, alone bool) error {
	defer b.active.Add(-1)
	if n := b.active.Add(1); n > b.maxDirect && (!alone || n > maxParallel) {
		return b.processQueued(ctx, m, limit)
	}
	if b.singles != nil {
		defer b.singles.active.Add(-1)
		if b.singles.active.Add(1) > max(b.maxDirect, maxParallel) {
			return b.singles.processQueued(ctx, m, limit)
		}
	}
	return b.Client.Process(ctx, m, limit)
}

// dispatchLocked starts the next batch unless earlier batches hold it back.
func (b *Batcher) dispatchLocked() {
	n := len(b.inFlight)
	hasRoom := n < maxRecent || (n < maxInFlight && b.inFlight[0].slow) || (n < maxBatch && !b.canPipeline())
	if hasRoom && !b.starting && b.queue.Len() > 0 {
		b.starting = true
		go b.flush()
	}
}

// flush sends one batch, and passes each command's result to its caller.
func (b *Batcher) flush() {
	runtime.Gosched() // lets callers that just got a reply join this batch
	ctx, bt := b.nextBatch()
	if bt == nil {
		return
	}
	ms := make([]*Message, len(bt.requests))
	for i, r := range bt.requests {
		ms[i] = r.m
	}
	res, sent := result{err: errGoexit}, b.newBudget(ctx, noLimit)
	defer func() { // runs even if a hook calls runtime.Goexit
		sample := max(slices.IndexFunc(ms, (*Message).maybeSent), 0)
		for i, r := range bt.requests {
			err := r.pipelinedError(ctx, r.m, res, len(ms) == 1)
			if i == sample {
				b.record(sent, err)
			}
			r.done <- err
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		b.endLocked(bt)
	}()
	defer time.AfterFunc(slowAfter, func() { b.markSlow(bt) }).Stop()
	res = b.sendOn(ctx, bt.pool, ms, setupLimit) // watch enforces each caller's limit
}

// nextBatch moves queued requests into a new batch. It returns nil if there are
// none.
func (b *Batcher) nextBatch() (context.Context, *batch) {
	replied := b.primary.lastReply()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.starting = false
	size, pool := b.queue.Len(), pipelinePool
	switch {
	case size == 0:
		return nil, nil
	case !b.canPipeline():
		size, pool = 1, b.pool()
	case size >= minSplit && len(b.inFlight) == 0:
		size /= 2 // leaves half to a second pipeline
	}
	bt := &batch{pool: pool, pending: min(size, maxBatch)}
	for range bt.pending {
		r := b.queue.Pop()
		if r.m.Priority == sched.Persistent {
			r.start = time.Now()
		} else if replied.After(r.start) {
			r.start = replied
		}
		r.batch = bt
		bt.requests = append(bt.requests, r)
	}
	b.inFlight = append(b.inFlight, bt)
	b.dispatchLocked()
	parent := observe.BatchContext // keeps other callers' commands out of one caller's trace
	if len(bt.requests) == 1 {
		parent = bt.requests[0].ctx
	}
	ctx, cancel := b.workerContext(parent)
	bt.cancel = cancel
	return ctx, bt
}

// markSlow lets the next batch start without waiting for bt, which may never
// return.
func (b *Batcher) markSlow(bt *batch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	bt.slow = true
	b.dispatchLocked()
}

// endLocked cancels a batch that nobody waits for, and makes room for the next.
func (b *Batcher) endLocked(bt *batch) {
	bt.cancel()
	b.inFlight = slices.DeleteFunc(b.inFlight, func(other *batch) bool { return other == bt })
	b.dispatchLocked()
}
