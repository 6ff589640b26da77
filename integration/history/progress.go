package history

import (
	"fmt"
	"slices"
	"time"
)

// Progress holds what the rules of progress need to know besides the events.
type Progress struct {
	Faults    []Fault
	RoundTrip time.Duration // the longest, apart from faults
	Linger    time.Duration // the longest WithLinger
	Redlock   bool          // the order of waiters is best effort
	NoPubSub  bool          // subscriptions are refused, so waiters poll

	// GracePeriods holds the times in which Redis granted nothing, and queued nobody.
	GracePeriods []Window

	// CommonName is a name that every call asks for, if there is one. Its holders
	// then explain all waiting, so the rule Idle also covers calls for several
	// names, of which there are at most MaxNames in a call.
	CommonName string
	MaxNames   int
}

// Fault is a time in which a worker could not rely on Redis.
type Fault struct {
	Window
	Worker   int  // 0 for all
	Minority bool // it affects only a minority of Redlock's nodes, so waiters can proceed
}

// Rule is a rule of progress.
type Rule string

// The rules of progress.
//
// After a release, a waiter has the time that progress.prompt returns. checkIdle
// adds to it after an expiry or a fault.
//
// Overtaken counts only calls that began after the waiter's and had to queue.
// It allows one turn to a Locker that was already waiting. On Redlock it allows
// redlockTurns to every Locker, and applies only from requeueLimit after the lock
// first changes hands. The order is not checked during a fault or shortly after
// one, during a grace period, or across a done mark, which empties the queue.
//
// The order is that of the grants in Redis. Calls for a semaphore may return in
// another order.
//
// A call whose context has a deadline may be overtaken in the second half of its
// time. Idle and Blocked still apply to it.
const (
	Idle      Rule = "idle"      // a waiter gets a name that it could have
	Blocked   Rule = "blocked"   // a grant that nobody received ends within the Locker's TTL
	Overtaken Rule = "overtaken" // later calls pass a waiter a bounded number of times
	Starved   Rule = "starved"   // without pub/sub, a busy Locker lets others in
	NotHeld   Rule = "not held"  // ErrHeld is true
	Restless  Rule = "restless"  // all work ends after the last call
)

// WaitQueue is the Outcome of an Active event for a queue's key, which has its own TTL.
const WaitQueue = "a wait queue"

// Delay is a violation of a rule of progress.
type Delay struct {
	Rule Rule
	Call Event // the call that suffered, or the Active event
	When Window
}

// These bounds are from docs/guarantees.md and from package coordinator.
const (
	fairnessPeriod     = 2 * time.Second
	fairnessWindow     = 40 * time.Millisecond
	pollersWindow      = 300 * time.Millisecond // once a claim with the caller's token was seen
	longestYield       = 100 * time.Millisecond
	stallLimit         = 100 * time.Millisecond // after which a call for several names releases them
	checkInterval      = 650 * time.Millisecond // near the front of the queue
	pollInterval       = 250 * time.Millisecond // without pub/sub; also the pause for such waiters
	silenceLimit       = 1500 * time.Millisecond
	commandLimit       = time.Second
	releaseLimit       = 2 * time.Second
	cleanupInterval    = 2 * time.Second
	subscriptionLinger = time.Second
	streakLimit        = time.Second
	requeueLimit       = 1250 * time.Millisecond // a delay of 250 ms, and then the next try
	queueTTL           = 10 * time.Second
	longestOneStep     = time.Minute // a longer claim acquires with the Locker's TTL, and is then extended

	// roundTripsToQueue covers a first try, a subscription, a queue entry and a
	// confirmation, each with a handshake or a script that is not loaded yet.
	roundTripsToQueue = 16
)

// progress is the state of a check of progress.
type progress struct {
	*Conditions
	*Progress
	report  *Report
	permits int
	window  time.Duration // the longest fairness window
	faults  *index[Fault]
	calls   *index[*call] // of the name that is being checked
}

// prompt returns how long a waiter may take to join the queue, or to get a name
// that was released, if there is no fault.
func (p *progress) prompt() time.Duration {
	return p.window + longestYield + p.Linger + roundTripsToQueue*p.RoundTrip + p.Late
}

// recovery returns how much longer that may take after a fault.
func (p *progress) recovery() time.Duration { return silenceLimit + checkInterval }

// oneCommand returns how long a command may take, with a handshake or a script that is
// not loaded yet.
func (p *progress) oneCommand() time.Duration { return 4*p.RoundTrip + p.Late }

// aftermath returns for how long after a fault c may affect other calls.
func (p *progress) aftermath(c *call) time.Duration { return c.orphanTTL() + p.recovery() + p.prompt() }

// faultsOf returns the faults that met a worker's commands during w.
func (p *progress) faultsOf(worker int, w Window) []Fault {
	w = Window{w.From - p.prompt(), w.To + p.prompt()}
	return p.faults.during(w, func(f Fault) bool { return f.Worker == 0 || f.Worker == worker })
}

