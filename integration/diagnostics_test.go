package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/integration/history"
	"github.com/lock/lock/integration/worker"
)

// keyEventArgs make a server publish writes, deletions, expiries and evictions.
var keyEventArgs = []string{"--notify-keyspace-events", "K$gxe"}

// recordKeyEvents adds the server's view of the lock keys to the history. The
// server needs keyEventArgs. Faults that cut the subscription leave a gap.
func (w *world) recordKeyEvents() {
	ctx := w.t.Context()
	sub := w.server.Client(w.t).PSubscribe(ctx, "__keyspace@*__:lock:*")
	_, err := sub.Receive(ctx)
	require.NoError(w.t, err)
	messages, done := sub.Channel(), make(chan struct{})
	go func() {
		defer close(done)
		for m := range messages {
			_, name, _ := strings.Cut(m.Channel, ":lock:")
			w.record(history.Event{
				Kind: history.KeyChanged, Name: name, At: history.Now(), Outcome: m.Payload,
			})
		}
	}()
	w.t.Cleanup(func() {
		_ = sub.Close()
		<-done
	})
}

// requireNoViolations fails the test if the report has violations. It saves the
// history and also logs the first overlaps, because CI keeps only the log.
func (w *world) requireNoViolations(r *history.Report, events []history.Event) {
	w.t.Helper()
	if len(r.Violations) == 0 {
		return
	}
	for _, grant := range r.Overlaps[:min(3, len(r.Overlaps))] {
		w.t.Logf("overlap on %s:\n%s", grant.Name, history.Timeline(events, grant))
	}
	for _, d := range r.Delays[:min(3, len(r.Delays))] {
		w.t.Logf("%s: %s\n%s", d.Rule, history.Describe(d.Call, d.When.From),
			history.Timeline(events, history.Event{Name: d.Call.Name, At: d.When.From}))
	}
	w.t.Logf("wall clock steps: %v", w.conditions().Lossy)
	w.t.Log("the history is in ", saveHistory(w.t, events, w.config.Seed))
	w.t.Fatalf("%d violations; %d of %d grants overlap, for up to %v:\n%s",
		len(r.Violations), len(r.Overlaps), r.Grants, r.MaxOverlap,
		strings.Join(r.Violations[:min(200, len(r.Violations))], "\n"))
}

func TestRecordKeyEventsOnExpiry(t *testing.T) {
	w := newWorld(t, worker.Config{}, keyEventArgs...)
	w.recordKeyEvents()
	ask(t, w.server, "SET", "lock:a", "token", "PX", 1)
	require.Eventually(t, func() bool {
		return len(w.countByWorker(func(e history.Event) bool {
			return e.Kind == history.KeyChanged && e.Name == "a" && e.Outcome == "expired"
		})) > 0
	}, 20*time.Second, 10*time.Millisecond)
}
