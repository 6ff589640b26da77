package history

import (
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
)

func drift(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }

const ms = time.Millisecond

// held returns the events of a grant and its release.
func held(worker, grant int, from, to time.Duration, fence int64) []Event {
	return []Event{
		{
			Kind: Acquired, Worker: worker, Grant: grant, Name: "n",
			At: from, Sent: from, Deadline: from + 987*ms, TTL: time.Second, Fence: fence,
		},
		{Kind: Release, Worker: worker, Grant: grant, Name: "n", At: to, Deadline: from + 987*ms},
	}
}

func check(parts ...[]Event) *Report {
	var all []Event
	for _, p := range parts {
		all = append(all, p...)
	}
	return Check(all, Conditions{Late: 20 * ms, Drift: drift})
}

func TestCheckValidHistory(t *testing.T) {
	r := check(held(1, 1, 0, 100*ms, 1), held(2, 1, 100*ms, 200*ms, 2), held(1, 2, 300*ms, 400*ms, 5))
	require.Empty(t, r.Violations)
	require.Equal(t, 3, r.Grants)
	require.Equal(t, 2, r.Changes)
}

func TestCheckFindsViolations(t *testing.T) {
	lost := func(at time.Duration) []Event {
		return []Event{
			{Kind: Acquired, Worker: 1, Grant: 1, Name: "n", Deadline: 987 * ms, TTL: time.Second, Fence: 1},
			{Kind: Lost, Worker: 1, Grant: 1, Name: "n", At: at, Deadline: 987 * ms},
		}
	}
	withTimeToStop := func(events []Event) []Event { // which begins at 887 ms
		events[0].TimeToStop = 100 * ms
		return events
	}
	op := func(kind Kind, id int, at time.Duration, fence, value int64, outcome string) []Event {
		return []Event{{
			Kind: kind, Worker: 1, Op: id, Name: "n", Called: at, At: at + ms,
			Fence: fence, Value: value, Outcome: outcome,
		}}
	}
	for _, c := range []struct {
		name      string
		violation string
		history   [][]Event
	}{
		{"overlap", "two holders", [][]Event{held(1, 1, 0, 100*ms, 1), held(2, 1, 99*ms, 200*ms, 2)}},
		{"overlap with a dead holder", "two holders", [][]Event{
			held(1, 1, 0, 100*ms, 1)[:1], held(2, 1, 900*ms, 950*ms, 2),
		}},
		{"overlap with a renewed lease", "two holders", [][]Event{
			held(1, 1, 0, 2000*ms, 1)[:1],
			{{Kind: Renewed, Worker: 1, Name: "n", At: 500 * ms, Deadline: 1487 * ms}},
			held(2, 1, 1400*ms, 1500*ms, 2),
		}},
		{"repeated fence", "fence 2", [][]Event{held(1, 1, 0, 100*ms, 2), held(2, 1, 100*ms, 200*ms, 2)}},
		{"late notification", "was notified of its loss", [][]Event{lost(1100 * ms)}},
		{"notification in the time to stop", "was notified of its loss", [][]Event{withTimeToStop(lost(910 * ms))}},
		{"no notification", "never notified", [][]Event{held(1, 1, 0, 5*time.Second, 1)}},
		{"late deadline", "too long", [][]Event{
			held(1, 1, ms, 100*ms, 1),
			{{Kind: Release, Worker: 1, Grant: 1, Name: "n", At: 100 * ms, Deadline: 2 * time.Second}},
		}},
		{"late grant", "too late", [][]Event{{{
			Kind: Acquired, Worker: 1, Grant: 1, Name: "n",
			At: 3 * time.Second, Sent: ms, Deadline: 988 * ms, TTL: time.Second,
		}}}},
		{"grant in the time to stop", "too late", [][]Event{withTimeToStop([]Event{{
			Kind: Acquired, Worker: 1, Grant: 1, Name: "n",
			At: 900 * ms, Sent: ms, Deadline: 988 * ms, TTL: time.Second,
		}})}},
		{"early deadline", "too early", [][]Event{{{
			Kind: Acquired, Worker: 1, Grant: 1, Name: "n",
			At: time.Second, Sent: time.Second, Deadline: 1500 * ms, TTL: time.Second,
		}}}},
		{"stale write accepted", "not linearizable", [][]Event{
			op(Write, 1, 0, 2, 1, Accepted), op(Write, 2, 10*ms, 1, 2, Accepted),
		}},
		{"fresh write refused", "not linearizable", [][]Event{
			op(Write, 1, 0, 2, 1, Accepted), op(Write, 2, 10*ms, 3, 2, Stale),
		}},
		{"accepted write lost", "not linearizable", [][]Event{
			op(Write, 1, 0, 1, 1, Accepted), op(Read, 2, 10*ms, 2, 0, Accepted),
		}},
		{"valid holder refused", "while it was valid", [][]Event{
			held(1, 1, 0, 100*ms, 1), op(Write, 1, 10*ms, 1, 1, Stale), op(Write, 2, 5*ms, 2, 1, Accepted),
		}},
		{"lost increment", "the counter", [][]Event{
			op(Write, 1, 0, 1, 1, Accepted), op(Write, 2, 10*ms, 2, 1, Accepted),
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := check(c.history...)
			require.NotEmpty(t, r.Violations)
			require.Contains(t, r.Violations[0], c.violation)
		})
	}
}

