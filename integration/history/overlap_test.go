package history

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// reading returns the events of a shared grant and its release.
func reading(worker, grant int, from, to time.Duration) []Event {
	events := held(worker, grant, from, to, 0)
	events[0].Shared, events[0].Sent = true, 0
	return events
}

// claimed returns the events of a claim and its release.
func claimed(worker, grant int, from, to time.Duration, fence int64) []Event {
	events := held(worker, grant, from, to, fence)
	events[0].Claim, events[0].Sent, events[1].Deadline = true, 0, 0
	return events
}

// extended returns an extension of the first grant of worker 1.
func extended(at time.Duration, fence int64) []Event {
	return []Event{{Kind: Extended, Worker: 1, Grant: 1, Name: "n", At: at, Deadline: at + 987*ms, Fence: fence}}
}

// overwritten returns a write of worker 2 with fence 1, which the first grant of worker 1
// then sees.
func overwritten(written, seen time.Duration) []Event {
	return []Event{
		{Kind: Write, Worker: 2, Op: 1, Name: "n", Called: written - ms, At: written, Fence: 1, Value: 1},
		{Kind: Changed, Worker: 1, Grant: 1, Name: "n", At: seen, Value: 1},
	}
}

// verdict is a history and a part of each violation that it must have.
type verdict struct {
	name       string
	history    [][]Event
	violations []string
}

func requireVerdicts(t *testing.T, cases []verdict) {
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			r := check(c.history...)
			require.Len(t, r.Violations, len(c.violations))
			for i, want := range c.violations {
				require.Contains(t, r.Violations[i], want)
			}
		})
	}
}

func TestCheckSharedHolds(t *testing.T) {
	fencedReader := reading(1, 1, 0, 100*ms)
	fencedReader[0].Fence = 7
	requireVerdicts(t, []verdict{
		{"readers between writers", [][]Event{
			held(1, 1, 0, 100*ms, 1), reading(2, 1, 100*ms, 300*ms), reading(3, 1, 150*ms, 200*ms),
			held(1, 2, 300*ms, 400*ms, 2),
		}, nil},
		{"reader during a writer", [][]Event{held(1, 1, 0, 100*ms, 1), reading(2, 1, 99*ms, 200*ms)},
			[]string{"grant 1 of worker 1 until its release, and shared grant 1 of worker 2"}},
		{"writer during a reader", [][]Event{reading(1, 1, 0, 100*ms), held(2, 1, 99*ms, 200*ms, 1)},
			[]string{"shared grant 1 of worker 1 until its release, and grant 1 of worker 2"}},
		{"writer during a long reader, after short ones", [][]Event{
			reading(1, 1, 0, 900*ms), reading(2, 1, 10*ms, 20*ms), reading(2, 2, 30*ms, 40*ms),
			held(3, 1, 500*ms, 600*ms, 1),
		}, []string{"shared grant 1 of worker 1"}},
		{"two writers after a reader", [][]Event{
			reading(1, 1, 0, 10*ms), held(2, 1, 10*ms, 100*ms, 1), held(3, 1, 99*ms, 200*ms, 2),
		}, []string{"two holders"}},
		{"writer after a dead reader's deadline", [][]Event{
			reading(1, 1, 0, 0)[:1], held(2, 1, 987*ms, 990*ms, 1),
		}, nil},
		{"writer during a dead reader's renewed lease", [][]Event{
			reading(1, 1, 0, 0)[:1], extended(500*ms, 0), held(2, 1, 1400*ms, 1500*ms, 1),
		}, []string{"until its deadline"}},
		{"renewal of a writer in the dead reader's process", [][]Event{
			reading(1, 1, 0, 0)[:1], held(1, 2, 990*ms, 1100*ms, 1),
			{{Kind: Renewed, Worker: 1, Name: "n", At: 1000 * ms, Deadline: 1987 * ms}},
		}, nil},
		{"fence falls across a reader", [][]Event{
			held(1, 1, 0, 10*ms, 2), reading(2, 1, 10*ms, 20*ms), held(3, 1, 20*ms, 30*ms, 1),
		}, []string{"fence 1 (worker 3) after 2"}},
		{"reader with a fence", [][]Event{fencedReader}, []string{"has fence 7"}},
		{"reader not notified", [][]Event{reading(1, 1, 0, 5*time.Second)}, []string{"never notified"}},
		{"valid writer changes the register", [][]Event{
			reading(1, 1, 0, 100*ms), held(2, 1, 10*ms, 50*ms, 1), overwritten(20*ms, 90*ms),
		}, []string{"two holders", "was reading"}},
		{"expired writer changes the register", [][]Event{
			held(2, 1, 0, 0, 1)[:1], reading(1, 1, 1000*ms, 1100*ms), overwritten(1020*ms, 1090*ms),
		}, nil},
		{"expired reader sees a change", [][]Event{
			reading(1, 1, 0, 0)[:1], held(2, 1, 1000*ms, 1050*ms, 1), overwritten(1020*ms, 1090*ms),
		}, nil},
	})
}

