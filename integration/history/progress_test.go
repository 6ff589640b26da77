package history

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Times in these tests are in milliseconds from start. The Locker's TTL is a
// second, and a waiter is served promptly if it is within 156 ms.
const start = time.Hour

func at(millis int) time.Duration { return start + time.Duration(millis)*ms }

// refused returns a call that ends with ErrHeld.
func refused(worker, called, returned int, edits ...func(*Event)) []Event {
	e := Event{Kind: GaveUp, Worker: worker, Name: "n", Called: at(called), At: at(returned), TTL: time.Second}
	for _, edit := range edits {
		edit(&e)
	}
	return []Event{e}
}

// unreleased returns a call that is granted the name.
func unreleased(worker, called, granted int, edits ...func(*Event)) []Event {
	e := refused(worker, called, granted, edits...)[0]
	e.Kind, e.Grant, e.Deadline = Acquired, granted+1, e.At+e.TTL-drift(e.TTL)
	return []Event{e}
}

// served returns a call that is granted the name and releases it.
func served(worker, called, granted, released int, edits ...func(*Event)) []Event {
	e := unreleased(worker, called, granted, edits...)[0]
	end := Event{Kind: Release, Worker: worker, Grant: e.Grant, Name: e.Name, At: at(released)}
	end.Deadline = max(e.Deadline, end.At+ms)
	returned := end
	returned.Kind = Released
	return []Event{e, end, returned}
}

func reader(e *Event)  { e.Shared = true }
func several(e *Event) { e.Several = true }
func stuck(e *Event)   { e.Several, e.Stuck = true, true }
func try(e *Event)     { e.Try = true }
func failed(e *Event)  { e.Kind = Failed }
func own(e *Event)     { e.OwnToken = true }
func claimFor(ttl time.Duration) func(*Event) {
	return func(e *Event) { e.Claim, e.TTL, e.LockerTTL = true, ttl, time.Second }
}

func permit(n string) func(*Event) { return func(e *Event) { e.Name += PermitSeparator + n } }

func due(millis int) func(*Event) { return func(e *Event) { e.Due = at(millis) } }

func withFence(n int64) func(*Event) { return func(e *Event) { e.Fence = n } }

func fault(worker, from, to int) []Fault {
	return []Fault{{Window: Window{at(from), at(to)}, Worker: worker}}
}

// series joins the events of step(from), step(from+every) and so on, up to to.
func series(from, to, every int, step func(t int) []Event) (all []Event) {
	for t := from; t < to; t += every {
		all = append(all, step(t)...)
	}
	return all
}

