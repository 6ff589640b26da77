package transport

import (
	"container/list"
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/observe"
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
	maxDirect int64        // active commands above this number are batched
	primaries *primaries   // set only on a cluster's top-level Batcher
	keepsKeys atomic.Bool  // see Process

	mu       sync.Mutex // guards the fields below, and all requests and batches
	queue    list.List  // of *request
	starting bool       // a goroutine is about to take the next batch
	recent   int        // batches in flight for less than slowAfter
	slow     int        // older batches that still have pending requests
}

const (
	maxBatch    = 256
	minSplit    = 32                   // a shorter queue is not worth two pipelines
	maxRecent   = 2                    // keeps both client and server busy
	maxInFlight = 3                    // leaves part of the pipeline pool to renewals
	slowAfter   = 2 * time.Millisecond // how long a batch holds back others

	maxPrimaries = 1024 // bounds byNode, which each failover may add to
)

// primaries holds the Batcher of each primary of a cluster.
type primaries struct {
	mu     sync.Mutex // guards byNode
	byNode map[*redis.Client]*Batcher
}

// request is a command that is sent as part of a batch.
type request struct {
	budget
	m       *Message
	element *list.Element // its place in the queue
	batch   *batch        // nil while queued
	done    chan error    // receives the result
}

// batch is a pipeline in flight.
type batch struct {
	requests []*request
	cancel   context.CancelFunc
	pending  int  // requests that are not abandoned
	recent   bool // this batch is counted in Batcher.recent
	slow     bool // this batch is counted in Batcher.slow
}

// NewBatcher returns a Batcher that sends through c.
func NewBatcher(c *Client) *Batcher {
	if c.Addr() == "" {
		return &Batcher{Client: c, primaries: new(primaries)}
	}
	b := &Batcher{Client: c, maxDirect: 2 * int64(runtime.GOMAXPROCS(0))}
	b.keepsKeys.Store(c.IsPlain() || c.IsCluster()) // a cluster's own Batcher has checked
	return b
}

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

// Process is like [Client.Process], but may send m in a batch. Hooks then see a
// context without the caller's values. Time in the queue counts against the
// limit unless the server keeps replying.
//
// A batch bypasses a wrapper's Process and a cluster client's hooks, so it could
// lock other keys than a direct command. On those clients nothing is batched until
// a command comes back with its key unchanged, which catches those that rewrite
// every key in place. A cluster has then loaded its slot map, and its commands are
// told apart by primary.
func (b *Batcher) Process(ctx context.Context, m *Message, limit time.Duration) error {
	if b.primaries != nil || !b.keepsKeys.Load() {
		key := m.Key()
		if primary := b.Primary(key); primary != b {
			return primary.Process(ctx, m, limit)
		}
		err := b.Client.Process(ctx, m, limit)
		if ClassOf(err) == Done && key != "" && m.Key() == key {
			b.keepsKeys.Store(true)
		}
		return err
	}
	defer b.active.Add(-1)
	if b.active.Add(1) <= b.maxDirect || m.Route == Probed || ctx.Err() != nil {
		return b.Client.Process(ctx, m, limit)
	}
	r := &request{budget: b.newBudget(ctx, limit), m: m, done: make(chan error, 1)}
	b.mu.Lock()
	r.queued, r.element = true, b.queue.PushBack(r)
	b.dispatchLocked()
	b.mu.Unlock()
	err, ok := await(r.budget, m, r.done)
	if !ok {
		err = b.abandon(r)
		b.record(r.budget, err)
	}
	return err
}

// abandon stops waiting for r and returns its error. It cancels a batch that
// nobody waits for.
func (b *Batcher) abandon(r *request) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.batch == nil {
		b.queue.Remove(r.element)
		return r.notSent()
	}
	err := r.abandon(r.m)
	r.batch.pending--
	if r.batch.pending == 0 {
		r.batch.cancel()
		b.clearSlowLocked(r.batch)
	}
	return err
}

// clearSlowLocked stops counting bt against maxInFlight.
func (b *Batcher) clearSlowLocked(bt *batch) {
	if bt.slow {
		bt.slow = false
		b.slow--
		b.dispatchLocked()
	}
}

// dispatchLocked starts the next batch unless earlier batches hold it back.
func (b *Batcher) dispatchLocked() {
	if b.queue.Len() > 0 && !b.starting && b.recent < maxRecent && b.recent+b.slow < maxInFlight {
		b.starting = true
		go b.flush()
	}
}

// flush sends one batch.
func (b *Batcher) flush() {
	runtime.Gosched() // lets callers that just got a reply join this batch
	ctx, bt := b.nextBatch()
	if bt == nil {
		return
	}
	res, sent := result{err: errGoexit}, b.newBudget(ctx, noLimit)
	defer func() { b.deliver(sent, bt, res) }() // runs even if a hook calls runtime.Goexit
	defer time.AfterFunc(slowAfter, func() { b.markSlow(bt) }).Stop()
	ms := make([]*Message, len(bt.requests))
	for i, r := range bt.requests {
		ms[i] = r.m
	}
	res = b.sendPipeline(ctx, ms, setupLimit) // each caller enforces its own limit
}

// nextBatch moves queued requests into a new batch. It returns nil if there are
// none.
func (b *Batcher) nextBatch() (context.Context, *batch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.starting = false
	size := b.queue.Len()
	if size == 0 {
		return nil, nil
	}
	if size >= minSplit && b.recent+b.slow == 0 {
		size /= 2 // leaves half to a second pipeline
	}
	bt := &batch{recent: true, pending: min(size, maxBatch)}
	for range bt.pending {
		r := b.queue.Remove(b.queue.Front()).(*request)
		r.batch = bt
		bt.requests = append(bt.requests, r)
	}
	b.recent++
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
	if !bt.recent {
		return
	}
	bt.recent = false
	b.recent--
	if bt.pending > 0 {
		bt.slow = true
		b.slow++
	}
	b.dispatchLocked()
}

// deliver passes each command's result to its caller. sent is the batch's budget.
func (b *Batcher) deliver(sent budget, bt *batch, res result) {
	for i, r := range bt.requests {
		err := r.pipelinedError(sent.ctx, r.m, res, len(bt.requests) == 1)
		if i == 0 {
			b.record(sent, err)
		}
		r.done <- err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	bt.cancel()
	b.clearSlowLocked(bt)
	if bt.recent {
		bt.recent = false
		b.recent--
		b.dispatchLocked()
	}
}
