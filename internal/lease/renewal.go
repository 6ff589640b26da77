package lease

import (
	"errors"
	"math/rand/v2"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
)

const (
	// A lease is renewed when a third of its TTL is over, and again after a ninth while no answer comes: six times in a lease.
	renewAfter = 3
	againAfter = 9

	// raiseAfter is when a short grant from the queue is renewed to the TTL. The
	// delay spares brief critical sections a command.
	raiseAfter = 10 * time.Millisecond
)

// RenewalSlack returns how much earlier than planned the lease is renewed if that is together with others. Else each would take a pipeline
// of its own, and a client sends few at a time.
func (l *Lease) RenewalSlack() time.Duration { return min(l.Terms.TTL/30, 100*time.Millisecond) }

// renewAt returns when to renew after a command that left then: when a third of the time is over, or a little earlier at random, so
// that neither processes nor very many leases stay together.
func (l *Lease) renewAt(sent time.Time) time.Time {
	if l.lasts < l.Terms.TTL {
		return time.Now().Add(raiseAfter)
	}
	return sent.Add(l.lasts/renewAfter - rand.N(l.lasts/30))
}

// planLocked sets the time of the next renewal.
func (l *Lease) planLocked(at time.Time) {
	if l.ended == nil {
		l.watch.Renewals.Put(&l.renewal, at)
	}
}

// Renewal returns what to send for the lease now, if anything, and plans the next try in case no answer comes. suspended is what
// clock.AtMost says.
func (l *Lease) Renewal(at time.Time, suspended time.Duration) (r driver.RenewRequest, ok bool) {
	l.mu.Lock()
	defer l.unlock()
	l.checkLocked(suspended)
	if l.ended != nil {
		return r, false
	}
	if l.holder.cancel != nil && l.holder.handle.Value() == nil {
		l.loseLocked(errForgotten)
		return r, false
	}
	if l.atMaxHoldLocked() {
		return r, false
	}
	r = l.renewRequest()
	r.TTL, r.Unanswered = l.ttlLocked(at), l.unanswered
	l.unanswered++
	l.mayLastLocked(at, r.TTL)
	l.planLocked(at.Add(l.lasts / againAfter))
	return r, true
}

// RenewRequest begins a request that makes the key last for ttl.
func (l *Lease) RenewRequest(ttl time.Duration) driver.RenewRequest {
	r := l.renewRequest()
	r.TTL = ttl
	return r
}

func (l *Lease) renewRequest() driver.RenewRequest {
	return driver.RenewRequest{Key: l.Key, Token: l.Token, Owner: l.Terms.Owner, Held: l.Active}
}

// ttlLocked is the TTL that a renewal at that time may give to the lease.
func (l *Lease) ttlLocked(at time.Time) time.Duration {
	if l.holder.until.IsZero() {
		return l.Terms.TTL
	}
	return min(l.Terms.TTL, l.holder.until.Sub(at).Truncate(time.Millisecond))
}

// atMaxHoldLocked tells whether the lease reaches as far as WithMaxHold lets renewals carry it.
func (l *Lease) atMaxHoldLocked() bool {
	until := l.holder.until
	return !until.IsZero() && !l.deadline.Before(until.Add(-Drift(l.Terms.TTL)))
}

// Renewed accounts for how a renewal has ended that left at sent. An answer counts whenever it comes.
func (l *Lease) Renewed(sent Instant, ttl time.Duration, err error) {
	switch {
	case err == nil:
		if l.Confirm(sent, ttl) == nil {
			l.plan(sent.Time)
		}
	case errors.Is(err, driver.ErrLost):
		l.MarkLost(err)
	default:
		l.failed(sent, err)
	}
}

// Confirm accounts for a command that left at sent, after which the server keeps the key for at least ttl. The deadline never
// moves back. A lease that has ended is not revived: then Confirm returns how it has ended.
func (l *Lease) Confirm(sent Instant, ttl time.Duration) error {
	l.mu.Lock()
	defer l.unlock()
	l.checkAnsweredLocked()
	if l.ended != nil {
		return l.ended
	}
	l.unanswered = 0
	if sent.Time.After(l.confirmed) {
		l.confirmed = sent.Time
		l.failures, l.failure = 0, nil
	}
	if d := sent.Time.Add(ttl - Drift(ttl)); d.After(l.deadline) {
		l.deadline, l.suspended, l.lasts = d, sent.Suspended, l.Terms.TTL
		l.watch.Alarms.Put(&l.alarm, d)
	}
	return nil
}

// plan sets the time of the renewal after one that left at sent, unless a later one was confirmed.
func (l *Lease) plan(sent time.Time) {
	l.mu.Lock()
	defer l.unlock()
	if !l.confirmed.After(sent) {
		l.planLocked(l.renewAt(sent))
	}
}

// failed plans the next try after one of no avail: soon, then with growing pauses, but again sooner near the deadline.
func (l *Lease) failed(sent Instant, err error) {
	l.mu.Lock()
	defer l.unlock()
	if l.confirmed.After(sent.Time) { // a later one has worked
		return
	}
	if !errors.Is(err, driver.ErrUnknown) {
		l.unanswered = 0
	}
	l.failure = errwrap.Background(err)
	least := l.lasts / 60
	pause := min(least<<l.failures, l.lasts/6, max(time.Until(l.deadline)/3, least))
	l.failures = min(l.failures+1, 8) // far beyond the longest pause, and no overflow
	l.planLocked(time.Now().Add(pause/2 + rand.N(pause/2)))
}
