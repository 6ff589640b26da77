// Package redlock acquires locks on a quorum of independent Redis nodes, so
// that a lock survives the failure of a minority of them.
//
//	locker := redlock.New([]redis.UniversalClient{a, b, c})
//
// [New] returns a [lock.Locker]. The documentation of package lock applies,
// with a quorum in place of the single server. A quorum is more than half of
// the nodes, and a lock is held while a quorum has its token. Asking all nodes
// for a lock is called a vote. The algorithm is Redlock, which is described in
// "Distributed Locks with Redis" on redis.io. The [glossary] defines the other
// terms that this package uses.
//
// Handover, WithMajority, WithReplicas, a WithGracePeriod other than zero, and
// claims with a token of your own are not supported.
//
// # Guarantees and limits
//
// One of three nodes, or two of five, may be down, slow or unresponsive. Locks
// are still acquired, renewed and released, at the speed of the other nodes. No
// replication or failover is involved. Only Inspect, List and Break wait for every
// node, and List scans the nodes one after another.
//
// Alert on the warning "lock: a Redlock node keeps failing", because calls still
// succeed while a minority of the nodes fails. A Locker logs it when a node rejects the
// password, has refused three commands since its last grant, or has not replied to any
// command in time for 30 s. That takes longer if the Locker sends few commands, and a
// process that makes only one short call can miss a failing node. The warning has the
// node's index, the error, and the address of a single server. Each Locker logs it at
// most once a minute for each node, to the logger passed to [New].
//
// Like a single server, Redlock does not protect against a process that stalls
// between its last check and its write, or against a node's clock jumping. It
// also assumes that a node which has forgotten a grant does not vote again until
// that lease has ended. A restarted node therefore pauses, while the others go on
// granting locks. For the cases that the pause misses (see Restarts in package
// lock), enable persistence, or delay restarts by the longest lease in use,
// which for a scheduled job can be twice its [lock.WithRetryWindow].
// Nodes must not be replicas of each other or members of one cluster.
//
// To enable persistence, run CONFIG SET appendonly yes and CONFIG SET
// appendfsync always, and wait until INFO persistence shows that the rewrite
// has finished. Then add both settings to the configuration file or the server's
// arguments. If you add them before that, a node that has data restarts empty.
//
// If the protected resource can check a fence, a single server with fencing is
// simpler and safer. Choose Redlock for availability, when waiting for one
// server to recover costs more than running three or five. For both sides of
// the debate, see Martin Kleppmann, "How to do distributed locking" (2016), and
// Salvatore Sanfilippo, "Is Redlock safe?" (2016).
//
// # Waiting
//
// Waiting processes queue on one of the nodes. After a release, the first
// process in that queue starts its vote before the others, so waiters are
// normally served in order of arrival. The order is best effort, because only a
// vote decides who holds the lock. Under constant contention, a process that
// cannot reach the queue's node gets the lock about once a second.
//
// To choose the node, a waiter considers the nodes that reply about as fast as
// a quorum does, and joins the longest queue among them. If all queues are
// empty, it uses the node on which its process last found a queue, or else the
// node whose address sorts first. Processes that know the nodes by different
// addresses may need a second or two to agree on one node.
//
// # Votes
//
// A vote sends one command to every node concurrently, and ends as soon as a
// quorum decides it. The timeout per node is a twentieth of the TTL, clamped to
// between 250 ms and one second, and never more than half the TTL. If
// concurrent votes split the nodes, all contenders roll back and retry after a
// random delay, so one wins even if each makes a single attempt. Two contenders
// need about three votes in total, and twenty need about six each.
//
// If a quorum has replied and some nodes have another token, the contender
// abandons its vote early, so that another contender can win. But if the other
// token does not go away and a slow node could decide the vote, the contender
// waits for that node, in proportion to the node's recent latency and up to the
// timeout. So a lock is not refused just because a node on which it is free is
// far away.
//
// If the token that blocks a vote is on less than a quorum, as when the holder's
// other nodes are down, it may belong to a slow vote. The contender returns
// ErrHeld only if it has seen that token for 100 ms, and still finds it after rolling
// back its own vote. Even so, every contender can get ErrHeld if the replies
// to two of them are a few hundred milliseconds late.
//
// A server listed under two addresses would vote twice. To detect that, votes
// use a longer script until all nodes are known to be distinct. Up to
// three of these votes also wait for consistently slow nodes.
//
// A renewal counts the nodes that currently hold the token. If they form a
// quorum, the token is restored on nodes that lost it. If a quorum has lost it,
// the lock is lost.
//
// # Errors
//
// A failed acquire can match several errors, so test for ErrNoQuorum before
// lock.ErrUnknown:
//
//   - [lock.ErrHeld]: another token has a quorum, or keeps blocking the vote.
//   - [ErrNoQuorum]: too few nodes replied. If the others have just restarted, the
//     error also matches [lock.ErrGracePeriod].
//   - [ErrSplit]: the votes stayed split for about a second, so the lock may be
//     free. With [lock.WithRetryWindow], a Try call goes on voting.
//   - [lock.ErrUnknown]: the outcome is unknown. Either the context ended
//     first, or so many replies are missing that a quorum may have the token,
//     or the replies came too late to use the lease, or an earlier vote of this
//     Locker is still being rolled back.
//
// [NodeErrors] returns the error of each node. Keys that a failed acquire may
// have set, even through delayed commands, are deleted in the background.
// [lock.Locker.Wait] waits for that.
//
// # Claims
//
// A claim that is longer than the Locker's TTL takes two round trips: a vote
// with the Locker's TTL, and a renewal with the claim's TTL. Claim waits for
// the vote of every responsive node, so that the claim survives the loss of
// a node even if the process exits at once. Such a claim is therefore as slow
// as the farthest node. A node that has just stopped replying delays it by
// eight round trips or 50 ms, whichever is longer, or by the node's timeout if
// it has never replied. The delay is at most a second. Other calls return with
// a majority, so call [lock.Locker.Wait] before the process exits.
//
// # Once
//
// A job is done when a quorum of nodes has its done mark. Only then does Once
// return nil, and only then do later calls return [lock.ErrDone]. A mark on a
// minority of the nodes does not keep the job from running again. If nodes with
// the mark are down and the rest cannot decide, the job does not run: Once
// waits for them, and TryOnce fails without ErrDone.
//
// # Break
//
// Break and BreakNow act on the token that holds a quorum, and leave other
// tokens alone. If no token is seen on a quorum, they act on whatever each node
// holds.
//
// # Fences
//
// Each node has its own fence counter, and the holder's fence is the highest
// value that the nodes return. Unless a quorum has returned that value, a
// second round trip writes it to a quorum of the nodes that have the token,
// before the lock is granted. Fences may skip numbers. They increase strictly
// as long as no node of the last such quorum loses its counter.
//
// With [lock.WithClockFencing], acquiring always takes two round trips. Fences
// then also increase after a loss of data, within the limits of that option and
// provided that the nodes' clocks agree.
//
// [glossary]: https://github.com/lock/lock/blob/main/docs/glossary.md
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
	"github.com/lock/lock/internal/transport"
)

