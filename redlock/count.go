package redlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
)

// count groups the nodes of a vote by their responses.
type count struct {
	need      int
	pending   set        // nodes that have not replied
	responses []response // indexed by node
	yes       set
	held      set
	lost      set
	unknown   set
	refused   set // nodes that failed and certainly changed nothing
	mine      set // nodes that hold an earlier token of ours, pending rollback
}

// response is one node's reply or error.
type response struct {
	reply result
	err   error
}

// newCount returns a count that awaits the replies of nodes.
func (q *quorum) newCount(nodes set) count {
	return count{need: q.need, pending: nodes, responses: make([]response, len(q.nodes))}
}

func (c *count) add(i int, reply result, err error) {
	c.responses[i] = response{reply, err}
	c.pending.remove(i)
	switch {
	case err == nil:
		c.yes.add(i)
	case err == errOwnToken:
		c.mine.add(i)
	case errors.Is(err, driver.ErrHeld):
		c.held.add(i)
	case errors.Is(err, driver.ErrLost):
		c.lost.add(i)
	case errors.Is(err, driver.ErrUnknown):
		c.unknown.add(i)
	default:
		c.refused.add(i)
	}
}

// done reports whether pending replies can no longer change the outcome.
func (c *count) done() bool {
	no := (c.held | c.lost).len()
	open := c.pending.len()
	errorKnown := no >= c.need || no+open < c.need
	return c.won() || (c.unwinnable() && errorKnown)
}

// unwinnable reports whether a quorum is out of reach.
func (c *count) unwinnable() bool { return c.yes.len()+c.pending.len() < c.need }

// contested reports whether both this token and others have votes, so that an
// early rollback may let another contender win. A quorum must have replied:
// a vote that ends sooner fails with ErrNoQuorum, and is not retried.
func (c *count) contested() bool { return (c.held|c.mine) != 0 && c.yes != 0 && c.quorumReplied() }

// refusedForNow reports whether a release failed with retryable errors, and no
// node that has replied can have deleted the key.
func (c *count) refusedForNow() bool {
	return c.unwinnable() && c.lost.len() < c.need && (c.yes|c.unknown) == 0 && !c.permanent()
}

// won reports whether a quorum succeeded.
func (c *count) won() bool { return c.yes.len() >= c.need }

// errs returns the errors of the nodes, or nil.
func (c *count) errs() error {
	var errs nodeErrors
	for i, a := range c.responses {
		if a.err != nil {
			errs = append(errs, &NodeError{i, unmarked(a.err)})
		}
	}
	if errs == nil {
		return nil
	}
	return errs
}

// unmarked strips driver.Permanent, which applies to the node but not
// necessarily to the quorum.
func unmarked(err error) error {
	if driver.IsPermanent(err) {
		if inner := errors.Unwrap(err); inner != nil {
			return inner
		}
	}
	return err
}

// wrap appends the errors of the nodes to err.
func (c *count) wrap(err error) error {
	if errs := c.errs(); errs != nil {
		return fmt.Errorf("%w: %w", err, errs)
	}
	return err
}

// permanent reports whether permanent errors rule out a quorum.
func (c *count) permanent() bool {
	n := 0
	for _, a := range c.responses {
		if driver.IsPermanent(a.err) {
			n++
		}
	}
	return n > len(c.responses)-c.need
}

// noQuorum returns the error for a vote in which too few nodes took part.
func (c *count) noQuorum() error {
	err := c.wrap(ErrNoQuorum)
	if c.permanent() {
		return driver.Permanent(err)
	}
	return err
}

// undecided returns the error for a vote that was cut short. The cause of ctx
// is printed but not wrapped: the caller chooses it, and it may match a lock
// sentinel.
func (c *count) undecided(ctx context.Context) error {
	err := fmt.Errorf("%w: no quorum of replies: %w", driver.ErrUnknown, cmp.Or(ctx.Err(), errTooSlow))
	if cause := context.Cause(ctx); cause != ctx.Err() {
		err = fmt.Errorf("%w (%v)", err, cause)
	}
	return c.wrap(err)
}

// errOwnToken replaces the error of a node that holds an earlier token of ours,
// which says nothing about who holds the lock.
var errOwnToken = fmt.Errorf(
	"%w: an earlier vote of this process is still being rolled back", driver.ErrUnknown)

var errTooSlow = errwrap.Timeoutf("nodes are too slow")

// acquireError returns the error for a failed acquire vote.
func (c *count) acquireError(ctx context.Context) error {
	switch {
	case c.doneMarks() >= c.need:
		return c.wrap(driver.ErrDone)
	case c.maxHolderVotes() >= c.need:
		return c.wrap(driver.ErrHeld)
	case !c.done() && ctx.Err() != nil:
		return c.undecided(ctx)
	case c.mine != 0 && c.quorumReplied():
		return c.wrap(driver.ErrUnknown) // the holder may be our earlier token
	case c.split():
		return c.wrap(ErrSplit)
	case c.unknown != 0 && (c.yes|c.unknown).len() >= c.need: // we may hold a quorum until the rollback
		return fmt.Errorf("%w: %w", driver.ErrUnknown, c.noQuorum())
	}
	if pause := c.decidingPause(); pause != nil {
		return fmt.Errorf("%w: %w", pause, c.noQuorum()) // the nodes' errors give the cause
	}
	return c.noQuorum()
}

