package transport

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
)

// Message is a go-redis command for a single send. A retry needs a new Message,
// because hooks may have changed the arguments. Embed it next to its arguments
// to allocate them together.
type Message struct {
	redis.Cmder
	Route    Route
	Priority sched.Priority // in a Batcher's queue
	marker   WriteMarker
	ctx      mergedContext // storage for inlineContext, which saves an allocation
	wait     *replicaWait  // see Client.WithReplicas

	executed atomic.Bool // see Failure.Executed
}

// NoRetry stops go-redis from resending the command, which would make its
// outcome ambiguous.
func (*Message) NoRetry() bool { return true }

// Marker returns text as the message's write marker, to be used as one of its
// arguments. A failed message without a marker is assumed to have been sent.
func (m *Message) Marker(text string) *WriteMarker {
	m.marker.text, m.marker.used = text, true
	return &m.marker
}

// Sent returns when go-redis began to write the command, after any wait for a
// connection, or zero if it has not or that is unknown.
func (m *Message) Sent() time.Time {
	if m.marker.state.Load() != written {
		return time.Time{}
	}
	return m.marker.writtenAt
}

// Key returns the first key of a SET or a script call, with any changes made by
// hooks, or "".
func (m *Message) Key() (key string) {
	switch args := m.Cmder.Args(); {
	case len(args) > 1 && args[0] == "set":
		key, _ = args[1].(string)
	case len(args) > 3 && args[2] != 0:
		key, _ = args[3].(string)
	}
	return key
}

// Args returns the arguments to hooks and to go-redis. A withdrawn message
// becomes a PING, so that the rest of its pipeline is still sent. If a hook has
// replaced the write marker, the write cannot be observed and the message
// counts as written from here on.
func (m *Message) Args() []any {
	args := m.Cmder.Args()
	switch {
	case !m.marker.used:
		return args
	case m.marker.state.Load() == withdrawn:
		return withdrawnArgs
	case slices.Contains(args, any(&m.marker)) || m.marker.state.CompareAndSwap(unwritten, written):
		return args
	case m.marker.state.Load() == withdrawn: // withdrawn since the first check
		return withdrawnArgs
	}
	return args
}

var withdrawnArgs = []any{"ping"}

// maybeSent reports whether the command may have been written.
func (m *Message) maybeSent() bool { return !m.marker.used || m.marker.state.Load() >= writing }

// withdraw prevents the command from being written. It returns false if the
// command may have been written already.
func (m *Message) withdraw() bool {
	return m.marker.used && (m.marker.state.CompareAndSwap(unwritten, withdrawn) ||
		m.marker.state.Load() == withdrawn)
}

// WriteMarker is an argument that records when go-redis serializes
// it. Until then the server cannot have received the whole command, so it
// cannot have executed it.
type WriteMarker struct {
	text      string
	used      bool
	state     atomic.Int32 // one of the constants below
	writtenAt time.Time    // set by MarshalBinary
	buf       [36]byte     // holds a UUID without allocating

	silentSince *atomic.Int64 // of the pool, if that is known
}

const (
	unwritten int32 = iota
	withdrawn       // must never be written
	writing         // written, but writtenAt is not set yet
	written
)

var errWithdrawn = errors.New("request withdrawn by the caller")

// MarshalBinary is called by go-redis when it writes the command.
func (p *WriteMarker) MarshalBinary() ([]byte, error) {
	switch {
	case p.state.CompareAndSwap(unwritten, writing):
		p.writtenAt = time.Now()
		p.state.Store(written)
		if p.silentSince != nil {
			p.silentSince.CompareAndSwap(0, p.writtenAt.UnixNano())
		}
	case p.state.Load() == withdrawn:
		return nil, errWithdrawn
	}
	return append(p.buf[:0:len(p.buf)], p.text...), nil
}

// String returns the text, for hooks that print arguments.
func (p *WriteMarker) String() string { return p.text }

// MarshalText returns the text, for hooks that log arguments as JSON.
func (p *WriteMarker) MarshalText() ([]byte, error) { return []byte(p.text), nil }