// New returns a Locker on a quorum of independent nodes. It accepts the same
// clients as [lock.New] and does no I/O. All processes must use the same nodes,
// in any order.
//
// New panics if the number of nodes is not an odd number from 3 to 15, if a
// node is nil, not comparable or listed twice, or if lock.New would. Two
// addresses for one server are detected only in use, normally by the first
// acquire that would count both. From then on, every acquire fails at once with
// an error that names both.
//
// Use the same database number on all nodes. One server under two addresses and
// with two database numbers is never detected, because the databases share no
// keys, and it gets two votes.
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
		if c, ok := transport.Unwrap(n).(*redis.Client); ok {
			q.ids.names[i] = c.Options().Addr
		}
	}
	return lock.NewWithStore(q, opts...)
}

// maxNodes is a generous limit: every node adds to the cost of each lock.
const maxNodes = 15

func check(nodes []redis.UniversalClient) error {
	if len(nodes) < 3 || len(nodes)%2 == 0 || len(nodes) > maxNodes {
		return fmt.Errorf("got %d nodes; need an odd number from 3 to %d", len(nodes), maxNodes)
	}
	seen := map[any]int{}
	for i, n := range nodes {
		v := reflect.ValueOf(n)
		nilPointer := v.Kind() == reflect.Pointer && v.IsNil()
		if n == nil || nilPointer {
			return fmt.Errorf("node %d is nil", i)
		}
		if !v.Comparable() {
			return fmt.Errorf("node %d is not comparable; use a pointer", i)
		}
		same := []any{n}
		if c, ok := n.(*redis.Client); ok && c.Options().Addr != sentinelAddr {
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

// sentinelAddr is the placeholder address of a go-redis Sentinel client.
const sentinelAddr = "FailoverClient"

var (
	// ErrNoQuorum means that too many nodes were unreachable or refused the
	// operation.
	ErrNoQuorum = errwrap.Sentinel("redlock: no quorum of nodes")

	// ErrSplit means that a quorum replied to an acquire but no token had a
	// majority: contenders collided repeatedly, or crashed during a vote.
	ErrSplit = errwrap.Sentinel("redlock: the vote was split")
)

// NodeError is the error of one node. See [NodeErrors].
type NodeError struct {
	// Node is the node's index in the slice that was passed to New.
	Node int

	// Err is the error of the command on that node.
	Err error
}

// Error returns the node's index and error message.
func (e *NodeError) Error() string { return fmt.Sprintf("node %d: %v", e.Node, e.Err) }

// Unwrap returns Err.
func (e *NodeError) Unwrap() error { return e.Err }

// NodeErrors returns the per-node errors in err, in node order, or nil if it
// has none. errors.As on err finds the first of them. errors.Is and errors.As
// also examine the errors that they wrap, except that ErrHeld, ErrDone, ErrLost,
// ErrUnknown and ErrGracePeriod match only if they apply to the lock as a whole.
func NodeErrors(err error) []*NodeError {
	var all nodeErrors
	errors.As(err, &all)
	return all
}

// nodeErrors combines the errors of several nodes.
type nodeErrors []*NodeError

// Error joins the messages.
func (es nodeErrors) Error() string {
	texts := make([]string, len(es))
	for i, e := range es {
		texts[i] = e.Error()
	}
	return strings.Join(texts, "; ")
}

// Is reports whether any node's error matches target. Sentinels that describe
// the whole lock never match.
func (es nodeErrors) Is(target error) bool {
	switch target {
	case driver.ErrHeld, driver.ErrDone, driver.ErrLost, driver.ErrUnknown, driver.ErrGracePeriod:
		return false
	}
	return slices.ContainsFunc(es, func(e *NodeError) bool { return errors.Is(e, target) })
}

// As finds the first node error, or error wrapped by one, that matches target. As in Is,
// one node's pause is not that of the lock.
func (es nodeErrors) As(target any) bool {
	if _, ok := target.(**driver.GracePeriodError); ok {
		return false
	}
	return slices.ContainsFunc(es, func(e *NodeError) bool { return errors.As(e, target) })
}