// decidingPause returns the pause of a restarted node that has to end before a quorum
// can vote. It returns nil if the end of all pauses would not be enough.
func (c *count) decidingPause() *driver.GracePeriodError {
	var pauses []*driver.GracePeriodError
	for _, a := range c.responses {
		if pause, ok := errors.AsType[*driver.GracePeriodError](a.err); ok {
			pauses = append(pauses, pause)
		}
	}
	lacking := c.need - (c.yes | c.held | c.mine | c.pending).len()
	if lacking < 1 || lacking > len(pauses) {
		return nil
	}
	slices.SortFunc(pauses, func(a, b *driver.GracePeriodError) int { return cmp.Compare(a.Remaining, b.Remaining) })
	return pauses[lacking-1]
}

// doneMarks returns how many nodes have a done mark. The tokens may differ:
// each mark stands for a run that succeeded.
func (c *count) doneMarks() (n int) {
	for _, a := range c.responses {
		if errors.Is(a.err, driver.ErrDone) {
			n++
		}
	}
	return n
}

// mayBeDone reports whether some nodes have a done mark, and the pending replies
// decide whether a quorum has.
func (c *count) mayBeDone() bool {
	marks := c.doneMarks()
	return marks > 0 && marks < c.need && marks+c.pending.len() >= c.need
}

// split reports whether a quorum replied without agreeing on a holder.
func (c *count) split() bool {
	return c.quorumReplied() && c.maxHolderVotes() < c.need && c.doneMarks() < c.need
}

// quorumReplied reports whether a quorum either granted the key or found it
// held.
func (c *count) quorumReplied() bool { return (c.yes | c.held | c.mine).len() >= c.need }

// mayBeSplit reports whether both this token and others have votes, and the
// pending replies decide between a split vote and ErrNoQuorum.
func (c *count) mayBeSplit() bool {
	others := c.held | c.mine
	possible := (c.yes | others | c.pending).len() >= c.need
	return c.yes != 0 && others != 0 && possible && !c.quorumReplied()
}

// own returns the nodes that already had the token.
func (c *count) own() (nodes set) {
	for i, a := range c.responses {
		if c.yes.has(i) && a.reply.AlreadyOurs {
			nodes.add(i)
		}
	}
	return nodes
}

// maxHolderVotes returns the most nodes that any other token holds.
func (c *count) maxHolderVotes() (most int) {
	holders := map[string]int{}
	for i, a := range c.responses {
		if c.held.has(i) { // unidentified holders count as one
			holders[a.reply.Holder]++
			most = max(most, holders[a.reply.Holder])
		}
	}
	return most
}

// leaseError returns the error for a failed vote on an existing lease: ErrLost
// if a quorum lacks the token, otherwise ErrUnknown or ErrNoQuorum.
func (c *count) leaseError(ctx context.Context) error {
	switch {
	case c.lost.len() >= c.need:
		return c.wrap(c.brokenOr(driver.ErrLost))
	case !c.done() || c.unknown != 0 || c.yes != 0: // it may have taken effect on some nodes
		return c.undecided(ctx)
	default:
		return c.noQuorum()
	}
}

// brokenOr returns the first node error that matches ErrBroken, or else err.
func (c *count) brokenOr(err error) error {
	for _, a := range c.responses {
		if errors.Is(a.err, driver.ErrBroken) {
			return a.err
		}
	}
	return err
}

// heldBy returns the remaining time and, if all nodes that found the key held
// name the same holder, that holder.
func (c *count) heldBy() (r driver.AcquireReply) {
	r.Remaining = c.remaining()
	if c.mine != 0 {
		return r
	}
	for i, a := range c.responses {
		if !c.held.has(i) {
			continue
		}
		disagrees := r.Holder != "" && r.Holder != a.reply.Holder
		if a.reply.Holder == "" || disagrees {
			return driver.AcquireReply{Remaining: r.Remaining}
		}
		r.Holder = a.reply.Holder
		r.Owner = a.reply.Owner
		r.Since = a.reply.Since
	}
	return r
}

// remaining returns the time until enough keys expire to make a quorum
// possible, or zero if unknown.
func (c *count) remaining() time.Duration {
	var ends []time.Duration
	for i, a := range c.responses {
		if c.held.has(i) && a.reply.Remaining > 0 {
			ends = append(ends, a.reply.Remaining)
		}
	}
	lacking := c.need - c.yes.len()
	if lacking > len(ends) {
		return 0
	}
	slices.Sort(ends)
	return ends[lacking-1]
}

// highest returns the highest fence and the number of nodes that returned it.
func (c *count) highest() (f int64, agree int) {
	for i, a := range c.responses {
		switch {
		case !c.yes.has(i) || a.reply.Fence < f:
		case a.reply.Fence > f:
			f, agree = a.reply.Fence, 1
		default:
			agree++
		}
	}
	return f, agree
}

// listeners returns the highest listener count. If that is zero and any count is
// unknown, it returns -1.
func (c *count) listeners() int {
	least, most := 0, 0
	for i, a := range c.responses {
		if c.yes.has(i) {
			least, most = min(least, a.reply.listeners), max(most, a.reply.listeners)
		}
	}
	if most == 0 && least < 0 {
		return -1
	}
	return most
}
