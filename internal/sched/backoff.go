// Package backoff decides how long to pause between two tries.
package sched

import (
	"context"
	"math/rand/v2"
	"time"
)

const (
	shortest = 5 * time.Millisecond
	longest  = 250 * time.Millisecond // of one who has to ask again
	inLine   = 500 * time.Millisecond // of one who only makes sure of its place
	behind   = 50 * time.Millisecond  // of one behind a holder that tells nobody

	inFront       = 10                   // how many in line are
	perPlace      = 2 * time.Millisecond // how much longer one in line pauses for each before it
	longestInLine = 5 * time.Second

	// Fallback is the longest pause of one who is told of releases: some releases tell nobody.
	FallbackInterval = time.Second
)

// Backoff is the pause between two tries. It grows from try to try, and is random, so that waiters do not march in step. The
// zero value is ready.
type Backoff struct{ next time.Duration }

// Next returns how long to sleep before the next try, when nobody tells of a release. A positive remaining is how long the
// holder's lease lasts unless it is renewed: there is no use in sleeping longer.
func (p *Backoff) Next(remaining time.Duration) time.Duration {
	if p.next == 0 {
		p.next = shortest
	}
	d := p.next/2 + rand.N(p.next/2)
	p.next = min(p.next*3/2, longest)
	return atMost(d, remaining)
}

// Subscribed is Next for one who is told of releases.
func (p *Backoff) Subscribed(remaining time.Duration) time.Duration {
	return atMost(FallbackInterval-rand.N(FallbackInterval/4), remaining)
}

// Queued is Next for one who is told when it is given the lock, and has so many before it. To see whether one is still in line the server searches
// for it from the front: so the further behind one is the less often it asks, and only those in front see to it that the lock of a
// holder who has died goes on.
func (p *Backoff) Queued(ahead int, remaining time.Duration) time.Duration {
	pause := min(inLine+time.Duration(ahead)*perPlace, longestInLine)
	pause += rand.N(pause / 4)
	if ahead >= inFront {
		return pause
	}
	return atMost(pause, remaining)
}

// Polling is Next for one who waits behind a holder that tells nobody: sooner where holders change from one look to the next. There are
// twenty looks a second at most.
func (p *Backoff) Polling(changed bool, remaining time.Duration) time.Duration {
	if p.next = min(max(p.next*3/2, behind), longest); changed {
		p.next = behind
	}
	return atMost(p.next+rand.N(p.next/4), remaining)
}

func atMost(d, remaining time.Duration) time.Duration {
	if remaining > 0 {
		return min(d, remaining+time.Millisecond)
	}
	return d
}

// Sleep returns after d, or earlier when ctx ends. It tells whether ctx is still alive.
func Sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
