package history

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCheckAfterLossyFault(t *testing.T) {
	c := Conditions{Late: 20 * ms, Drift: drift, Lossy: []Window{{100 * ms, 200 * ms}}}
	old := held(1, 1, 10*ms, 900*ms, 1)
	fresh := held(2, 1, 300*ms, 400*ms, 3)
	handedOff := held(1, 2, 10*ms, 380*ms, 2)
	handedOff[0].At = 350 * ms
	renewed := []Event{
		old[0],
		{Kind: Renewed, Worker: 1, Name: "n", At: 800 * ms, Deadline: 1787 * ms},
	}
	read := func(worker int, at time.Duration, fence int64, outcome string) []Event {
		return []Event{{
			Kind: Read, Worker: worker, Op: 1, Name: "n", Called: at, At: at + ms,
			Fence: fence, Outcome: outcome,
		}}
	}
	for _, tc := range []struct {
		name      string
		violation string
		history   [][]Event
	}{
		{"lease from before the fault", "", [][]Event{old, fresh}},
		{"lease from during the fault", "", [][]Event{held(1, 1, 199*ms, 900*ms, 1), fresh}},
		{"old lease handed off locally", "", [][]Event{fresh, handedOff}},
		{"overlap before the fault", "two holders", [][]Event{old, held(2, 1, 50*ms, 150*ms, 2)}},
		{"two new leases", "two holders", [][]Event{held(1, 1, 200*ms, 900*ms, 1), fresh}},
		{"two new leases within an old one", "two holders",
			[][]Event{old, fresh, held(3, 1, 350*ms, 450*ms, 4)}},
		{"old lease that survived the fault", "two holders",
			[][]Event{renewed, held(2, 1, 1300*ms, 1400*ms, 2)}},
		{"fence falls between new leases", "fence 2",
			[][]Event{fresh, held(3, 1, 500*ms, 600*ms, 2)}},
		{"fence falls between new leases below an old one", "fence 2",
			[][]Event{held(1, 1, 10*ms, 50*ms, 9), fresh, held(3, 1, 500*ms, 600*ms, 2)}},
		{"old lease fenced off", "",
			[][]Event{old, fresh, read(2, 310*ms, 3, Accepted), read(1, 320*ms, 1, Stale)}},
		{"new lease fenced off", "while it was valid",
			[][]Event{fresh, read(3, 310*ms, 4, Accepted), read(2, 320*ms, 3, Stale)}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			violations := Check(slices.Concat(tc.history...), c).Violations
			if tc.violation == "" {
				require.Empty(t, violations)
				return
			}
			require.Len(t, violations, 1)
			require.Contains(t, violations[0], tc.violation)
		})
	}
}

func TestCheckRequiresHigherClockFenceRightAfterFlush(t *testing.T) {
	c := Conditions{Drift: drift, SteadyClock: true, Lossy: []Window{{100 * ms, 100*ms + 1}}}
	for fence, fell := range map[int64]int{4: 1, 5: 1, 6: 0} {
		events := slices.Concat(held(1, 1, 99*ms, 100*ms, 5), held(2, 1, 101*ms, 200*ms, fence))
		require.Len(t, Check(events, c).Fell, fell, "fence %d", fence)
	}
}

func TestCheckRequiresHigherClockFenceOfCallThatWaitedThroughFlush(t *testing.T) {
	c := Conditions{Drift: drift, SteadyClock: true, Lossy: []Window{{at(20), at(21)}}}
	for sent, fell := range map[int]int{19: 0, 22: 1} {
		events := slices.Concat(
			served(1, 0, 0, 10, func(e *Event) { e.Fence = 9 }),
			served(2, 5, sent, 40, func(e *Event) { e.Fence, e.Lease = 8, 1 }),
		)
		events[3].At = at(30)
		require.Len(t, Check(events, c).Fell, fell, "sent at %d ms", sent)
	}
}
