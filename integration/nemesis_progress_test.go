package integration

// This file lets the nemesis check progress. Its faults leave no gap in which a bound
// would apply, so they pause now and then.

import (
	"context"
	"slices"
	"time"

	"github.com/lock/lock/integration/history"
)

const (
	stormTime = 75 * time.Second
	lullTime  = 15 * time.Second // longer than the time that a fault may delay a call

	// These allow for a busy machine: the average reply may take roundTrip, and one that
	// takes longer than stall counts as a fault.
	roundTrip = 60 * time.Millisecond
	stall     = 250 * time.Millisecond
)

func (n *nemesis) lullRepeatedly(ctx context.Context) {
	for {
		select {
		case <-time.After(stormTime):
			n.lull()
		case <-ctx.Done():
			return
		}
	}
}

// lull ends all faults for a while, and records when the server is slow regardless.
func (n *nemesis) lull() {
	n.storm.Lock()
	defer n.storm.Unlock()
	for i := 0; i < len(n.workers); i++ { // replace appends
		switch p := n.workers[i]; {
		case p.killed.Load():
		case p.hook == "meddles": // its panics are faults
			n.replace(p)
		default:
			p.proxy.Cut() // some connections may be half-open
		}
	}
	if n.replica != nil {
		awaitSync(n.t, n.server, n.replica) // or strict workers would still lack their majority
	}
	from := history.Now()
	for last := from; last < from+lullTime; {
		time.Sleep(5 * time.Millisecond)
		n.do("ping")
		now := history.Now()
		if now-last > stall {
			n.stalls = append(n.stalls, history.Window{From: last, To: now})
		}
		last = now
	}
	n.lulls = append(n.lulls, history.Window{From: from, To: history.Now()})
}

// progress describes all the time between lulls as one fault each, up to when the workers
// were stopped. It lasts a TTL longer, because a killed worker does not report its last calls.
func (n *nemesis) progress(stopped time.Duration) *history.Progress {
	p := &history.Progress{RoundTrip: roundTrip, Linger: slices.Max(append(n.lingers, 0))}
	var from time.Duration
	for _, lull := range n.lulls {
		storm := history.Window{From: from, To: lull.From + slices.Max(n.ttls)}
		p.Faults = append(p.Faults, history.Fault{Window: storm})
		from = lull.To
	}
	for _, w := range append(n.stalls, history.Window{From: from, To: stopped}) {
		p.Faults = append(p.Faults, history.Fault{Window: w})
	}
	return p
}