func TestProgress(t *testing.T) {
	type events = [][]Event
	leased := func(seen, set int, ttl time.Duration) []Event {
		return []Event{{Kind: Leased, Name: "n", At: at(seen), Deadline: at(set) + ttl}}
	}
	active := func(when int, what string) []Event { return []Event{{Kind: Active, At: at(when), Outcome: what}} }
	// Two workers alternate. On Redlock, their turns count from the one at 1600.
	overtakenUntil := func(end int) events {
		turn := func(t int) []Event { return served(2+t/100%2, max(0, t-90), t, t+100) }
		return events{series(0, end, 100, turn), served(1, 10, end, end+100)}
	}
	turns := func(edits ...func(*Event)) []Event {
		return series(0, 1000, 100, func(t int) []Event { return served(2, t, t, t+100, edits...) })
	}
	reacquired := func(every int, edits ...func(*Event)) []Event { // six times, each time finding the name free
		return slices.Concat(
			served(3, 0, 0, 1000-6*every),
			series(1000-6*every, 1000, every, func(t int) []Event { return served(2, t, t+1, t+every, edits...) }),
		)
	}
	grantedAt := func(t int) events { return events{served(2, 10, t, t+50)} }
	writers := series(0, 3000, 200, func(t int) []Event { return refused(2, t, t+600) })
	overtaken := func(edit func(*Event)) events { // at 900, which is halfway to 1790
		return events{served(3, 0, 0, 900), served(2, 500, 900, 1000), served(1, 10, 1000, 1100, edit)}
	}
	overtakenLocally := func(edit func(*Event)) events {
		return events{served(3, 0, 0, 900), served(1, 500, 900, 1000), served(1, 10, 1000, 1100, edit)}
	}
	// Worker 2 queues behind the waiter, and returns at 901 with a permit that was released
	// at 900. The other permit is released at the given time. There are no fences.
	returnsSecond := func(released int, waiter []Event) events {
		return events{
			served(3, 0, 0, 900, permit("0")), served(4, 0, 0, released, permit("1")),
			served(2, 500, 901, 1000, permit("0")), waiter,
		}
	}
	streaks := func(worker int) []Event { // the fourth that counts begins at 4020
		return series(0, 5000, 500, func(t int) []Event {
			return served(worker, t+20, t+20, t+520, func(e *Event) { e.Lease = int64(1 + t/1000) })
		})
	}
	done := served(1, 0, 0, 500)
	done[2].Keep = time.Second
	longClaim := refused(2, 0, 9000, failed, claimFor(time.Hour))
	cutOffClaim := func(ttl time.Duration) []Event { return refused(2, 300, 1300, failed, own, claimFor(ttl)) }
	for _, c := range []struct {
		name    string
		want    Rule
		history events
		faults  []Fault
		permits int
		redlock bool
		polls   bool
		grace   []Window
	}{
		{name: "prompt after a release", history: events{served(1, 0, 0, 500), served(2, 10, 650, 700)}},
		{name: "late after a release", want: Idle, history: events{served(1, 0, 0, 500), served(2, 10, 660, 700)}},
		{name: "one check after an expiry",
			history: events{unreleased(1, 0, 0, claimFor(time.Second)), served(2, 10, 1700, 1800)}},
		{name: "two checks after an expiry", want: Idle,
			history: events{unreleased(1, 0, 0, claimFor(time.Second)), served(2, 10, 2300, 2400)}},
		{name: "prompt after a grace period", grace: []Window{{at(0), at(500)}}, history: grantedAt(650)},
		{name: "late after a grace period", want: Idle, grace: []Window{{at(0), at(500)}}, history: grantedAt(660)},
		{name: "one check after a done mark", history: append(grantedAt(2300), done)},
		{name: "late after a done mark", want: Idle, history: append(grantedAt(2310), done)},
		{name: "prompt for each of two names", history: events{served(1, 0, 310, 400, several)}},
		{name: "deadlock", want: Idle, history: events{refused(1, 0, 320, several), refused(2, 0, 320, several)}},
		{name: "prompt beside a call for a stuck name", history: append(grantedAt(420), refused(1, 0, 900, stuck))},
		{name: "blocked by a call for a stuck name", want: Idle,
			history: append(grantedAt(430), refused(1, 0, 900, stuck))},
		{name: "waiter cut off", faults: fault(1, 0, 9000), history: events{served(1, 0, 11_000, 11_100)}},
		{name: "another worker cut off", want: Idle, faults: fault(2, 0, 9000),
			history: events{served(1, 0, 9000, 9100)}},
		{name: "a permit is free", want: Idle, permits: 2,
			history: events{served(1, 0, 0, 900, permit("0")), served(2, 10, 900, 950, permit("0"))}},
		{name: "no permit is free", permits: 2, history: events{
			served(1, 0, 0, 900, permit("0")), served(3, 0, 0, 900, permit("1")), served(2, 10, 900, 950, permit("0")),
		}},
		{name: "reader behind earlier writers",
			history: events{served(1, 0, 0, 4000, reader), writers, served(3, 300, 1000, 1100, reader)}},
		{name: "reader behind later writers", want: Idle,
			history: events{served(1, 0, 0, 4000, reader), writers, served(3, 300, 3400, 3500, reader)}},
		{name: "readers together after an outage", faults: fault(0, 0, 500),
			history: events{series(1000, 1030, 1, func(t int) []Event { return served(1, 10, t, t+5, reader) })}},
		{name: "readers one by one after an outage", want: Idle, faults: fault(0, 0, 500),
			history: events{series(1000, 1600, 20, func(t int) []Event { return served(1, 10, t, t+5, reader) })}},

		{name: "silent claim costs a TTL", faults: fault(2, 200, 9000),
			history: events{served(1, 0, 0, 500), longClaim, served(3, 10, 3500, 3600)}},
		{name: "silent claim costs more", want: Blocked, faults: fault(2, 200, 9000),
			history: events{served(1, 0, 0, 500), longClaim, served(3, 10, 8000, 8100)}},
		{name: "claim in flight as its worker goes silent", faults: fault(2, 200, 9000),
			history: events{served(1, 0, 0, 200), longClaim, served(3, 10, 9500, 9600)}},
		{name: "long lease that was told", history: events{
			unreleased(1, 0, 0, claimFor(time.Hour)), leased(5000, 0, time.Hour),
		}},
		{name: "long lease that was not", want: Blocked, faults: fault(2, 200, 9000),
			history: events{served(1, 0, 0, 500), longClaim, leased(600, 500, time.Hour)}},
		{name: "late acquire of a long claim for the Locker's TTL", faults: fault(2, 200, 9000),
			history: events{cutOffClaim(time.Hour), leased(9100, 9000, time.Second), served(3, 9010, 10_600, 10_700)}},
		{name: "late acquire of a long claim for its own TTL", want: Blocked, faults: fault(2, 200, 9000),
			history: events{cutOffClaim(time.Hour), leased(9100, 9000, time.Hour)}},
		{name: "late acquire of a long claim costs more than a TTL", want: Blocked, faults: fault(2, 200, 9000),
			history: events{cutOffClaim(time.Hour), served(3, 9010, 13_000, 13_100)}},
		{name: "late acquire of a claim of a minute", faults: fault(2, 200, 9000),
			history: events{cutOffClaim(time.Minute), leased(9100, 9000, time.Minute)}},
		{name: "extension in doubt", faults: fault(2, 302, 9000),
			history: events{cutOffClaim(time.Hour), leased(9100, 302, time.Hour)}},
		{name: "rollback delayed by a second fault", faults: append(fault(2, 200, 9000), fault(2, 10_000, 30_000)...),
			history: events{served(1, 0, 0, 200), longClaim, leased(30_000, 200, time.Hour)}},
		{name: "rollback overdue before a second fault", want: Blocked,
			faults:  append(fault(2, 200, 9000), fault(2, 20_000, 30_000)...),
			history: events{served(1, 0, 0, 200), longClaim, leased(30_000, 200, time.Hour)}},
		{name: "rollback overdue after a second fault", want: Blocked,
			faults:  append(fault(2, 200, 9000), fault(2, 10_000, 30_000)...),
			history: events{served(1, 0, 0, 200), longClaim, leased(40_000, 200, time.Hour)}},
		{name: "lease after its release", want: Blocked,
			history: events{served(1, 0, 0, 10), leased(9000, 8500, time.Second)}},

		{name: "overtaken once", want: Overtaken,
			history: events{served(3, 0, 0, 900), served(2, 500, 900, 1000), served(1, 10, 1000, 1100)}},
		{name: "granted a permit first, but told later", permits: 2, history: events{
			served(3, 0, 0, 900, permit("0")), served(4, 0, 0, 900, permit("1")),
			served(2, 500, 901, 1000, permit("0"), withFence(2000)), served(1, 10, 902, 1000, permit("1"), withFence(1001)),
		}},
		{name: "granted a permit later", want: Overtaken, permits: 2, history: events{
			served(3, 0, 0, 900, permit("0")), served(4, 0, 0, 900, permit("1")),
			served(2, 500, 901, 1000, permit("0"), withFence(2000)), served(1, 10, 902, 1000, permit("1"), withFence(2001)),
		}},
		{name: "confirms a permit without a fence", permits: 2,
			history: returnsSecond(899, served(1, 10, 905, 1000, permit("1")))},
		{name: "returns too late for a confirmation", want: Overtaken, permits: 2,
			history: returnsSecond(899, served(1, 10, 906, 1000, permit("1")))},
		{name: "returns soon, but no permit was left for it", want: Overtaken, permits: 2,
			history: returnsSecond(902, served(1, 10, 903, 1000, permit("1")))},
		{name: "returns soon, but another call had the permit first", want: Overtaken, permits: 2, history: append(
			returnsSecond(899, served(1, 10, 905, 1000, permit("1"))), served(5, 5, 902, 903, permit("1")))},
		{name: "returns soon with the permit of a later call", want: Overtaken, permits: 2, history: events{
			served(3, 0, 0, 900, permit("0")), served(4, 0, 0, 900, permit("1")),
			served(2, 500, 901, 902, permit("0")), served(1, 10, 903, 1000, permit("0")),
		}},
		{name: "confirms a permit while the other is handed off", permits: 2, history: events{
			served(3, 0, 0, 900, permit("0")), served(4, 0, 0, 899, permit("1")), served(1, 10, 905, 1000, permit("1")),
			served(2, 500, 901, 902, permit("0")), served(2, 501, 902, 1000, permit("0")),
		}},
		{name: "confirms and extends a claim of a permit", permits: 2,
			history: returnsSecond(899, served(1, 10, 909, 1000, permit("1"), claimFor(time.Hour)))},
		{name: "gives up while it confirms a permit", permits: 2, history: returnsSecond(899, refused(1, 10, 902))},
		{name: "gives up after losing the only free permit", want: Overtaken, permits: 2,
			history: returnsSecond(1000, refused(1, 10, 902))},
		{name: "meets a fault while it confirms a permit", permits: 2, faults: fault(1, 902, 950),
			history: returnsSecond(899, served(1, 10, 951, 1000, permit("1")))},
		{name: "meets a fault after losing the only free permit", want: Overtaken, permits: 2,
			faults: fault(1, 902, 950), history: returnsSecond(950, served(1, 10, 951, 1000, permit("1")))},
		{name: "overtaken with an inherited entry", history: events{
			served(3, 0, 0, 900), refused(2, 5, 600), served(2, 500, 900, 1000), served(1, 10, 1000, 1100),
		}},
		{name: "overtaken again and again", want: Overtaken, history: events{turns(), served(1, 10, 1000, 1100)}},
		{name: "overtaken by calls that do not queue", history: events{turns(try), served(1, 10, 1000, 1100)}},
		{name: "overtaken by one streak of handoffs",
			history: events{turns(func(e *Event) { e.Lease = 7 }), served(1, 10, 1000, 1100)}},
		{name: "overtaken after a fault", faults: fault(3, 0, 10), history: events{turns(), served(1, 10, 1000, 1100)}},
		{name: "overtaken by claims in one fairness window",
			history: events{reacquired(5, claimFor(time.Second)), served(1, 10, 1000, 1100)}},
		{name: "overtaken by claims for longer than a window", want: Overtaken,
			history: events{reacquired(20, claimFor(time.Second)), served(1, 10, 1000, 1100)}},
		{name: "overtaken by a Locker that does not yield", want: Overtaken,
			history: events{reacquired(5), served(1, 10, 1000, 1100)}},
		{name: "overtaken while outside Redlock's queue", redlock: true,
			history: events{turns(), served(1, 10, 1000, 1100)}},
		{name: "overtaken six times on Redlock", redlock: true, history: overtakenUntil(2800)},
		{name: "overtaken seven times on Redlock", want: Overtaken, redlock: true, history: overtakenUntil(2900)},
		{name: "overtaken by claims that expire", want: Overtaken, history: events{
			series(0, 1000, 100, func(t int) []Event { return unreleased(2, max(0, t-100), t, claimFor(100*ms)) }),
			served(1, 10, 1000, 1100),
		}},

		{name: "overtaken halfway to its deadline", history: overtaken(due(1790))},
		{name: "overtaken just before halfway", want: Overtaken, history: overtaken(due(1792))},
		{name: "overtaken near the end of WithMaxWait", want: Overtaken,
			history: overtaken(func(e *Event) { e.Patience = time.Second })},
		{name: "overtaken locally halfway to its deadline",
			history: overtakenLocally(due(1790))},
		{name: "overtaken locally before halfway", want: Overtaken,
			history: overtakenLocally(due(1792))},
		{name: "overtaken by a late call that starts over in a fairness window",
			history: events{served(3, 0, 0, 890), served(2, 500, 900, 1000, due(1200)), served(1, 10, 1000, 1100)}},
		{name: "overtaken by a call that is not late yet", want: Overtaken,
			history: events{served(3, 0, 0, 890), served(2, 500, 900, 1000, due(1302)), served(1, 10, 1000, 1100)}},
		{name: "overtaken by two late calls in one fairness period", want: Overtaken, history: events{
			served(3, 0, 0, 690), served(2, 500, 700, 890, due(800)), served(2, 500, 900, 1000, due(1200)),
			served(1, 10, 1000, 1100),
		}},
		{name: "free while a late call waits", want: Idle,
			history: events{served(1, 0, 0, 500), served(2, 10, 660, 700, due(700))}},
		{name: "free while a late reader waits", want: Idle,
			history: events{served(1, 0, 0, 500), served(2, 10, 660, 700, due(700), reader)}},
		{name: "late reader behind later writers",
			history: events{served(1, 0, 0, 4000, reader), writers, refused(3, 300, 2000, reader, due(2000))}},
		{name: "reader behind later writers before halfway", want: Idle,
			history: events{served(1, 0, 0, 4000, reader), writers, refused(3, 300, 2020, reader, due(2020))}},
		{name: "kept out by its own Locker halfway to its deadline", polls: true,
			history: events{streaks(1), served(1, 0, 5020, 5100, due(8040))}},
		{name: "kept out by its own Locker before halfway", want: Starved, polls: true,
			history: events{streaks(1), served(1, 0, 5020, 5100, due(8042))}},
		{name: "late call kept out by another Locker", want: Starved, polls: true,
			history: events{streaks(2), served(1, 0, 5020, 5100, due(6000))}},

		{name: "refused while held", history: events{served(1, 0, 0, 500), refused(2, 400, 401, try)}},
		{name: "refused while free", want: NotHeld, history: events{served(1, 0, 0, 500), refused(2, 700, 701, try)}},
		{name: "reader refused by a reader", want: NotHeld,
			history: events{served(1, 0, 0, 500, reader), refused(2, 400, 401, try, reader)}},
		{name: "reader refused by a waiting writer",
			history: events{served(1, 0, 0, 500, reader), served(3, 10, 500, 600), refused(2, 400, 401, try, reader)}},

		{name: "quiet within the TTL",
			history: events{served(1, 0, 0, 500), active(1500, "work"), active(11_000, WaitQueue)}},
		{name: "work after the TTL", want: Restless, history: events{served(1, 0, 0, 500), active(4000, "work")}},
		{name: "work for a claim's TTL", want: Restless,
			history: events{served(1, 0, 0, 500, claimFor(time.Hour)), active(60_000, "work")}},
		{name: "queue that stays", want: Restless, history: events{served(1, 0, 0, 500), active(15_000, WaitQueue)}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := Check(slices.Concat(c.history...), Conditions{
				Drift: drift, Permits: c.permits, Progress: &Progress{
					RoundTrip: ms, Faults: c.faults, Redlock: c.redlock, GracePeriods: c.grace, CommonName: "n", MaxNames: 2,
					NoPubSub: c.polls,
				},
			})
			require.Len(t, r.Violations, len(r.Delays), "only progress is at stake")
			if c.want == "" {
				require.Empty(t, r.Violations)
				return
			}
			require.NotEmpty(t, r.Delays)
			for _, d := range r.Delays {
				require.Equal(t, c.want, d.Rule, r.Violations)
			}
		})
	}
}