func TestCheckClaims(t *testing.T) {
	const second = time.Second
	requireVerdicts(t, []verdict{
		{"lock after the release", [][]Event{claimed(1, 1, 0, 100*ms, 1), held(2, 1, 100*ms, 200*ms, 2)}, nil},
		{"lock before the release", [][]Event{claimed(1, 1, 0, 100*ms, 1), held(2, 1, 99*ms, 200*ms, 2)},
			[]string{"claim 1 of worker 1 until its release"}},
		{"claim during a lock", [][]Event{held(1, 1, 0, 100*ms, 1), claimed(2, 1, 99*ms, 200*ms, 2)},
			[]string{"and claim 1 of worker 2"}},
		{"release after the deadline", [][]Event{claimed(1, 1, 0, 5*second, 1), held(2, 1, 987*ms, second, 2)}, nil},
		{"lock during an extension", [][]Event{
			claimed(1, 1, 0, 5*second, 1), extended(500*ms, 1), held(2, 1, 1400*ms, 1500*ms, 2),
		}, []string{"claim 1 of worker 1 until its deadline"}},
		{"extension after the deadline", [][]Event{
			claimed(1, 1, 0, 5*second, 1), held(2, 1, second, 1100*ms, 2), extended(1200*ms, 3),
		}, nil},
		{"extension with another fence", [][]Event{claimed(1, 1, 0, second, 1), extended(500*ms, 2)},
			[]string{"changed the fence"}},
		{"repeated fence", [][]Event{claimed(1, 1, 0, 10*ms, 1), claimed(1, 2, 10*ms, 20*ms, 1)},
			[]string{"fence 1"}},
	})
}

func TestCheckCountsReadersAndClaims(t *testing.T) {
	own := claimed(1, 1, 0, 10*ms, 1)
	own[0].OwnToken = true
	r := check(own, extended(5*ms, 1), claimed(2, 1, 10*ms, 20*ms, 2),
		reading(3, 1, 20*ms, 90*ms), reading(4, 1, 30*ms, 40*ms), reading(4, 2, 50*ms, 60*ms),
		reading(4, 3, 90*ms, 95*ms))
	require.Equal(t, &Report{Grants: 6, Changes: 1, Shared: 4, Together: 2, Claims: 2, OwnTokens: 1, Extensions: 1}, r)
}

func TestCheckReaderAfterLossyFault(t *testing.T) {
	c := Conditions{Late: 20 * ms, Drift: drift, Lossy: []Window{{100 * ms, 200 * ms}}}
	reader, writer := reading(1, 1, 250*ms, 900*ms), held(2, 1, 300*ms, 400*ms, 1)
	reader[0].Called = 150 * ms
	require.Empty(t, Check(slices.Concat(reader, writer, overwritten(350*ms, 800*ms)), c).Violations)
	reader[0].Called = 210 * ms
	require.Len(t, Check(slices.Concat(reader, writer), c).Overlaps, 1)
}

// Comparing each reader with the others would take minutes.
func TestCheckManyReadersAtOnce(t *testing.T) {
	const readers = 300_000
	events := held(2, 1, 900*ms, 950*ms, 1)
	for i := range readers {
		events = append(events, reading(1, i+1, time.Duration(i), 900*ms)...)
	}
	began := time.Now()
	r := check(events)
	require.Less(t, time.Since(began), time.Minute)
	require.Empty(t, r.Violations)
	require.Equal(t, readers-1, r.Together)
}
