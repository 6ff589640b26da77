package lease

import (
	"time"
)

// Drift is what the server's clock may gain on the client's within a lease of the given TTL. The allowance is the one of the
// Redlock description (redis.io, "Distributed Locks with Redis"): 1 % for the clocks, and 2 ms for the precision of expiry and
// for short leases.
func Drift(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }

// WithDrift returns the TTL, in whole milliseconds, of a key whose lease can be trusted for at least d.
func WithDrift(d time.Duration) time.Duration {
	d += Drift(0)
	d += d/99 + time.Millisecond // one percent of the result, not of d
	return (d + time.Millisecond - 1).Truncate(time.Millisecond)
}

// Instant is an instant on Go's monotonic clock, and how long the machine had been suspended by then, which that clock does not
// count.
type Instant struct {
	Time      time.Time
	Suspended time.Duration
}

// Now is called before the first byte of a command leaves: the server can only begin to count later.
func Now() Instant { return Instant{Suspended: SuspendedAtLeast(), Time: time.Now()} }

// OrAt is m or, if that is known, a later instant at which the command really left: it may have waited for a connection before.
// If the machine was suspended meanwhile, that counts against the lease, which errs on the safe side.
func (m Instant) OrAt(sent time.Time) Instant {
	if !sent.IsZero() {
		m.Time = sent
	}
	return m
}

// InDoubt counts the sends of a token whose outcome is unknown: each may have taken the key, or may do so yet.
type InDoubt struct {
	Sends int
	Last  time.Time // by when the last of them had left the process
}

// Add counts a send that has just ended. It may have waited in the process before it left, so it counts from now on.
func (u *InDoubt) Add() { u.Sends, u.Last = u.Sends+1, time.Now() }
