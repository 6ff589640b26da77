package lease

import (
	"time"
)

// Drift returns how far the server's clock may run ahead of the client's during
// ttl. The allowance is Redlock's (redis.io, "Distributed Locks with Redis"):
// 1% for the clocks, plus 2 ms for expiry precision and short leases.
func Drift(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }

// WithDrift returns the TTL, in whole milliseconds, of a key whose lease can be
// trusted for at least d.
func WithDrift(d time.Duration) time.Duration {
	d += Drift(0)
	d += d/99 + time.Millisecond // one percent of the result, not of d
	return (d + time.Millisecond - 1).Truncate(time.Millisecond)
}

// Instant is a reading of Go's monotonic clock together with the machine's
// total suspended time, which that clock omits.
type Instant struct {
	Time      time.Time
	Suspended time.Duration
}

// Now returns the current Instant. Call it before sending a command, so that
// the server can only start the TTL later.
func Now() Instant { return Instant{Suspended: SuspendedAtLeast(), Time: time.Now()} }

// OrAt returns m with its time replaced by sent, unless sent is zero. sent is
// when the command was really written, perhaps after waiting for a connection.
// A suspension in between counts against the lease, which is the safe side.
func (m Instant) OrAt(sent time.Time) Instant {
	if !sent.IsZero() {
		m.Time = sent
	}
	return m
}

// InDoubt counts a token's acquire commands whose outcome is unknown. Each may
// have taken the key, or may still do so.
type InDoubt struct {
	Sends int
	Last  time.Time // upper bound on the send time of the last one
}

// Add counts a command that returned at the given time. That is used rather than
// its start, because the command may have waited in the process before it was
// sent.
func (u *InDoubt) Add(returned time.Time) { u.Sends, u.Last = u.Sends+1, returned }