func TestCheckAllowsForPauses(t *testing.T) {
	events := []Event{
		{Kind: Acquired, Worker: 1, Grant: 1, Name: "n", Deadline: 987 * ms, TTL: time.Second, Fence: 1},
		{Kind: Lost, Worker: 1, Grant: 1, Name: "n", At: 3 * time.Second, Deadline: 987 * ms},
	}
	stop := func(until time.Duration) Conditions {
		return Conditions{Late: 20 * ms, Drift: drift, Frozen: map[int][]Window{1: {{500 * ms, until}}}}
	}
	require.Empty(t, Check(events, stop(2990*ms)).Violations)
	require.NotEmpty(t, Check(events, stop(2*time.Second)).Violations, "notified a second after it resumed")
	calm := stop(2990 * ms)
	calm.Calm = []Window{{-3 * time.Second, 4 * time.Second}}
	require.Empty(t, Check(events, calm).Violations, "a pause is a fault")
	calm.Frozen = nil
	require.NotEmpty(t, Check(events, calm).Violations)
}

func TestCheckExcusesOverlapOnlyAfterDataLoss(t *testing.T) {
	events := append(held(1, 1, 0, 100*ms, 1), held(2, 1, 50*ms, 200*ms, 2)...)
	c := Conditions{Late: 20 * ms, Drift: drift, Lossy: []Window{{40 * ms, 60 * ms}}}
	r := Check(events, c)
	require.Empty(t, r.Violations)
	require.Equal(t, 50*ms, r.MaxOverlap)
	c.Lossy = []Window{{60 * ms, 70 * ms}}
	require.NotEmpty(t, Check(events, c).Violations)
}

func TestCheckIgnoresInconclusiveEvents(t *testing.T) {
	for name, history := range map[string][]Event{
		"grant expired on arrival": {
			{
				Kind: Acquired, Worker: 1, Grant: 1, Name: "n",
				At: 3 * time.Second, Deadline: 987 * ms, TTL: time.Second, Fence: 1,
			},
			{
				Kind: Acquired, Worker: 2, Grant: 1, Name: "n",
				At: 2 * time.Second, Deadline: 2987 * ms, TTL: time.Second, Fence: 2,
			},
		},
		"write in doubt, applied": {
			{Kind: Write, Worker: 1, Op: 1, Name: "n", Called: 0, At: 0, Fence: 1, Value: 1, Outcome: Begun},
			{Kind: Read, Worker: 2, Op: 1, Name: "n", Called: 10 * ms, At: 11 * ms, Fence: 2, Value: 1},
		},
		"write in doubt, not applied": {
			{Kind: Write, Worker: 1, Op: 1, Name: "n", Called: 0, At: 0, Fence: 1, Value: 1, Outcome: Unknown},
			{Kind: Read, Worker: 2, Op: 1, Name: "n", Called: 10 * ms, At: 11 * ms, Fence: 2, Value: 0},
		},
	} {
		t.Run(name, func(t *testing.T) { require.Empty(t, check(history).Violations) })
	}
}

