package redlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lock/lock/driver"
)

// count is the state of a vote.
type count struct {
	need    int
	open    set      // nodes that have not answered
	answers []answer // of the others
	yes     set
	held    set
	lost    set
	unknown set
	refused set // nodes that have certainly not done it, for a reason of their own
	mine    set // nodes that have an earlier token of ours, which is being given back
}

// answer is what one node said.
type answer struct {
	reply report
	err   error
}

func (c *count) add(i int, reply report, err error) {
	c.answers[i] = answer{reply, err}
	c.open.remove(i)
	switch {
	case err == nil:
		c.yes.add(i)
	case err == errMine:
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

// done tells whether the answers to come can change nothing.
func (c *count) done() bool {
	no, open := (c.held | c.lost).len(), c.open.len()
	return c.yes.len() >= c.need || c.hopeless() && (no >= c.need || no+open < c.need)
}

// hopeless tells whether the answers to come can bring no quorum.
func (c *count) hopeless() bool { return c.yes.len()+c.open.len() < c.need }

// contested tells whether others have votes as well, so that it may help them to give the own ones back soon.
func (c *count) contested() bool { return (c.held|c.mine) != 0 && c.yes != 0 }

// refusedForNow tells whether a release has failed because nodes refuse it, though not for good, and no node has deleted anything,
// as far as they have answered.
func (c *count) refusedForNow() bool {
	return c.hopeless() && c.lost.len() < c.need && c.yes|c.unknown == 0 && !c.permanent()
}

// won tells whether a quorum has said yes.
func (c *count) won() bool { return c.yes.len() >= c.need }

// errs is what the nodes said that did not say yes; nil if there are none.
func (c *count) errs() error {
	var errs nodeErrors
	for i, a := range c.answers {
		if a.err != nil {
			errs = append(errs, &NodeError{i, unmarked(a.err)})
		}
	}
	if errs == nil {
		return nil
	}
	return errs
}

// unmarked is err without the mark of Permanent, which is true of the node but maybe not of the quorum.
func unmarked(err error) error {
	if driver.IsPermanent(err) {
		if inner := errors.Unwrap(err); inner != nil {
			return inner
		}
	}
	return err
}

// wrap adds what the nodes said to err.
func (c *count) wrap(err error) error {
	if errs := c.errs(); errs != nil {
		return fmt.Errorf("%w: %w", err, errs)
	}
	return err
}

// permanent tells whether waiting can't bring a quorum, as too many nodes refuse for good.
func (c *count) permanent() bool {
	n := 0
	for _, a := range c.answers {
		if driver.IsPermanent(a.err) {
			n++
		}
	}
	return n > len(c.answers)-c.need
}

// noQuorum is the error of a vote that too few nodes took part in.
func (c *count) noQuorum() error {
	if err := c.wrap(ErrNoQuorum); !c.permanent() {
		return err
	} else {
		return driver.Permanent(err)
	}
}

// undecided is the error of a vote that ctx has ended. The cause is only told: it is the caller's and may be any error, also
// one that says something of a lock.
func (c *count) undecided(ctx context.Context) error {
	err := fmt.Errorf("%w: no quorum of replies: %w", driver.ErrUnknown, cmp.Or(ctx.Err(), errTooSlow))
	if cause := context.Cause(ctx); cause != ctx.Err() {
		err = fmt.Errorf("%w (%v)", err, cause)
	}
	return c.wrap(err)
}

// errMine is what a node says that has an earlier token of ours. That is no answer to the question who holds the lock.
var errMine = fmt.Errorf("%w: an earlier vote of this process is still being rolled back", driver.ErrUnknown)

var errTooSlow = errors.New("nodes are too slow")

// refusal is the error of a failed vote on a lock.
func (c *count) refusal(ctx context.Context) error {
	switch {
	case c.kept() >= c.need:
		return c.wrap(driver.ErrDone)
	case c.oneHolder() >= c.need:
		return c.wrap(driver.ErrHeld)
	case !c.done() && ctx.Err() != nil:
		return c.undecided(ctx)
	case c.mine != 0 && c.taken():
		return c.wrap(driver.ErrUnknown) // the nodes that say "held" may mean us
	case c.split():
		return c.wrap(ErrSplit)
	case c.unknown != 0 && (c.yes|c.unknown).len() >= c.need: // a quorum may have our token until it is given back
		return fmt.Errorf("%w: %w", driver.ErrUnknown, c.noQuorum())
	default:
		return c.noQuorum()
	}
}

// kept returns how many nodes have a done mark. The tokens may differ: each mark
// stands for a run that succeeded.
func (c *count) kept() (n int) {
	for _, a := range c.answers {
		if errors.Is(a.err, driver.ErrDone) {
			n++
		}
	}
	return n
}

// mayBeDone reports whether some nodes have a done mark, and the pending replies
// decide whether a quorum has.
func (c *count) mayBeDone() bool {
	marks := c.kept()
	return marks > 0 && marks < c.need && marks+c.open.len() >= c.need
}

// split tells whether enough nodes answered, but not for one and the same.
func (c *count) split() bool { return c.taken() && c.oneHolder() < c.need && c.kept() < c.need }

// taken tells whether enough nodes answered, but said no.
func (c *count) taken() bool { return (c.yes | c.held | c.mine).len() >= c.need }

// own returns the nodes that had the token before.
func (c *count) own() (nodes set) {
	for i, a := range c.answers {
		if c.yes.has(i) && a.reply.alreadyOurs {
			nodes.add(i)
		}
	}
	return nodes
}

// oneHolder returns at how many nodes the most successful other holds the lock, as far as they tell.
func (c *count) oneHolder() (most int) {
	holders := map[string]int{}
	for i, a := range c.answers {
		if c.held.has(i) { // those that nobody has named count as one
			holders[a.reply.holder]++
			most = max(most, holders[a.reply.holder])
		}
	}
	return most
}

// loss is the error of a failed vote about a lease: lost if a quorum can't hold the token, else unknown or what the nodes
// say.
func (c *count) loss(ctx context.Context) error {
	switch {
	case c.lost.len() >= c.need:
		return c.wrap(c.brokenOr(driver.ErrLost))
	case !c.done() || c.unknown != 0 || c.yes != 0: // some nodes have done it, or may have
		return c.undecided(ctx)
	default:
		return c.noQuorum()
	}
}

// brokenOr returns what a node says that has found the lock broken, or else err.
func (c *count) brokenOr(err error) error {
	for _, a := range c.answers {
		if errors.Is(a.err, driver.ErrBroken) {
			return a.err
		}
	}
	return err
}

// heldBy tells who holds the lock at all nodes that refused it, unless they are several or not known, and for how long.
func (c *count) heldBy() (r report) {
	r.remaining = c.remaining()
	if c.mine != 0 {
		return r
	}
	for i, a := range c.answers {
		switch {
		case !c.held.has(i):
		case a.reply.holder == "" || r.holder != "" && r.holder != a.reply.holder:
			return report{remaining: r.remaining}
		default:
			r.holder, r.owner, r.since = a.reply.holder, a.reply.owner, a.reply.since
		}
	}
	return r
}

// remaining is when the vote may be won: when as many leases have ended as the quorum lacks. Zero if it is not known.
func (c *count) remaining() time.Duration {
	var ends []time.Duration
	for i, a := range c.answers {
		if c.held.has(i) && a.reply.remaining > 0 {
			ends = append(ends, a.reply.remaining)
		}
	}
	lacking := c.need - c.yes.len()
	if lacking > len(ends) {
		return 0
	}
	slices.Sort(ends)
	return ends[lacking-1]
}

// highest returns the highest fence, and how many nodes have given just that.
func (c *count) highest() (f int64, agree int) {
	for i, a := range c.answers {
		switch {
		case !c.yes.has(i) || a.reply.fence < f:
		case a.reply.fence > f:
			f, agree = a.reply.fence, 1
		default:
			agree++
		}
	}
	return f, agree
}

// listeners returns the most that a node has counted, or -1 if one does not tell.
func (c *count) listeners() int {
	most := 0
	for i, a := range c.answers {
		if c.yes.has(i) {
			if a.reply.listeners < 0 {
				return -1
			}
			most = max(most, a.reply.listeners)
		}
	}
	return most
}