func TestFenceMustRiseAcrossDataLoss(t *testing.T) {
	fence := func(n int64) func(*Event) { return func(e *Event) { e.Fence = n } }
	violations := func(called int) []string {
		events := slices.Concat(served(1, 0, 0, 10, fence(9)), served(2, called, 30, 40, fence(8)))
		return Check(events, Conditions{Drift: drift, SteadyClock: true, Lossy: []Window{{at(20), at(21)}}}).Violations
	}
	require.Empty(t, violations(15), "its lease may be the one that was lost")
	require.NotEmpty(t, violations(25))
}

func TestGaps(t *testing.T) {
	w, windows := Window{10, 100}, []Window{{0, 20}, {15, 30}, {30, 40}, instant(50), {90, 200}}
	require.Equal(t, []Window{{40, 50}, {50, 90}}, w.gaps(windows, 1))
	require.Equal(t, []Window{{10, 15}, {20, 30}, {30, 100}}, w.gaps(windows, 2))
}

func TestShortCalls(t *testing.T) {
	short := func(e *Event) { e.Short, e.Patience = ByMaxWait, 10*ms }
	events := slices.Concat(
		served(1, 0, 5, 20, short), refused(1, 0, 10, short), refused(1, 0, 10, short, failed),
		refused(1, 0, 9, short, failed), refused(1, 0, 10, short, try), refused(1, 0, 10),
	)
	require.Equal(t, Tally{Granted: 1, Expired: 2}, ShortCalls(events, ByMaxWait))
	require.Zero(t, ShortCalls(events, ByDeadline))
}
