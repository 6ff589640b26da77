package lease

import (
	"time"

	"github.com/lock/lock/internal/sched"
)

// MaxDelay is how long after its send a command is still expected to arrive. Linux
// retransmits for a closed socket for under two minutes, and this leaves room for a
// client or a proxy that closes the socket late.
const MaxDelay = 4 * time.Minute

// InDoubt counts a token's acquire commands whose outcome is unknown. Each may
// have taken the key, or may still do so.
type InDoubt struct {
	Sends int
	Last  time.Time     // upper bound on the send time of the last one
	TTL   time.Duration // the longest that any of them gives the key

	// These are offsets from the first send, which use less of a waiter's stack than a time.Time.
	untilLast  time.Duration
	untilReply time.Duration // the length of the outage; zero while it lasts
}

// Add counts a command that writes the key for ttl. The command may have waited in
// the process after it began, so it was sent at most one timeout before it returned.
func (u *InDoubt) Add(began, returned time.Time, ttl time.Duration) {
	if u.Sends == 0 {
		u.untilLast = min(returned.Sub(began), sched.Timeout)
	} else {
		u.untilLast += returned.Sub(u.Last)
	}
	u.Sends, u.Last, u.TTL, u.untilReply = u.Sends+1, returned, max(u.TTL, ttl), 0
}

// Replied records a reply from Redis, which ends the outage.
func (u *InDoubt) Replied(at time.Time) {
	if u.Sends > 0 && u.untilReply == 0 {
		u.untilReply = max(u.untilLast+at.Sub(u.Last), 1)
	}
}

// Unanswered records a command without a reply, which resumes the outage.
func (u *InDoubt) Unanswered() { u.untilReply = 0 }

// MayArrive reports whether the network may deliver one of the commands after the given
// time. TCP doubles the interval between its retransmissions, so the first one after an
// outage follows within the outage's length. A quarter is added for the kernel's coarse timers.
func (u *InDoubt) MayArrive(after time.Time) bool {
	age := after.Sub(u.Last)
	if u.Sends <= 0 || age >= MaxDelay {
		return false
	}
	return u.untilReply == 0 || u.untilLast+age < 2*u.untilReply+u.untilReply/4
}
