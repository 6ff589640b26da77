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
	"github.com/lock/lock/internal/capability"
)

// identities tracks which nodes are known to be distinct servers. A server
// listed under two addresses would vote twice. Until all are known, votes use
// the acquire script, which reports at no extra round trip whether a node
// already had the token.
type identities struct {
	names [maxNodes]string // addresses, where known
	known atomic.Bool      // all nodes are known to be distinct
	waits atomic.Int32     // won votes that waited for the remaining nodes

	mu     sync.Mutex    // guards all below
	differ [maxNodes]set // per node, the nodes known to be other servers
	same   error         // set once two nodes turn out to be one server
}

// maxIdentityWaits limits the votes that wait for extra replies. Later votes
// check only the replies that they count, which is enough to detect a server
// counted twice.
const maxIdentityWaits = 3

// err returns an error once two nodes are known to be one server.
func (d *identities) err() error {
	if d.known.Load() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.same
}

// markDistinct records that nodes are pairwise distinct servers. all is the set
// of all nodes.
func (d *identities) markDistinct(nodes, all set) {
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

// suspects returns the members of nodes that may be the same server as node i.
func (d *identities) suspects(i int, nodes set) set {
	d.mu.Lock()
	defer d.mu.Unlock()
	return nodes &^ d.differ[i] &^ (1 << i)
}

// markDuplicate records that two nodes are one server and returns the error.
func (d *identities) markDuplicate(i, j int) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.same == nil {
		d.same = driver.Permanent(fmt.Errorf("redlock: %s and %s are the same server",
			d.nameOf(min(i, j)), d.nameOf(max(i, j))))
	}
	return d.same
}

func (d *identities) nameOf(i int) string {
	if d.names[i] == "" {
		return fmt.Sprintf("node %d", i)
	}
	return fmt.Sprintf("node %d (%s)", i, d.names[i])
}

// checkDistinct examines a vote whose token was new to all nodes except the
// queue node. Nodes that each set the key are distinct servers. A node that
// already had the token may have received it under another address. An error
// means that the vote is therefore invalid.
func (q *quorum) checkDistinct(ctx context.Context, v *vote) error {
	own := v.own() &^ v.req.queueNode
	if time.Since(v.began) < v.req.ttl { // otherwise one server may have set the key twice
		q.ids.markDistinct(v.yes&^own, q.all)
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

// confirm tests whether node i is the same server as one of others, which all
// hold the token. It deletes the token on node i and checks whether they still
// have it. The test is needed because a proxy that duplicates commands causes
// the same symptom.
func (q *quorum) confirm(ctx context.Context, r request, i int, others set) error {
	r.quiet = true
	r.fence = driver.FenceOff
	r.fences = 0
	_, err := release(q.nodes[i].Store, ctx, r)
	for j := range q.nodes {
		if err != nil || !others.has(j) {
			continue
		}
		switch _, lost := renew(q.nodes[j].Store, ctx, r); {
		case errors.Is(lost, driver.ErrLost):
			return q.ids.markDuplicate(i, j)
		case lost == nil:
			q.ids.markDistinct(1<<i|1<<j, q.all)
		}
	}
	return fmt.Errorf("%w: %s already had the token before the vote", driver.ErrUnknown, q.ids.nameOf(i))
}

// PipelinePoolDisabled reports whether any node's client lacks a pipeline pool.
func (q *quorum) PipelinePoolDisabled() bool {
	return slices.ContainsFunc(q.nodes, func(n *node) bool {
		s, ok := n.Store.(capability.PoolReporter)
		return ok && s.PipelinePoolDisabled()
	})
}

// SharesKeys reports whether other is a quorum of the same nodes, in any order,
// as compared by driver.SharesKeys.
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
