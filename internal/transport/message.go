package transport

import (
	"context"
	"encoding"
	"errors"
	"slices"
	"strings"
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
	Priority sched.Priority // orders the message in a queue, and can make it persistent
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
// becomes a no-op, so that the rest of its pipeline is still sent. If a hook has
// replaced the write marker, the write cannot be observed and the message
// counts as written from here on.
//
// If a message is withdrawn after go-redis has taken its arguments for the write, it
// is too late for the no-op. Its marker can only fail the write, and with it the
// whole batch. To keep that rare, this call counts as the start of the write once
// go-redis has begun to write the batch, and the message can then no longer be
// withdrawn. Only the first message of a batch can still fail the write. Nothing has
// been sent at that point, so a [Resender] resends the others.
func (m *Message) Args() []any {
	args := m.Cmder.Args()
	if m.marker.used && !slices.Contains(args, any(&m.marker)) {
		m.marker.state.CompareAndSwap(unwritten, written)
	}
	if begun := m.marker.batchBegun; m.marker.used && begun != nil && begun.Load() {
		m.marker.beginWrite()
	}
	if m.marker.state.Load() == withdrawn {
		return m.noOp()
	}
	return args
}

// String returns the command and its result, for hooks that log them. Like Args, it
// shows the no-op of a withdrawn message, whose reply would otherwise look like a grant.
func (m *Message) String() string {
	text := m.Cmder.String()
	if m.marker.state.Load() != withdrawn {
		return text
	}
	format := func(args []any) string { return redis.NewCmd(context.Background(), args...).String() }
	return format(m.noOp()) + strings.TrimPrefix(text, format(m.Cmder.Args()))
}

// noOp returns the arguments that are sent in place of a withdrawn command. They create
// no live key and change no existing one: a script becomes an empty one, a SET writes an
// expired key if none exists, and GET and SCAN only read. Any other command gets the
// withdrawn marker as an argument, which go-redis fails to encode, so it never runs.
//
// go-redis calls Args several times and assumes that the results have the same shape,
// but a message can be withdrawn between two calls. It also routes by the original
// name. So the copy has the same length and keys, and a SET stays a SET.
func (m *Message) noOp() []any {
	args := slices.Clone(m.Cmder.Args())
	var rest []any // the arguments after the marker
	if i := slices.Index(args, any(&m.marker)); i >= 0 {
		args[i], rest = &WriteMarker{text: "withdrawn", batchBegun: m.marker.batchBegun}, args[i+1:]
	}
	switch name := m.Name(); {
	case name == "eval", name == "evalsha":
		args[0], args[1] = "eval", "return"
		for i, arg := range rest {
			rest[i] = blank(arg)
		}
	case name == "set" && len(args) == 6: // SET key value PX ttl NX
		args[3], args[4], args[5] = "pxat", int64(1), "nx" // a key that expired in 1970
	case name == "get", name == "scan": // they only read
	default:
		args[len(args)-1] = &m.marker
	}
	return args
}

// blank drops the content of an argument, which may be a large value of Fence.Set.
// It keeps the common types, which a hook may assert.
func blank(arg any) any {
	switch arg.(type) {
	case int, int64, bool:
		return arg
	case []byte:
		return []byte{}
	}
	return ""
}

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
// cannot have executed it. [Message.Args] may record the write earlier.
type WriteMarker struct {
	text      string
	used      bool
	state     atomic.Int32 // one of the constants below
	writtenAt time.Time    // set by beginWrite
	buf       [36]byte     // holds a UUID without allocating

	// silentSince points to that field of the pool that the command is sent on. See
	// pool.observe.
	silentSince *atomic.Int64

	// batchBegun is shared by the messages of a batch, and becomes true when go-redis
	// writes the first of their markers. It is nil outside a batch.
	batchBegun *atomic.Bool
}

const (
	unwritten int32 = iota
	withdrawn       // must never be written
	writing         // written, but writtenAt is not set yet
	written
)

var errWithdrawn = errors.New("request withdrawn by the caller")

var (
	_ encoding.BinaryMarshaler = (*WriteMarker)(nil)
	_ encoding.TextMarshaler   = (*WriteMarker)(nil)
)

// MarshalBinary is called by go-redis when it writes the command.
func (p *WriteMarker) MarshalBinary() ([]byte, error) {
	p.beginWrite()
	if p.state.Load() == withdrawn {
		return nil, errWithdrawn
	}
	if p.batchBegun != nil {
		p.batchBegun.Store(true)
	}
	return append(p.buf[:0:len(p.buf)], p.text...), nil
}

// beginWrite marks the command as written, unless it is withdrawn.
func (p *WriteMarker) beginWrite() {
	if p.state.CompareAndSwap(unwritten, writing) {
		p.writtenAt = time.Now()
		p.state.Store(written)
		if p.silentSince != nil {
			p.silentSince.CompareAndSwap(0, p.writtenAt.UnixNano())
		}
	}
}

// String returns the text, for hooks that print arguments.
func (p *WriteMarker) String() string { return p.text }

// MarshalText returns the text, for hooks that log arguments as JSON.
func (p *WriteMarker) MarshalText() ([]byte, error) { return []byte(p.text), nil }
