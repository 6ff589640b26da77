// Package redlock takes locks on a quorum of independent Redis nodes: a lock outlives the loss of a minority of them.
//
//	locker := redlock.New([]redis.UniversalClient{a, b, c})
//
// The Locker is that of package lock: all that is said there holds, with a quorum of the nodes in the place of the one
// Redis. A lock is held while more than half of the nodes hold its token. The algorithm is the one that the Redis
// documentation describes as Redlock ("Distributed Locks with Redis", redis.io).
//
// # What it adds, and what it does not
//
// It adds that nodes may fail: with three nodes one, with five two may be down, slow or silent, and locks are taken,
// renewed and released as if nothing had happened, in the time that the others need. It needs no replication, and no
// failover to trust.
//
// It does not help against what a single Redis does not help against either: a process that is paused between its last
// check and its effect, and a clock of a node that jumps. And it adds an assumption of its own: a node that has taken
// part in a grant must not forget it. If a node loses its data and comes back within a TTL, another may win the
// forgotten vote. So let nodes persist (appendonly yes, appendfsync always), or start them again only after the longest
// TTL in use. Nodes must be independent: not replicas of each other, not one cluster.
//
// Where the protected resource can check a fence, a single Redis with fencing is simpler and protects better. Redlock is
// for availability: when waiting for one Redis to come back costs more than running three or five. Both sides of the
// debate are worth reading before: Martin Kleppmann, "How to do distributed locking" (2016), and Salvatore Sanfilippo, "Is
// Redlock safe?" (2016).
//
// # Waiting
//
// Processes that wait stand in line at one node, the first that answers. When the lock is released, the next in line votes first, so
// the lock goes to those who wait in the order in which they came. The line is a help, not a promise: votes decide who holds the lock.
// Whoever cannot reach that node gets in about once a second beside others that wait all the time.
//
// # Votes
//
// All nodes are asked at the same time, and the answer is there as soon as a quorum has decided. A node has a twentieth
// of the TTL for a command, at least 250 ms and at most a second, but never more than half of the TTL. When several vote
// at the same time and none gets a quorum, all give back what they have and vote again after a random while: of those that
// try at the same time one gets the lock, also if each makes one attempt only. Two that try at once need about
// three votes between them, twenty about six each. Each vote costs one command a node.
//
// A vote is given up early when others have votes, too, so that they may win. But a node that is slow as a rule is waited
// for, as long as it took lately and at most as long as it has for a command, while its answer may decide the vote. A lock
// is not refused because a free node is far away.
//
// A server that is named twice, by two addresses, would have two votes. The first votes tell servers apart, at the cost of
// one script in the place of a SET. Up to three of these votes wait for a node that is slow as a rule. When all nodes are known to
// be different, nothing more is done for it.
//
// A renewal counts the nodes that have the token now. While they are a quorum, nodes that have lost it get it again; when
// a quorum has lost it, so has the holder.
//
// # Errors
//
// Several may match: test for ErrNoQuorum before lock.ErrUnknown. An acquire that failed matches [lock.ErrHeld] if one other holds a quorum, [ErrNoQuorum] if too few nodes answered, [ErrSplit] if
// votes stayed split, and [lock.ErrUnknown] if the context ended first, if so many nodes did not answer that a quorum may have
// the vote, if the grant came too late to be of use, or if nodes still have an earlier vote of this Locker, which is being given
// back. [NodeErrors] tells what each node said. Whatever a failed acquire may have taken is given back in the background, also by
// commands that arrive late; Wait waits for that.
//
// # Once
//
// A job is done when a quorum of nodes has its done mark: only then does Once return
// nil, and later calls [lock.ErrDone]. A mark on a minority does not keep the job
// from running again. If nodes with the mark are down and the rest cannot decide,
// the job does not run: Once waits for them, and TryOnce fails without ErrDone.
//
// # Break
//
// Break and BreakNow act on the token that holds a quorum, and leave other votes
// alone. If no token is seen on a quorum, they act on whatever each node holds.
//
// # Fences
//
// Each node counts for itself. If a quorum does not answer with the same number, the highest is written back to a quorum,
// under the token, before the lock is granted; that is a second round. Numbers rise strictly as long as no node of the
// last such quorum loses its counter; with [lock.WithClockFencing], which always takes two rounds, also after a wipe, as
// far as the clocks of the nodes agree. They are not dense.
package redlock

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/redisstore"
)

