package fleet

import (
	"math/rand/v2"
	"slices"
	"time"
)

// These are the library's constants. The scenario fleet compares the simulation with real processes, and so shows whether they still are.
const (
	mostInLine = 10_000                  // processes for one name; others ask now and then
	askAgain   = 750 * time.Millisecond  // the shortest pause of those others; the longest is a third more
	lookAgain  = 500 * time.Millisecond  // the shortest pause of the first in line; the longest of each is a quarter more
	perPlace   = 2 * time.Millisecond    // how much longer it is for each before it
	mostPause  = 5 * time.Second         // up to this
	inFront    = 10                      // who sees to it that the lock of a holder who has died goes on
	givenFor   = 1600 * time.Millisecond // the grant to an older waiter, until it claims the rest
	newFor     = 2 * time.Second         // how long a waiter is given its whole TTL instead
	hearsFor   = time.Second             // how long a subscription outlives its use
	openEvery  = 2 * time.Second         // how often a lock with a line is left free, for clients of other libraries,
	openFor    = 40 * time.Millisecond   // and how long
)

// run is a Fleet at work.
type run struct {
	Fleet
	Result
	loop
	names []name
	dice  *rand.Rand
	done  time.Duration // when the server has nothing left to do
}

type name struct {
	grants int           // the last of them has the lock
	until  time.Duration // when its lease ends, or was released
	line   []*process
}

type process struct {
	wants      *name
	waits      bool
	since      time.Duration // when it began to wait
	turns      int           // how often it got a lock; a look that was planned before is void
	seen       time.Duration // when the last command left that found the process in line
	hears      *name         // what it is subscribed to
	hearsUntil time.Duration
}

func (r *run) upTo(d time.Duration) time.Duration {
	return time.Duration(r.dice.Float64() * float64(d))
}

// rest lets a process do other things for a while, and then want a lock.
func (r *run) rest(p *process) {
	r.after(time.Duration(r.dice.ExpFloat64()*float64(r.Pause)), func() {
		p.wants, p.waits, p.since = &r.names[r.dice.IntN(len(r.names))], true, r.now
		if p.hears == p.wants && r.now < p.hearsUntil { // others want it too, so the process does not even try
			r.enter(p)
		} else {
			r.take(p)
		}
	})
}

// take takes a free lock. A process that finds it held subscribes, and gets in line.
func (r *run) take(p *process) {
	n, sent, next := p.wants, r.now, func() {}
	r.send(Take, n, func() {
		switch {
		case r.now >= n.until:
			grant := n.grant(r.now + r.TTL)
			next = func() { r.work(p, grant, sent+r.TTL/3) }
		case len(n.line) >= mostInLine:
			next = func() { r.after(askAgain+r.upTo(askAgain/3), func() { r.take(p) }) }
		default:
			next = func() { r.send(Subscribe, n, func() {}, func() { r.enter(p) }) }
		}
	}, func() { next() })
}

func (r *run) enter(p *process) {
	n, sent := p.wants, r.now
	p.hears = n
	r.send(Enter, n, func() {
		n.line = append(n.line, p)
		p.seen = sent
		r.serve(n)
	}, func() { r.look(p, p.turns) })
}

// look makes sure of the place in line, about twice a second, and less often further behind. Those in front do so when the lease of the
// holder ends, too: that may be dead.
func (r *run) look(p *process, turn int) {
	n := p.wants
	ahead := max(slices.Index(n.line, p), 0)
	pause := min(lookAgain+time.Duration(ahead)*perPlace, mostPause)
	pause += r.upTo(pause / 4)
	if left := n.until - r.now; left > 0 && ahead < inFront {
		pause = min(pause, left+time.Millisecond)
	}
	r.after(pause, func() {
		if sent := r.now; p.turns == turn {
			r.send(Look, n, func() { p.seen = sent; r.serve(n) }, func() { r.look(p, turn) })
		}
	})
}

// serve gives a free lock to the first in line.
func (r *run) serve(n *name) {
	if r.now < n.until || len(n.line) == 0 {
		return
	}
	if left := openEvery - r.now%openEvery; left <= openFor { // the first in line is told to ask again then
		r.after(left, func() { r.send(Look, n, func() { r.serve(n) }, func() {}) })
		return
	}
	p, lasts := n.line[0], r.TTL
	renewal := p.seen + lasts/3
	if r.now-p.since >= newFor && lasts > givenFor {
		lasts, renewal = givenFor, r.now // a renewal stands in for the claim
	}
	n.line = n.line[1:]
	grant := n.grant(r.now + lasts)
	if r.dice.Float64() < r.DieInLine {
		p.turns++
		r.rest(p)
		return
	}
	r.after(r.Trip/2+r.Wake, func() { r.work(p, grant, renewal) })
}

func (n *name) grant(until time.Duration) int {
	n.grants++
	n.until = until
	return n.grants
}

// work holds the lock for a while. The lease is to be renewed at renewal, if it is still needed then.
func (r *run) work(p *process, grant int, renewal time.Duration) {
	p.turns++
	p.waits, p.hearsUntil = false, r.now+hearsFor
	r.Waits = append(r.Waits, r.now-p.since)
	lasts, then := r.Work, func() { r.release(p, grant) }
	if r.dice.Float64() < r.DieInside {
		lasts, then = r.upTo(lasts), func() { r.rest(p) }
	}
	r.renew(p.wants, grant, renewal, r.now+lasts)
	r.after(lasts, then)
}

// renew renews a lease at that time, and again whenever a third of it is over, until the work ends.
func (r *run) renew(n *name, grant int, at, end time.Duration) {
	if at >= end {
		return
	}
	r.after(at-r.now, func() {
		sent := r.now
		r.send(Renew, n, func() {
			if r.holds(n, grant) {
				n.until = r.now + r.TTL
			} else {
				end = 0
			}
		}, func() { r.renew(n, grant, sent+r.TTL/3, end) })
	})
}

// holds tells whether the lease of a grant has not ended. If it has, it is counted as lost.
func (r *run) holds(n *name, grant int) bool {
	if n.grants == grant && r.now < n.until {
		return true
	}
	r.Lost++
	return false
}

func (r *run) release(p *process, grant int) {
	r.Sections++
	n, kind := p.wants, Release
	if len(n.line) > 0 {
		kind = Give
	}
	r.send(kind, n, func() {
		if r.holds(n, grant) {
			n.until = r.now
		}
		r.serve(n)
	}, func() { r.rest(p) })
}

// send has the server run a command, and the process do something with the answer. The server has one thread, so a command waits until
// those before it are done.
func (r *run) send(c Command, n *name, run, answered func()) {
	r.after(r.Trip/2, func() {
		cost := r.Cost[c]
		if c == Look { // the server searches the line from its front, and the process may be anywhere in it
			cost += r.Place * time.Duration(len(n.line)/2)
		}
		r.Queued = max(r.Queued, r.done-r.now)
		r.done = max(r.done, r.now) + cost
		r.after(r.done-r.now, func() {
			r.Sent[c]++
			r.Total++
			r.Busy += cost
			run()
			r.after(r.Trip/2, answered)
		})
	})
}
