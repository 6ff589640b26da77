package transport

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWaitLeft(t *testing.T) {
	const s, ms = time.Second, time.Millisecond
	for name, tt := range map[string]struct {
		wait
		want time.Duration
	}{
		"within the limit":               {wait{age: 300 * ms}, 700 * ms},
		"own limit has passed":           {wait{age: s, setup: 6 * s}, 0},
		"own limit counts from the call": {wait{age: s, written: true, sinceWrite: 100 * ms}, 0},
		"handshake may still succeed":    {wait{age: 2 * s, patient: true, setup: 6 * s}, 4 * s},
		"handshake takes too long":       {wait{age: 6 * s, patient: true, setup: 6 * s}, 0},
		"silent server gets no setup":    {wait{age: s, patient: true}, 0},
		"written after a handshake": {
			wait{age: 3 * s, patient: true, setup: 6 * s, written: true, sinceWrite: 400 * ms}, 600 * ms,
		},
		"no reply after a handshake": {wait{age: 4 * s, patient: true, setup: 6 * s, written: true, sinceWrite: s}, 0},
		"others get replies":         {wait{age: 5 * s, moving: true}, 25 * s},
		"only others get replies":    {wait{age: 30 * s, moving: true}, 0},
		"written after others":       {wait{age: 5 * s, moving: true, written: true, sinceWrite: 400 * ms}, 600 * ms},
		"no reply, unlike others":    {wait{age: 5 * s, moving: true, written: true, sinceWrite: s}, 0},
	} {
		tt.limit = s
		require.Equal(t, tt.want, max(tt.left(), 0), name)
	}
}

func TestWaitInQueueRestartsWithEachReply(t *testing.T) {
	b := budget{start: time.Now(), limit: time.Second, queued: true}
	server := serverState{replied: b.start.Add(time.Hour), now: b.start.Add(time.Hour + time.Second/4)}
	require.Equal(t, time.Second*3/4, b.wait(new(Message), server, true).left())
}

// A review that runs late must not take its own delay for the server's silence.
func TestWaitAllowsForBusyProcess(t *testing.T) {
	b := budget{start: time.Now().Add(-2 * time.Second), limit: time.Second, queued: true}
	p := &pool{primary: &primary{dialLimit: searchLimit}}
	require.Positive(t, b.wait(new(Message), p.state(b.start.Add(b.limit)), true).left())
}

// A review can fall between the two steps of beginWrite.
func TestCommandThatIsBeingWrittenHasItsWholeLimit(t *testing.T) {
	var m Message
	m.Marker("token").state.Store(writing)
	now := time.Now()
	b := budget{start: now.Add(-2 * time.Second), limit: time.Second, patient: true}
	require.Equal(t, b.limit, b.wait(&m, serverState{now: now, setup: setupLimit}, false).left())
}