// New returns a Locker on a quorum of independent nodes: three, five, or another odd number up to 15. It does no I/O.
// The clients are those that [lock.New] takes. All processes must name the same nodes; their order does
// not matter.
//
// New panics if the number is not odd or not between 3 and 15, if a node is nil, not comparable or named twice, and where lock.New does. It can't
// see that two addresses lead to one server. The first use finds that out: then each acquire fails at once, with an error that
// names the two.
//
// One mistake is never found out: one server by two addresses and in two databases. Keys of one database can't be seen in the
// other, so the two look like two servers, and that server has two votes. Use the same database number at all nodes.
func New(nodes []redis.UniversalClient, opts ...lock.Option) *lock.Locker {
	if err := check(nodes); err != nil {
		panic("redlock: " + err.Error())
	}
	stores := make([]driver.Store, len(nodes))
	for i, n := range nodes {
		stores[i] = lock.NewStore(n)
	}
	redisstore.ShareID(stores)
	q := newQuorum(stores)
	for i, n := range nodes {
		if c, ok := n.(*redis.Client); ok {
			q.ids.names[i] = c.Options().Addr
		}
	}
	return lock.NewWithStore(q, opts...)
}

// maxNodes is more than anyone needs: each node more makes every lock dearer.
const maxNodes = 15

func check(nodes []redis.UniversalClient) error {
	if len(nodes) < 3 || len(nodes)%2 == 0 || len(nodes) > maxNodes {
		return fmt.Errorf("got %d nodes; need an odd number from 3 to %d", len(nodes), maxNodes)
	}
	seen := map[any]int{}
	for i, n := range nodes {
		v := reflect.ValueOf(n)
		if n == nil || v.Kind() == reflect.Pointer && v.IsNil() {
			return fmt.Errorf("node %d is nil", i)
		}
		if !v.Comparable() {
			return fmt.Errorf("node %d is not comparable; use a pointer", i)
		}
		same := []any{n}
		if c, ok := n.(*redis.Client); ok && c.Options().Addr != behindSentinel {
			same = append(same, c.Options().Addr)
		}
		for _, key := range same {
			if j, ok := seen[key]; ok {
				return fmt.Errorf("nodes %d and %d are the same", j, i)
			}
			seen[key] = i
		}
	}
	return nil
}

// behindSentinel is what go-redis calls the address of a client that asks Sentinel for it.
const behindSentinel = "FailoverClient"

var (
	// ErrNoQuorum is the error of an operation that too few nodes took part in: the others could not be reached, or refused.
	ErrNoQuorum = errwrap.Sentinel("redlock: no quorum of nodes")

	// ErrSplit is the error of an acquire that ended, although a quorum of nodes answered, without anyone having the lock:
	// several tried at the same time again and again, or those who did have crashed.
	ErrSplit = errwrap.Sentinel("redlock: the vote was split")
)

// NodeError is what one node said. See NodeErrors.
type NodeError struct {
	Node int // its place in the list given to New
	Err  error
}

// Error returns the text.
func (e *NodeError) Error() string { return fmt.Sprintf("node %d: %v", e.Node, e.Err) }

// Unwrap returns Err.
func (e *NodeError) Unwrap() error { return e.Err }

// NodeErrors returns what the nodes said that an operation failed at, in the order of the nodes; nil if err is of another
// kind. errors.As finds the first of them, and errors.Is and errors.As look at the errors that they carry, but for ErrHeld,
// ErrLost and ErrUnknown: those are said of the lock, not of a node.
func NodeErrors(err error) []*NodeError {
	var all nodeErrors
	errors.As(err, &all)
	return all
}

// nodeErrors are those of several nodes.
type nodeErrors []*NodeError

// Error returns their texts.
func (es nodeErrors) Error() string {
	texts := make([]string, len(es))
	for i, e := range es {
		texts[i] = e.Error()
	}
	return strings.Join(texts, "; ")
}

// Is tells whether a node's error matches, unless target says something of the lock.
func (es nodeErrors) Is(target error) bool {
	if target == driver.ErrHeld || target == driver.ErrDone || target == driver.ErrLost || target == driver.ErrUnknown {
		return false
	}
	return slices.ContainsFunc(es, func(e *NodeError) bool { return errors.Is(e, target) })
}

// As finds the first of them, or the first error in them, that fits.
func (es nodeErrors) As(target any) bool {
	return slices.ContainsFunc(es, func(e *NodeError) bool { return errors.As(e, target) })
}