func TestCheckSplitsLongHistory(t *testing.T) {
	const n = 3 * windowSize
	history := func(wrong int) (events []Event) {
		add := func(kind Kind, worker int, at time.Duration, fence, value int64, outcome string) {
			events = append(events, Event{
				Kind: kind, Worker: worker, Op: len(events), Name: "n", Called: at, At: at + ms,
				Fence: fence, Value: value, Outcome: outcome,
			})
		}
		value := int64(0)
		for i := range n {
			fence, at := int64(i+1), time.Duration(i)*10*ms
			read := value
			if i == wrong {
				read--
			}
			add(Read, 1, at, fence, read, Accepted)
			if i%10 == 0 { // a worker is killed mid-write; half of these writes take effect
				add(Write, 2, at+2*ms, fence, value+1, Begun)
				value += int64(i / 10 % 2)
				continue
			}
			value++
			add(Write, 1, at+2*ms, fence, value, Accepted)
		}
		return events
	}
	require.Empty(t, check(history(-1)).Violations)
	for _, wrong := range []int{windowSize / 2, windowSize + 1, n - 1} {
		require.NotEmpty(t, check(history(wrong)).Violations, wrong)
	}
	var ops []porcupine.Operation
	for i := range n {
		ops = append(ops, porcupine.Operation{
			Call: int64(2 * i), Return: int64(2*i + 1),
			Input: operation{fence: int64(i)}, Output: reply{value: 7},
		})
	}
	parts := windows(ops)
	require.Len(t, parts, 3)
	require.Equal(t, register{windowSize, 7}, parts[1].first)
}

func TestCheckFindsOvertakenWaiter(t *testing.T) {
	waited := func(worker int, from, at time.Duration, fence int64) []Event {
		events := held(worker, int(fence), at, at+10*ms, fence)
		events[0].Called = from
		return events
	}
	dueAt := func(deadline time.Duration, events []Event) []Event {
		events[0].Due = deadline
		return events
	}
	first, second := 100*ms, 2*time.Second // when they began to wait
	holder := held(3, 3, 0, 3*time.Second, 1)
	c := Conditions{Late: 20 * ms, Drift: drift, Order: true}
	for name, tc := range map[string]struct {
		history [][]Event
		frozen  []Window
		fair    bool
	}{
		"in order": {fair: true, history: [][]Event{
			waited(1, first, 3*time.Second, 2), waited(2, second, 4*time.Second, 3),
		}},
		"overtaken": {history: [][]Event{
			waited(2, second, 3*time.Second, 2), waited(1, first, 4*time.Second, 3),
		}},
		"overtaken after a pause": {fair: true, frozen: []Window{{time.Second, 2 * time.Second}}, history: [][]Event{
			waited(2, second, 3*time.Second, 2), waited(1, first, 4*time.Second, 3),
		}},
		"overtaken halfway to its deadline": {fair: true, history: [][]Event{
			waited(2, second, 3*time.Second, 2), dueAt(5900*ms, waited(1, first, 4*time.Second, 3)),
		}},
		"overtaken just before halfway": {history: [][]Event{
			waited(2, second, 3*time.Second, 2), dueAt(5902*ms, waited(1, first, 4*time.Second, 3)),
		}},
		"overtaken behind a late call": {history: [][]Event{
			waited(2, second, 3*time.Second, 2), waited(1, 2*first, 3500*ms, 3),
			dueAt(5*time.Second, waited(1, first, 4*time.Second, 4)),
		}},
		"within the tolerance": {fair: true, history: [][]Event{
			waited(2, second, 3*time.Second, 2), waited(1, second-queueTolerance/2, 4*time.Second, 3),
		}},
		"queued again after a grant": {fair: true, history: [][]Event{
			waited(1, first, 3*time.Second, 2), waited(2, second, 3500*ms, 3), waited(1, first, 4*time.Second, 4),
		}},
	} {
		t.Run(name, func(t *testing.T) {
			events := []Event{
				holder[0],
				{Kind: Release, Worker: 3, Grant: 3, Name: "n", At: 500 * ms, Deadline: 987 * ms},
			}
			for _, h := range tc.history {
				events = append(events, h...)
			}
			c.Frozen = map[int][]Window{1: tc.frozen}
			require.Equal(t, tc.fair, len(Check(events, c).Overtaken) == 0)
		})
	}
}

func TestCheckFindsExtraPermit(t *testing.T) {
	c := Conditions{Late: 20 * ms, Drift: drift, Permits: 2}
	require.Empty(t, Check(held(1, 1, 0, 100*ms, 1001), c).Violations)
	require.Len(t, Check(held(1, 1, 0, 100*ms, 1002), c).Violations, 1)
}
