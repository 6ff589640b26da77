package redlock

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/capability"
)

// The waiters of a key should all queue on one node, and not on a slow one. So a
// waiter surveys the nodes, and joins the longest queue among those that are about
// as fast as the quorum. If all are empty, it takes the node where it last found
// waiters for any key, or else the address that sorts first, whatever the order
// of its list. Queues that still begin on different nodes merge, because a
// process surveys again while it keeps waiting.

const (
	surveyInterval = 200 * time.Millisecond // how long a survey's result is used

	// A node is slow if it takes over twice as long as the quorum, plus slowMargin,
	// and has been measured minSamples times.
	slowMargin = 2 * time.Millisecond
	minSamples = 4
)

// survey returns the nodes on which to queue for key, best first, and a rank for
// every node: the length of its queue, or -1 if it is slow.
func (q *quorum) survey(ctx context.Context, key driver.Key) (nodes []int, rank [maxNodes]int) {
	unusable := q.withoutQueue(key)
	slow := q.slow()
	var asked set
	for i, n := range q.nodes {
		if unusable.has(i) {
			continue
		}
		nodes = append(nodes, i)
		if _, ok := n.Store.(capability.QueueCounter); ok && !slow.has(i) {
			asked.add(i)
		}
	}
	if len(nodes) == 0 {
		return nil, rank
	}
	v := q.prepare(ctx, opSurvey, request{key: key, limit: maxNodeTimeout}, asked)
	v.need = min(q.need, asked.len())
	v.start(asked)
	v.wait(ctx)
	for i, n := range q.nodes {
		rank[i] = v.responses[i].reply.waiting
		if (unusable | slow | v.pending).has(i) {
			rank[i] = -1
		}
		if v.pending.has(i) && ctx.Err() == nil { // slow until it replies faster
			n.roundTrip.Store(int64(time.Since(v.began)))
			n.samples.Add(minSamples)
		}
	}
	slices.SortStableFunc(nodes, func(i, j int) int { return cmp.Compare(q.ids.names[i], q.ids.names[j]) })
	if i := slices.Index(nodes, int(q.lastQueued.Load())); i > 0 {
		nodes = slices.Concat(nodes[i:i+1], nodes[:i], nodes[i+1:])
	}
	slices.SortStableFunc(nodes, func(i, j int) int { return cmp.Compare(rank[j], rank[i]) })
	if rank[nodes[0]] > 0 {
		q.lastQueued.Store(int32(nodes[0]))
	}
	return nodes, rank
}

// hasBetterQueue reports whether a survey ranks another node higher, on which
// this process can expect to receive grants.
func (q *quorum) hasBetterQueue(ctx context.Context, key driver.Key, node int) bool {
	nodes, rank := q.survey(ctx, key)
	return len(nodes) > 0 && rank[nodes[0]] > rank[node] && !q.nodes[nodes[0]].noGrants.Has(key.Lock)
}

// recordRoundTrip updates the estimate of the node's round trip. It falls at once
// but only doubles, so that a few delayed replies do not make the node slow.
func (n *node) recordRoundTrip(d time.Duration) {
	if n.samples.Add(1) > 1 {
		d = min(d, 2*time.Duration(n.roundTrip.Load())+slowMargin/8)
	}
	n.roundTrip.Store(int64(d))
}

// slow returns the nodes that are consistently much slower than the quorum.
func (q *quorum) slow() (nodes set) {
	times := make([]time.Duration, 0, maxNodes)
	for _, n := range q.nodes {
		if n.samples.Load() > 0 && n.failed.Load() == 0 {
			times = append(times, time.Duration(n.roundTrip.Load()))
		}
	}
	if len(times) < q.need {
		return 0
	}
	slices.Sort(times)
	threshold := 2*times[q.need-1] + slowMargin
	for i, n := range q.nodes {
		if n.samples.Load() >= minSamples && time.Duration(n.roundTrip.Load()) > threshold {
			nodes.add(i)
		}
	}
	return nodes
}

// fast returns the nodes that have been measured and are not slow.
func (q *quorum) fast() (nodes set) {
	for i, n := range q.nodes {
		if n.samples.Load() >= minSamples {
			nodes.add(i)
		}
	}
	return nodes &^ q.slow()
}
