package redlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lock/lock/driver"
)

// identities is what is known of which nodes are different servers. A server that is named twice, by two addresses, would
// have two votes. Votes find that out at no cost, as long as it is not known: they ask by the script, which tells
// whether a node had the token already.
type identities struct {
	names [maxNodes]string // addresses, as far as they are known
	known atomic.Bool      // all nodes are different servers: nothing is left to find out
	looks atomic.Int32     // how many votes that were won have waited for the other nodes, to find it out soon

	mu     sync.Mutex    // guards all below
	differ [maxNodes]set // for each node, those that are other servers
	same   error         // two nodes are one server: no vote is of use
}

// maxLooks is how many votes wait. Later ones look only at the answers that they need anyway: that two votes of one server
// count as two is always noticed.
const maxLooks = 3

// refusal is the error of each acquire once two nodes are known to be one server.
func (d *identities) refusal() error {
	if d.known.Load() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.same
}

// learn remembers that nodes are different servers, each from each. It takes all there are to know of all.
func (d *identities) learn(nodes, all set) {
	d.mu.Lock()
	defer d.mu.Unlock()
	known := true
	for i := range all.len() {
		if nodes.has(i) {
			d.differ[i] |= nodes
		}
		known = known && (d.differ[i]|1<<i) == all
	}
	d.known.Store(known)
}

// suspects returns those of nodes that may be the same server as node i.
func (d *identities) suspects(i int, nodes set) set {
	d.mu.Lock()
	defer d.mu.Unlock()
	return nodes &^ d.differ[i] &^ (1 << i)
}

// condemn remembers that two nodes are one server, and returns the error that says so.
func (d *identities) condemn(i, j int) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.same == nil {
		d.same = driver.Permanent(fmt.Errorf("redlock: %s and %s are the same server", d.nameOf(min(i, j)), d.nameOf(max(i, j))))
	}
	return d.same
}

func (d *identities) nameOf(i int) string {
	if d.names[i] == "" {
		return fmt.Sprintf("node %d", i)
	}
	return fmt.Sprintf("node %d (%s)", i, d.names[i])
}

// tellApart looks at a vote with a token that no node had before it, but for one where it stood in line. Nodes that all took it are different servers. One
// that had it already may have got it by another name; then the vote does not count. An error says that.
func (q *quorum) tellApart(ctx context.Context, v *vote) error {
	own := v.own() &^ v.req.line
	if time.Since(v.began) < v.req.ttl { // else a key may have ended, and have been taken again by another name
		q.ids.learn(v.yes&^own, q.all)
	}
	for i := range q.nodes {
		if !own.has(i) {
			continue
		}
		if others := q.ids.suspects(i, v.yes); others != 0 {
			return q.confirm(ctx, v.req, i, others)
		}
	}
	return nil
}

// confirm finds out whether node i is one of others, which all have the token: it takes the token from node i, and looks
// whether others have it still. It need not be so: a proxy that sends commands twice looks the same.
func (q *quorum) confirm(ctx context.Context, r request, i int, others set) error {
	r.quiet, r.fence, r.fences = true, driver.FenceOff, 0
	_, err := release(q.nodes[i].Store, ctx, r)
	for j := range q.nodes {
		if err != nil || !others.has(j) {
			continue
		}
		switch _, lost := renew(q.nodes[j].Store, ctx, r); {
		case errors.Is(lost, driver.ErrLost):
			return q.ids.condemn(i, j)
		case lost == nil:
			q.ids.learn(1<<i|1<<j, q.all)
		}
	}
	return fmt.Errorf("%w: %s already had the token before the vote", driver.ErrUnknown, q.ids.nameOf(i))
}

// PipelinePoolDisabled reports whether any node's client lacks a pipeline pool.
func (q *quorum) PipelinePoolDisabled() bool {
	return slices.ContainsFunc(q.nodes, func(n *node) bool {
		s, ok := n.Store.(interface{ PipelinePoolDisabled() bool })
		return ok && s.PipelinePoolDisabled()
	})
}

// SharesKeys tells whether other is a quorum of the same nodes, in any order. Nodes are the same if they say so, by a method
// like this, or are the same value.
func (q *quorum) SharesKeys(other driver.Store) bool {
	o, ok := other.(*quorum)
	if !ok || len(q.nodes) != len(o.nodes) {
		return false
	}
	for _, n := range q.nodes {
		if !slices.ContainsFunc(o.nodes, func(m *node) bool { return driver.SharesKeys(n.Store, m.Store) }) {
			return false
		}
	}
	return true
}
