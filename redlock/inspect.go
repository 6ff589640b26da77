package redlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/capability"
)

// each calls ask concurrently for all nodes and waits for every reply.
// Administrative calls are rare, so their latency does not matter.
func (q *quorum) each(
	ctx context.Context, ask func(ctx context.Context, i int, in driver.Inspector) error,
) []error {
	ctx, cancel := context.WithTimeout(ctx, maxNodeTimeout)
	defer cancel()
	errs := make([]error, len(q.nodes))
	var wg sync.WaitGroup
	for i, n := range q.nodes {
		wg.Go(func() {
			in, ok := n.Store.(driver.Inspector)
			if !ok {
				errs[i] = driver.Permanent(errors.ErrUnsupported)
				return
			}
			errs[i] = ask(ctx, i, in)
		})
	}
	wg.Wait()
	return errs
}

// Inspect returns each node's state. The holder is the token on a quorum.
func (q *quorum) Inspect(ctx context.Context, key driver.Key) (whole driver.Info, err error) {
	nodes := make([]driver.Info, len(q.nodes))
	c := q.newCount(q.all)
	for i, err := range q.each(ctx, func(ctx context.Context, i int, in driver.Inspector) (err error) {
		nodes[i], err = in.Inspect(ctx, key)
		return err
	}) {
		nodes[i].Err = err
		c.add(i, result{}, err)
	}
	if !c.won() {
		return driver.Info{Nodes: nodes}, c.noQuorum()
	}
	for _, i := range nodes {
		same := slices.DeleteFunc(slices.Clone(nodes), func(o driver.Info) bool {
			return o.Token != i.Token || o.Token == ""
		})
		if len(same) >= q.need {
			slices.SortFunc(same, func(a, b driver.Info) int { return cmp.Compare(b.Remaining, a.Remaining) })
			whole = same[0]
			whole.Remaining = same[q.need-1].Remaining // until the quorum expires
			kept := slices.DeleteFunc(slices.Clone(same), func(i driver.Info) bool { return !i.Kept })
			whole.Kept = len(kept) >= q.need
			whole.Held = !whole.Kept
			broken := slices.DeleteFunc(slices.Clone(same), func(i driver.Info) bool { return !i.Broken })
			whole.Broken = len(same)-len(broken) < q.need // too few nodes can renew
			whole.Reason = ""
			if whole.Broken {
				whole.Reason = broken[0].Reason
			}
			break
		}
	}
	whole.Fence = 0
	whole.Waiting = 0
	whole.Waiters = nil
	whole.Err = nil
	for _, i := range nodes { // each process queues on only one node
		whole.Fence = max(whole.Fence, i.Fence)
		whole.Waiting += i.Waiting
		whole.Waiters = append(whole.Waiters, i.Waiters...)
	}
	slices.SortStableFunc(whole.Waiters, func(a, b driver.Waiter) int { return a.Since.Compare(b.Since) })
	whole.Nodes = nodes
	return whole, nil
}

// Break breaks the holder's lease on all nodes. It needs a quorum of them, as then
// the lease cannot be renewed.
//
// The holder is determined before any node is changed: otherwise a slow node could
// evict the successor that the fast nodes have let in. Kept keys are removed too.
// If no token has a quorum, each node breaks the token that it reported.
func (q *quorum) Break(ctx context.Context, r driver.BreakRequest) error {
	limit := maxNodeTimeout
	if deadline, ok := ctx.Deadline(); ok { // an unresponsive node must leave time for the break
		limit = time.Until(deadline) / 2
	}
	inspecting, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	seen, _ := q.Inspect(inspecting, r.Key) // errors are counted per node below
	breakAt := func(ctx context.Context, i int, in driver.Inspector) error {
		if err := seen.Nodes[i].Err; err != nil {
			return err
		}
		breaker, ok := in.(capability.ConditionalBreaker)
		if !ok {
			return driver.Permanent(errors.ErrUnsupported)
		}
		target := seen.Token
		if target == "" || seen.Nodes[i].Kept {
			target = seen.Nodes[i].Token
		}
		return breaker.BreakIf(ctx, r, func(now driver.Info) bool { return now.Token == target })
	}
	c := q.newCount(q.all)
	free := 0
	for i, err := range q.each(ctx, breakAt) {
		c.add(i, result{}, err)
		if errors.Is(err, driver.ErrNotHeld) {
			free++
		}
	}
	switch {
	case c.won():
		return nil
	case free >= q.need:
		return driver.ErrNotHeld
	}
	return fmt.Errorf("the lock was broken on only %d of %d nodes: %w", c.yes.len(), len(q.nodes), c.noQuorum())
}

// Keys yields the keys of each node in turn, because a lock may be missing on
// some. It fails unless a quorum can be scanned.
func (q *quorum) Keys(ctx context.Context, pattern string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		c := q.newCount(q.all)
		for i, n := range q.nodes {
			in, ok := n.Store.(driver.Inspector)
			if !ok {
				yield("", driver.Permanent(errors.ErrUnsupported))
				return
			}
			var failed error
			for key, err := range in.Keys(ctx, pattern) {
				if err != nil {
					failed = err
				} else if !yield(key, nil) {
					return
				}
			}
			c.add(i, result{}, failed)
		}
		if !c.won() {
			yield("", c.noQuorum())
		}
	}
}
