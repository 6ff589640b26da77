// Package sched provides timing for retries and background work.
//
// [Backoff] computes the delay between attempts, [TimerQueue] serves many
// deadlines with one timer, and [Counter] waits for work in progress. [Sweeper]
// uses the last two to retry cleanup tasks. None of them keeps a goroutine
// while idle. [Concurrently] runs a bounded number of calls in parallel.
package sched

import (
	"math/rand/v2"
	"time"
)

const (
	minDelay       = 5 * time.Millisecond
	minQueuedDelay = 500 * time.Millisecond // for Queued
	minPollDelay   = 50 * time.Millisecond  // for Polling

	frontWaiters   = 10                   // this many waiters also wake at lease expiry
	delayPerWaiter = 2 * time.Millisecond // added for each waiter ahead
	maxQueuedDelay = 5 * time.Second

	// MaxDelay is where the delays of Next and Polling stop growing.
	MaxDelay = 250 * time.Millisecond

	// FallbackInterval is the longest delay of a waiter that subscribes to
	// releases. It still has to poll, because not every release is published.
	FallbackInterval = time.Second
)

// Backoff computes the delay between attempts. Delays are randomized so that
// waiters do not retry in step. The zero value is ready to use.
type Backoff struct{ next time.Duration }

// Next returns an exponentially growing delay, for a caller that gets no
// notifications. If remaining is positive, it is the time until the holder's
// lease expires, and caps the delay.
func (b *Backoff) Next(remaining time.Duration) time.Duration {
	if b.next == 0 {
		b.next = minDelay
	}
	d := b.next/2 + rand.N(b.next/2)
	b.next = min(b.next*3/2, MaxDelay)
	return capAtExpiry(d, remaining)
}

// Subscribed returns the delay for a waiter that subscribes to releases.
func (b *Backoff) Subscribed(remaining time.Duration) time.Duration {
	return capAtExpiry(FallbackInterval-rand.N(FallbackInterval/4), remaining)
}

// Queued returns the delay before a queued waiter checks its entry, given the
// number of waiters ahead. The server searches the queue from the front, so
// waiters further back check less often. Only those near the front wake when
// the lease expires, to recover the lock from a dead holder. They do so in
// their order, so that the first usually takes the lock itself.
func (b *Backoff) Queued(ahead int, remaining time.Duration) time.Duration {
	delay := min(minQueuedDelay+time.Duration(ahead)*delayPerWaiter, maxQueuedDelay)
	delay += rand.N(delay / 4)
	if ahead >= frontWaiters || remaining <= 0 {
		return delay
	}
	return capAtExpiry(delay, remaining+time.Duration(ahead)*delayPerWaiter)
}

// Polling returns the delay for a waiter whose holder does not publish its
// release. The delay grows, and resets if the holder has changed since the last
// poll. Unless remaining caps it, it allows at most twenty polls a second.
func (b *Backoff) Polling(changed bool, remaining time.Duration) time.Duration {
	b.next = min(max(b.next*3/2, minPollDelay), MaxDelay)
	if changed {
		b.next = minPollDelay
	}
	return capAtExpiry(b.next+rand.N(b.next/4), remaining)
}

func capAtExpiry(d, remaining time.Duration) time.Duration {
	if remaining > 0 {
		return min(d, remaining+time.Millisecond)
	}
	return d
}
