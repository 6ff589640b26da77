package transport

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
)

// maxParallel is the number of concurrent commands up to which each retry is handled
// on its own: it waits for its probe outside the queue, stays out of batches, and
// sends its script's text. Renewals that probe may likewise be sent as separate
// commands. All of that speeds up a few retries, but would cost too much for
// thousands.
const maxParallel = 64

// Pipeline sends ms together, by the Route of the first, and waits until ctx
// ends. It returns for each message what Process would. The watchdog uses it:
// there is no time limit, because a delayed reply still extends a lease.
func (c *Client) Pipeline(ctx context.Context, ms []*Message) []error {
	// After a second without a reply, reload a cluster's slot map, because the
	// watchdog's next attempt may need a new primary. record does so too, but only once
	// this wait has ended.
	defer time.AfterFunc(sched.Timeout, c.reloadSlots).Stop()
	sendCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	pool := &c.primary.pools[pipelinePool]
	// Every route but Piped prefers the pool that single commands use. sendOn can use that pool
	// in three cases: there is only one command, the client can pipeline on a Conn, or a probed
	// batch is small enough to be sent as parallel commands.
	switch route := ms[0].Route; {
	case route == Piped:
	case len(ms) == 1, c.cloneable != nil, route == Probed && len(ms) <= maxParallel:
		pool = c.pool()
	}
	b := c.newBudget(ctx, pool, noLimit)
	errs := b.awaitPipeline(sendCtx, ms, func(ctx context.Context) result { return c.sendOn(ctx, pool, ms) })
	c.record(&b, errs[0])
	return errs
}

// ProcessEach sends ms as one pipeline and returns for each what Process would.
// In a cluster all keys must be in one slot.
//
// It sends nothing and returns nil if the caller should use Process instead:
// under load, when commands are batched anyway, and on a wrapper, which may
// override Process.
func (b *Batcher) ProcessEach(ctx context.Context, ms []*Message) []error {
	if _, cluster := b.rdb.(*redis.ClusterClient); !cluster && !b.IsPlain() {
		return nil
	}
	b = b.Primary(ms[0].Key())
	defer b.active.Add(-1)
	if b.active.Add(1) > b.maxDirect || !b.canPipeline() {
		return nil
	}
	budget := b.newBudget(ctx, b.queue.pool, 0)
	budget.key = ms[0].Key()
	if err := b.admit(&budget, ms[0]); err != nil {
		return slices.Repeat([]error{err}, len(ms))
	}
	defer budget.pool.leave()
	errs := b.processPipeline(&budget, ms)
	b.record(&budget, errs[0])
	return errs
}

// processPipeline is Process for several commands.
func (c *Client) processPipeline(b *budget, ms []*Message) []error {
	if (b.needsProbe(ms[0]) && !b.probe(ms[0])) || b.ctx.Err() != nil {
		return mapErrors(ms, func(*Message) error { return b.notSent() })
	}
	if c.canRunInline(b) {
		ctx, cancel := c.inlineContext(b, ms[0])
		defer cancel()
		return b.pipelineErrors(ctx, ms, c.sendPipeline(ctx, ms, b.limit))
	}
	b.checkPool()
	ctx, cancel, limit := b.forWorker()
	defer cancel()
	if deadline, ok := b.ctx.Deadline(); ok && c.replicas > 0 {
		// The worker's context lacks the caller's deadline, which sendAndWait needs in
		// order to end WAIT before it.
		ctx, cancel = context.WithDeadline(ctx, deadline)
		defer cancel()
	}
	return b.awaitPipeline(ctx, ms, func(ctx context.Context) result { return c.sendPipeline(ctx, ms, limit) })
}

// awaitPipeline starts a worker that sends ms under ctx, and abandons it
// when b runs out.
func (b budget) awaitPipeline(ctx context.Context, ms []*Message, send func(context.Context) result) []error {
	borrowed := b.client.borrow(ctx)
	if res, ok := b.await(ms[0], startWorker(func() result { return send(borrowed) })); ok {
		return b.pipelineErrors(ctx, ms, res)
	}
	defer borrowed.Detach()
	return mapErrors(ms, b.abandon)
}

// pipelineErrors returns the error of each command of a finished pipeline.
func (b budget) pipelineErrors(ctx context.Context, ms []*Message, res result) []error {
	return mapErrors(ms, func(m *Message) error {
		return b.pipelinedError(ctx, m, res, len(ms) == 1)
	})
}

func mapErrors(ms []*Message, errorOf func(*Message) error) []error {
	errs := make([]error, len(ms))
	for i, m := range ms {
		errs[i] = errorOf(m)
	}
	return errs
}

// sendOn sends ms on the given pool without a time limit. If the route of the first
// message is Probed, it waits for a probe first, but sends ms whatever the result. It
// runs on a worker.
func (c *Client) sendOn(ctx context.Context, pool *pool, ms []*Message) result {
	if b := c.newBudget(ctx, pool, 0); b.needsProbe(ms[0]) {
		b.probe(ms[0])
	}
	if ms[0].Route == Piped && c.primary.pools[mainPool].isExhausted() {
		// go-redis passes the pipelines that do not fit into the pipeline pool on to the
		// main pool, where they would be stuck. So send no more Piped renewals at once
		// than the pipeline pool has connections.
		select {
		case c.primary.piped <- struct{}{}:
			defer func() { <-c.primary.piped }()
		case <-ctx.Done():
			return result{err: ctx.Err()}
		}
	}
	switch {
	case pool.kind == pipelinePool:
		return c.sendPipeline(ctx, ms, noLimit)
	case len(ms) == 1:
		return c.send(ctx, ms[0], noLimit)
	case c.cloneable == nil:
		return c.sendParallel(ctx, ms)
	}
	// Only a Conn can pipeline on the main pool. Its handshake writes to the
	// options of its client without a shared lock, so each Conn gets a clone.
	conn := c.cloneable.WithTimeout(cmp.Or(c.cloneable.Options().ReadTimeout, setupLimit)).Conn()
	defer conn.Close()
	return c.finish(ctx, exec(ctx, conn.Pipeline(), ms), ms...)
}

// sendPipeline sends ms on the pipeline pool, in the current goroutine.
func (c *Client) sendPipeline(ctx context.Context, ms []*Message, limit time.Duration) (res result) {
	defer res.capturePanic()
	c.primary.pools[pipelinePool].observe(ms...)
	if c.replicas > 0 {
		return c.finish(ctx, c.sendAndWait(ctx, ms, limit), ms...)
	}
	return c.finish(ctx, exec(ctx, c.withTimeout(limit).Pipeline(), ms), ms...)
}

func exec(ctx context.Context, pipe redis.Pipeliner, ms []*Message, last ...redis.Cmder) result {
	for _, m := range ms {
		_ = pipe.Process(ctx, m) // only queues the command
	}
	_ = pipe.BatchProcess(ctx, last...)
	_, err := pipe.Exec(ctx)
	return result{err: err}
}

// sendParallel sends ms as concurrent single commands. That is how clusters and
// wrappers avoid the small pipeline pool, which half-open connections may fill.
// Errors stay in the messages; the result is set only if a hook aborted a send.
func (c *Client) sendParallel(ctx context.Context, ms []*Message) (aborted result) {
	workers := make([]<-chan result, len(ms))
	for i, m := range ms {
		workers[i] = startWorker(func() result { return c.send(ctx, m, noLimit) })
	}
	for _, done := range workers {
		if res := <-done; res.aborted() {
			aborted = res
		}
	}
	return aborted
}
