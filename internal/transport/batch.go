package transport

import (
	"container/list"
	"context"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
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
	maxDirect int           // active commands above this number are batched
	permits   chan struct{} // see acquirePermit; nil outside a cluster
	primaries *primaries    // set only on a cluster's top-level Batcher

	mu       sync.Mutex // guards the fields below, and all requests and batches
	active   int        // commands queued or in flight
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
)

// primaries holds the Batcher of each primary of a cluster.
type primaries struct {
	routable atomic.Bool         // see processDirect
	mu       sync.Mutex          // guards byAddr
	byAddr   map[string]*Batcher // filled on demand
}

// maxPrimaries bounds byAddr, which each failover may add to.
const maxPrimaries = 1024

// forPrimary returns the Batcher of the primary that owns m's key, or nil if b
// should send m itself.
func (b *Batcher) forPrimary(ctx context.Context, m *Message) *Batcher {
	if b.primaries == nil || !b.primaries.routable.Load() {
		return nil
	}
	key, ok := firstKey(m.Cmder.Args()).(string)
	if !ok {
		return nil
	}
	node := b.Node(ctx, key)
	if node == "" {
		return nil
	}
	b.primaries.mu.Lock()
	defer b.primaries.mu.Unlock()
	primary := b.primaries.byAddr[node]
	if primary == nil {
		if len(b.primaries.byAddr) >= maxPrimaries {
			clear(b.primaries.byAddr)
		}
		primary = &Batcher{Client: b.Client, maxDirect: defaultMaxDirect(), permits: b.permits}
		b.primaries.byAddr[node] = primary
	}
	return primary
}

func defaultMaxDirect() int { return 2 * runtime.GOMAXPROCS(0) }

// request is a command that is sent as part of a batch.
type request struct {
	budget
	m         *Message
	element   *list.Element // nil once removed from the queue
	batch     *batch        // nil while queued
	done      chan error    // receives the result
	completed bool          // the result was sent on done
}

// batch is a pipeline in flight.
type batch struct {
	requests []*request
	started  time.Time
	expiry   *time.Timer // fires when the earliest limit expires
	cancel   context.CancelFunc
	pending  int  // requests not yet completed
	recent   bool // this batch is counted in Batcher.recent
	slow     bool // this batch is counted in Batcher.slow
}

// NewBatcher returns a Batcher that sends through c.
func NewBatcher(c *Client) *Batcher {
	b := &Batcher{Client: c, maxDirect: math.MaxInt}
	if !c.IsCluster() {
		b.maxDirect = defaultMaxDirect()
	}
	if cluster, ok := c.inner.(clusterClient); ok {
		b.permits = make(chan struct{}, 4*cluster.Options().PoolSize)
		b.primaries = &primaries{byAddr: map[string]*Batcher{}}
	}
	return b
}

// acquirePermit limits the direct commands on a cluster, and returns false if
// ctx ends first. Otherwise excess commands would spend their time limit
// waiting for a connection inside go-redis.
func (b *Batcher) acquirePermit(ctx context.Context) bool {
	if b.permits == nil {
		return true
	}
	select {
	case b.permits <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (b *Batcher) releasePermit() {
	if b.permits != nil {
		<-b.permits
	}
}

// Process is like [Client.Process], but may send m in a batch. Hooks then see a
// context without the caller's values, and cancellation takes effect within the
// grace period. The limit starts when m leaves the queue; only ctx bounds the
// time in the queue.
func (b *Batcher) Process(ctx context.Context, m *Message, limit time.Duration) error {
	if primary := b.forPrimary(ctx, m); primary != nil {
		return primary.Process(ctx, m, limit)
	}
	direct := b.begin() || m.Route == Probed
	defer b.end()
	if direct {
		if !b.acquirePermit(ctx) {
			return b.newBudget(ctx, Timeout).notSent()
		}
		defer b.releasePermit()
		return b.processDirect(ctx, m, limit)
	}
	r := &request{budget: b.newBudget(ctx, limit), m: m, done: make(chan error, 1)}
	if ctx.Err() != nil {
		return r.notSent()
	}
	return b.processBatched(r)
}

// processDirect sends m without batching. In a cluster it enables batching once
// a reply shows that the slot map is loaded and no hook rewrites keys.
func (b *Batcher) processDirect(ctx context.Context, m *Message, limit time.Duration) error {
	if b.primaries == nil {
		return b.Client.Process(ctx, m, limit)
	}
	key := firstKey(m.Cmder.Args())
	err := b.Client.Process(ctx, m, limit)
	if ClassOf(err) == Done && firstKey(m.Cmder.Args()) == key {
		b.primaries.routable.Store(true)
	}
	return err
}

// begin counts a command as active and reports whether to send it directly. The
// caller must call end.
func (b *Batcher) begin() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.active++
	return b.active <= b.maxDirect
}

func (b *Batcher) end() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.active--
}

