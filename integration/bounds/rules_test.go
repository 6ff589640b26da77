package bounds

// This file restates docs/guarantees.md. Quoted titles are its sections.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lock/lock"
	"github.com/lock/lock/redlock"
)

const (
	afterDeadline   = 20 * time.Millisecond
	aboutTwoSeconds = 2300 * time.Millisecond
	handshakeLimit  = 6 * time.Second
	setupRoundTrips = 5 // for a handshake, and to load a script
)

// isOutage reports whether the callers' locks have no working server or quorum.
func (c cell) isOutage() bool {
	return c.fault == hung || c.fault == refusing || c.condition == condition{cluster, oneFrozen}
}

// isSpared reports whether a role uses another shard than the callers.
func (c cell) isSpared(who role) bool { return c.topology == cluster && who != callers }

// reachable reports whether a role's commands can get replies.
func (c cell) reachable(who role) bool {
	return c.isSpared(who) || !c.isOutage() && c.fault != exhausted
}

// bound returns how long a call may take.
func (c cell) bound(who role) time.Duration {
	call := c.callOf(who)
	switch { // "Cancellation" and "Time to connect"
	case c.deadline(who) > 0 && call.commands > 1:
		return c.deadline(who) + 100*time.Millisecond
	case c.deadline(who) > 0:
		return c.deadline(who) + afterDeadline
	case call.maxWait > 0:
		return call.maxWait + afterDeadline
	case c.reachable(who):
		return c.timeToServe(who)
	case c.caller == newLocker && !call.holder && (c.fault == hung || c.fault == oneFrozen):
		return aboutTwoSeconds + handshakeLimit // only this client has room for a new connection
	}
	return aboutTwoSeconds
}

// timeToServe returns twice the time that plain commands need on the client's
// pool ("Overload"). Dead connections may add a second to each command.
func (c cell) timeToServe(who role) time.Duration {
	roundTrip, own, all := fastRoundTrip, max(c.callOf(who).commands, 1), c.load*max(c.call.commands, 1)
	if c.fault == slow {
		roundTrip = slowRoundTrip
	}
	if c.isSpared(who) {
		all = 0
	}
	d := 2 * time.Duration(own*setupRoundTrips+all/poolSize()) * roundTrip
	if c.fault == halfOpen {
		d += time.Duration(own) * aboutTwoSeconds / 2
	}
	return d
}

// allows reports whether a call may fail with err ("Errors").
func (c cell) allows(who role, err error) bool {
	call, is := c.callOf(who), func(target error) bool { return errors.Is(err, target) }
	switch {
	case slices.ContainsFunc([]error{lock.ErrHeld, lock.ErrLost, lock.ErrNotHeld, lock.ErrStale}, is):
		return false // nobody else uses the name
	case c.fault == exhausted && is(lock.ErrUnknown):
		return false // whatever is sent gets its reply
	case c.deadline(who) > 0 && !is(lock.ErrNotMarked):
		return is(context.DeadlineExceeded) && (!c.reachable(who) || c.timeToServe(who) > c.deadline(who))
	case c.deadline(who) == 0 && (is(context.DeadlineExceeded) || is(context.Canceled)):
		return false // the caller's context has not ended
	case call.maxWait > 0:
		return !c.reachable(who) || c.timeToServe(who) > call.maxWait
	case c.reachable(who):
		return c.fault == halfOpen && call.reportsDoubt
	}
	return c.topology != quorum || is(redlock.ErrNoQuorum) || is(lock.ErrUnknown)
}

// violations returns the rules that r breaks.
func (c cell) violations(r result) (found []string) {
	for _, who := range roles {
		got, made := r.Calls[who], 1
		if who == callers {
			made = c.load
		}
		if got.Slowest > c.bound(who) {
			found = append(found, fmt.Sprintf("%s took %v; the bound is %v", who, got.Slowest, c.bound(who)))
		}
		wrong := slices.DeleteFunc(slices.Clone(got.errs), func(err error) bool { return c.allows(who, err) })
		if len(wrong) > 0 {
			found = append(found, fmt.Sprintf("%s got %d errors such as: %v", who, len(wrong), wrong[0]))
		}
		if c.isOutage() && !c.reachable(who) && got.Failed < made {
			found = append(found, fmt.Sprintf("%s succeeded without a server", who))
		}
	}
	if r.Lost > 0 {
		found = append(found, fmt.Sprintf("%d held locks were lost", r.Lost))
	}
	return found
}