func (p *progress) violated(rule Rule, e Event, when Window, format string, args ...any) {
	p.report.Delays = append(p.report.Delays, Delay{rule, e, when})
	p.report.violated("%s: %s: worker %d %s", e.Name, rule, e.Worker, fmt.Sprintf(format, args...))
}

// checkProgress applies the rules of progress. A pause that is longer than c.Late
// counts as a fault.
func checkProgress(events []Event, c *Conditions, r *Report) {
	faults := slices.Clone(c.Progress.Faults)
	for worker, pauses := range c.Frozen {
		for _, w := range pauses {
			if w.length() > c.Late {
				faults = append(faults, Fault{Window: w, Worker: worker})
			}
		}
	}
	p := &progress{Conditions: c, Progress: c.Progress, report: r, permits: max(1, c.Permits)}
	p.window = fairnessWindow
	if p.NoPubSub {
		p.window = pollInterval
	} else if r.OwnTokens > 0 {
		p.window = pollersWindow
	}
	p.faults = newIndex(faults, func(f Fault) Window { return f.Window })
	var all []*call
	for name, calls := range p.callsByName(events) {
		p.calls = newIndex(calls, p.reach)
		for _, c := range calls {
			c.doubts = p.doubts(c)
		}
		p.calls = newIndex(calls, p.reach) // which the doubts extend
		for _, c := range calls {
			if c.settled == 0 {
				r.Undisturbed++
			}
			if c.Stuck { // it has to wait, and to fail
				continue
			}
			if c.Kind == GaveUp && c.settled == 0 {
				p.checkHeld(c)
			}
			if !c.Try && (!c.Several || name == p.CommonName) && c.wait().length() > p.prompt() {
				others := p.calls.during(c.wait(), func(other *call) bool { return other != c })
				faults := p.faults.during(c.wait(), func(Fault) bool { return true })
				p.checkIdle(c, others, faults)
				switch {
				case c.Several: // it may be in another name's queue
				case p.NoPubSub:
					p.checkStarved(c, others)
				default:
					p.checkOvertaken(c, others)
				}
			}
		}
		for _, e := range events {
			if e.Kind == Leased && e.Name == name {
				p.checkLease(e)
			}
		}
		all = append(all, calls...)
	}
	p.checkQuiet(events, all, faults)
}

// checkHeld requires that as many other calls as there are permits may have held
// the name during c, or waited for it.
func (p *progress) checkHeld(c *call) {
	if others := p.calls.during(c.wait(), c.conflicts); len(others) < p.permits {
		p.violated(NotHeld, c.Event, c.wait(), "got ErrHeld, although the name was available throughout")
	}
}

// checkLease requires a call that explains a lease in Redis. Unless its caller was
// told of it or is about to be, the lease is no longer than the Locker's TTL.
func (p *progress) checkLease(e Event) {
	left := e.Deadline - e.At
	explains := func(c *call) bool {
		known := append([]Window{{c.At - p.prompt(), c.freed + p.prompt()}}, c.doubts...)
		set := Window{c.Called - time.Millisecond, max(c.freed, c.settled) + p.prompt()}
		told := slices.ContainsFunc(known, func(w Window) bool { return w.contains(e.At) })
		return left <= c.orphanTTL() || told && set.contains(e.Deadline-c.TTL)
	}
	if len(p.calls.during(instant(e.At), explains)) == 0 {
		p.violated(Blocked, e, instant(e.At), "saw a lease of %v that no caller was told of", left)
	}
}

// checkQuiet requires that a worker's activity ends within its longest TTL after
// its last call. Only a claim's rollback may wait for the end of a fault.
func (p *progress) checkQuiet(events []Event, calls []*call, faults []Fault) {
	ends := map[int]time.Duration{} // by worker; 0 is the latest of all
	ttls := map[int]time.Duration{}
	for _, c := range calls {
		ttls[c.Worker] = max(ttls[c.Worker], c.orphanTTL(), subscriptionLinger)
	}
	extend := func(worker int, to time.Duration) { ends[worker], ends[0] = max(ends[worker], to), max(ends[0], to) }
	for _, c := range calls {
		extend(c.Worker, max(c.At, c.returned)+ttls[c.Worker])
	}
	for _, f := range faults {
		for worker := range ttls {
			if f.Worker == 0 || f.Worker == worker {
				extend(worker, f.To+cleanupInterval)
			}
		}
	}
	for _, e := range events {
		end := ends[e.Worker] + commandLimit + p.prompt()
		if e.Outcome == WaitQueue {
			end += queueTTL
		}
		if e.Kind == Active && e.At > end && ends[e.Worker] != 0 {
			p.violated(Restless, e, Window{end, e.At}, "still had %s, %v too late", e.Outcome, e.At-end)
			return
		}
	}
}