// processBatched queues r and waits for its reply or the end of its budget.
func (b *Batcher) processBatched(r *request) error {
	b.enqueue(r)
	select {
	case err := <-r.done:
		return err
	case <-r.ctx.Done():
		if b.dequeue(r) {
			return r.notSent()
		}
	}
	select {
	case err := <-r.done:
		return err
	case <-time.After(grace):
		return b.abandon(r)
	}
}

// enqueue adds r to the queue.
func (b *Batcher) enqueue(r *request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r.element = b.queue.PushBack(r)
	b.dispatchLocked()
}

// dequeue removes r from the queue. It returns false if r is already in a
// batch.
func (b *Batcher) dequeue(r *request) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.element == nil {
		return false
	}
	b.queue.Remove(r.element)
	r.element = nil
	return true
}

// abandon stops waiting for a request in a batch and returns its error.
func (b *Batcher) abandon(r *request) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.completed {
		return <-r.done
	}
	b.abandonLocked(r.batch, []*request{r})
	return <-r.done
}

// abandonLocked fails the pending requests rs, and cancels their batch if no
// others are pending.
func (b *Batcher) abandonLocked(bt *batch, rs []*request) {
	all := len(rs) == bt.pending
	for _, r := range rs {
		bt.completeLocked(r, r.abandon(r.m))
	}
	if all {
		bt.cancel()
		b.clearSlowLocked(bt)
	}
}

// completeLocked delivers r's result, at most once.
func (bt *batch) completeLocked(r *request, err error) {
	if r.completed {
		return
	}
	r.completed = true
	bt.pending--
	r.done <- err
}

// expire abandons the requests whose limit has passed and resets the timer for
// the rest.
func (b *Batcher) expire(bt *batch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var expired []*request
	next := noLimit
	for _, r := range bt.requests {
		if left := r.limit - time.Since(bt.started); r.completed {
			continue
		} else if left > 0 {
			next = min(next, left)
		} else {
			expired = append(expired, r)
		}
	}
	b.abandonLocked(bt, expired)
	if bt.pending > 0 {
		bt.expiry.Reset(next)
	}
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
	res := result{err: errGoexit}
	defer func() { b.finish(ctx, bt, res) }() // runs even if a hook calls runtime.Goexit
	defer time.AfterFunc(slowAfter, func() { b.markSlow(bt) }).Stop()
	ms := make([]*Message, len(bt.requests))
	for i, r := range bt.requests {
		ms[i] = r.m
	}
	res = b.sendPipeline(ctx, ms, noLimit) // expire enforces the limits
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
	bt := &batch{recent: true, started: time.Now(), pending: min(size, maxBatch)}
	shortest, longest := noLimit, time.Duration(0)
	for range bt.pending {
		r := b.queue.Remove(b.queue.Front()).(*request)
		r.element, r.batch = nil, bt
		bt.requests = append(bt.requests, r)
		shortest, longest = min(shortest, r.limit), max(longest, r.limit)
	}
	b.recent++
	b.dispatchLocked()
	parent := batchContext // keeps other callers' commands out of one caller's trace
	if len(bt.requests) == 1 {
		parent = context.WithoutCancel(bt.requests[0].ctx)
	}
	ctx, cancel := context.WithTimeout(parent, longest)
	bt.cancel = cancel
	bt.expiry = time.AfterFunc(shortest, func() { b.expire(bt) })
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

// finish delivers each command's result to its caller.
func (b *Batcher) finish(ctx context.Context, bt *batch, res result) {
	b.mu.Lock()
	defer b.mu.Unlock()
	bt.expiry.Stop()
	for _, r := range bt.requests {
		if !r.completed {
			bt.completeLocked(r, r.pipelinedError(ctx, r.m, res, len(bt.requests) == 1))
		}
	}
	bt.cancel()
	b.clearSlowLocked(bt)
	if bt.recent {
		bt.recent = false
		b.recent--
		b.dispatchLocked()
	}
}
