package bounds

// This file restates docs/guarantees.md and the comment of package transport.
// Quoted titles are their sections.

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
	noReplyLimit    = 2300 * time.Millisecond // "about two seconds"
	handshakeLimit  = 6 * time.Second
	searchLimit     = 30 * time.Second
	halfOpenDelay   = 1300 * time.Millisecond
	recoveryDelay   = 1500 * time.Millisecond // after a failover
	setupRoundTrips = 5                       // for a handshake, and to load a script
	busyPoolParts   = 5                       // of which the library gets one
)

// isOutage reports whether the callers' locks have no working server or quorum.
func (c cell) isOutage() bool {
	return c.fault == hung || c.fault == paused || c.fault == refusing || c.condition == condition{cluster, oneFrozen}
}

// isSpared reports whether a role uses another shard than the callers.
func (c cell) isSpared(who role) bool { return c.topology == cluster && who != callers }

// reachable reports whether a role's commands can get replies.
func (c cell) reachable(who role) bool {
	if c.fault == failover {
		return c.isSpared(who) || c.callOf(who).waits
	}
	return !c.keepsDeadConnections() && (c.isSpared(who) || !c.isOutage() && c.fault != exhausted)
}

// keepsDeadConnections reports whether single commands fill the pool of a client
// that offers no way to close their connections ("Limits").
func (c cell) keepsDeadConnections() bool {
	return c.condition == condition{cluster, halfOpen} && c.client == defaultClient &&
		(c.caller == lockerPerCall || c.caller == fewLockers || c.call.keepsLimit ||
			c.caller == usedLocker && c.call.neverBatched)
}

// bound returns how long a call may take.
func (c cell) bound(who role) time.Duration {
	call := c.callOf(who)
	switch { // "Time limits"
	case c.deadline(who) > 0 && call.commands > 1:
		return c.deadline(who) + 100*time.Millisecond
	case c.deadline(who) > 0:
		return c.deadline(who) + afterDeadline
	case call.maxWait > 0:
		return call.maxWait + afterDeadline
	case c.topology == cluster && call == list && c.fault != slow:
		return searchLimit // it reloads the slot map
	case c.topology == quorum && call.everyNode && c.fault != slow:
		return time.Duration(max(call.commands, 1)) * c.timeToFail(call)
	case c.reachable(who):
		return c.timeToServe(who)
	}
	return c.timeToFail(call)
}

// timeToFail returns how long a call that does not wait may go without a reply.
func (c cell) timeToFail(call *call) time.Duration {
	connects := c.caller == newLocker || c.caller == lockerPerCall && c.topology == quorum
	if connects && !call.holder && (c.fault == hung || c.fault == oneFrozen || c.fault == failover) {
		return noReplyLimit + handshakeLimit
	}
	if c.fault == exhausted && call.strict && c.caller == fewLockers && c.load == slices.Max(loads) {
		return noReplyLimit + handshakeLimit // their pipelines overflow into the main pool ("Limits")
	}
	if c.fault == paused && c.call.strict && c.caller == fewLockers {
		return noReplyLimit + 2*time.Second // both tries may wait for a connection from the full pool
	}
	if c.fault == paused && !call.holder {
		return noReplyLimit + time.Second // for a connection from the full pool
	}
	return noReplyLimit
}

// timeToServe returns twice the time that plain commands need on the client's
// pool ("Overload"). Dead connections may delay each command.
func (c cell) timeToServe(who role) time.Duration {
	own := max(c.callOf(who).commands, 1)
	all := c.load * (max(c.call.commands, 1) + c.call.background)
	roundTrip := fastRoundTrip
	switch c.fault {
	case slow:
		roundTrip = slowRoundTrip
	case busy:
		roundTrip, all = busyRoundTrip, all+own*busyGoroutines
	}
	if c.isSpared(who) && c.call != list { // which scans every shard
		all = 0
	}
	d := 2 * time.Duration(own*setupRoundTrips+all/poolSize()) * roundTrip
	if c.fault == busy && c.call.neverBatched { // the load gets only its share of the pool, instead of half
		d += time.Duration((busyPoolParts-2)*c.load/poolSize()) * roundTrip
	}
	if c.fault == halfOpen {
		d += time.Duration(own) * halfOpenDelay
		d += time.Duration(min(all, loads[1])) * roundTrip // the first retries may share one new connection
	}
	if c.fault == failover && !c.isSpared(who) {
		d += failoverTime + recoveryDelay
	}
	if c.fault == replaced && !c.isSpared(who) {
		d += recoveryDelay
	}
	if c.condition == (condition{quorum, oneFrozen}) && c.callOf(who).longClaim {
		d += ttl / 20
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
	case call.maxWait > 0:
		return !c.reachable(who) || c.timeToServe(who) > call.maxWait
	case c.fault == replaced:
		return call.reportsDoubt && is(lock.ErrUnknown) // it was written to a closed connection
	case c.reachable(who):
		return c.fault == halfOpen && (call.reportsDoubt || c.topology == quorum && !call.waits && !call.holder)
	}
	return c.topology != quorum || is(redlock.ErrNoQuorum) || is(lock.ErrUnknown)
}

// violations returns the rules that r breaks.
func (c cell) violations(r result) (found []string) {
	if r.Lost > 0 {
		found = append(found, fmt.Sprintf("%d held locks were lost", r.Lost))
	}
	if c.checksOnlyHeldLocks() {
		return found
	}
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
	return found
}
