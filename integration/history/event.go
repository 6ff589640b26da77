// Package history records what lock holders observe, and checks it against the
// guarantees.
//
// Workers are processes. Each writes its events to a pipe as they happen, so that a kill
// loses none. All times are CLOCK_MONOTONIC readings, which a machine's processes share.
package history

import (
	"encoding/json"
	"io"
	"sync"
	"syscall"
	"time"
	"unsafe"
)

// Kind is the type of an event.
type Kind string

const (
	Acquired Kind = "acquired" // Acquire returned a Lock, or Claim a Claim
	Renewed  Kind = "renewed"  // a command that extends the lease was confirmed
	Extended Kind = "extended" // a reader or the holder of a claim saw a later deadline
	Release  Kind = "release"  // Release is about to be called
	Lost     Kind = "lost"     // the Lock's context ended with ErrLost
	Released Kind = "released" // Release returned
	Write    Kind = "write"    // a fenced write began or returned
	Read     Kind = "read"     // a fenced read, which stores the fence, began or returned
	Changed  Kind = "changed"  // a reader's second look at the register found another value
	Failed   Kind = "failed"   // Acquire failed with an error other than ErrHeld
	GaveUp   Kind = "gave up"  // Acquire failed with ErrHeld
	Refused  Kind = "refused"  // the worker's circuit breaker rejected a command
	Stalled  Kind = "stalled"  // the process was not scheduled from Called until At
	Leased   Kind = "leased"   // Redis had a lease on the name that lasts until Deadline
	Active   Kind = "active"   // after the last call, the work or queue named in Outcome still existed

	// KeyChanged is a keyspace notification, named in Outcome. At is when the test
	// received it. It serves diagnosis only.
	KeyChanged Kind = "key changed"
)

// Event is one line of a history.
type Event struct {
	Kind     Kind
	Worker   int           // identifies the process
	Grant    int           // identifies the grant within the process; 0 if none
	Op       int           `json:",omitempty"` // Write, Read: identifies the operation within the process
	Name     string        // of the lock
	At       time.Duration // when it happened; for calls: when it returned
	Called   time.Duration `json:",omitempty"` // when it was called
	Sent     time.Duration `json:",omitempty"` // Acquired, Renewed: just before the command was sent
	Deadline time.Duration `json:",omitempty"` // Acquired, Renewed, Extended, Release, Lost: the deadline
	TTL      time.Duration `json:",omitempty"`
	Lasts    time.Duration `json:",omitempty"` // Acquired: the initial length of the grant; 0 means TTL
	Fence    int64         `json:",omitempty"`
	Lease    int64         `json:",omitempty"` // Acquired, Renewed: the lease's lowest fence; 0 if unknown
	Value    int64         `json:",omitempty"` // written or read
	Outcome  string        `json:",omitempty"` // Write, Read, Released, Failed, Refused: "" for success
	Shared   bool          `json:",omitempty"` // Acquired: the read side of a read-write lock
	Claim    bool          `json:",omitempty"` // Acquired: a lock.Claim, which has no context and no renewals
	OwnToken bool          `json:",omitempty"` // Acquired: the caller chose the claim's token

	// All deadlines of a hold include its time to stop, because nobody else may get the name in
	// that time. An Acquired event gives it here if Lost records when the Lock's context ended.
	TimeToStop time.Duration `json:",omitempty"`

	// The rules of progress need these fields, and also TTL, Shared, Claim and
	// OwnToken, on every Acquired, GaveUp and Failed event.
	Try       bool          `json:",omitempty"` // the call does not wait
	Several   bool          `json:",omitempty"` // the call holds some names while it waits for others
	Stuck     bool          `json:",omitempty"` // the call needs one other name, which is never free
	LockerTTL time.Duration `json:",omitempty"` // of a claim's Locker; 0 means TTL
	Patience  time.Duration `json:",omitempty"` // how long the call may wait, if known
	Due       time.Duration `json:",omitempty"` // the deadline of the call's context; 0 if it has none

	Short Limit `json:",omitempty"` // Acquired, GaveUp, Failed: the call's limit, if it is at most a few holds

	Keep time.Duration `json:",omitempty"` // Released: the length of the done mark that Once tried to store
}

// Now reads the clock that all processes share.
func Now() time.Duration {
	var ts syscall.Timespec
	const monotonic = 1
	syscall.Syscall(syscall.SYS_CLOCK_GETTIME, monotonic, uintptr(unsafe.Pointer(&ts)), 0)
	return time.Duration(ts.Nano())
}

// On converts a time.Time to the shared clock. The result is less than a millisecond
// early, and never late.
func On(t time.Time) time.Duration {
	for {
		before := Now()
		left := time.Until(t)
		if Now()-before < time.Millisecond {
			return before + left
		}
	}
}

// Recorder writes events. It is safe for concurrent use.
type Recorder struct {
	Worker int

	mu  sync.Mutex // guards enc
	enc *json.Encoder
}

// NewRecorder returns a Recorder that writes to w without buffering.
func NewRecorder(worker int, w io.Writer) *Recorder {
	return &Recorder{Worker: worker, enc: json.NewEncoder(w)}
}

// Add writes an event.
func (r *Recorder) Add(e Event) {
	e.Worker = r.Worker
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = r.enc.Encode(e) // fails only if the reader is gone
}

// Collect reads a worker's events until the pipe closes. It drops a line truncated by a
// kill.
func Collect(r io.Reader, add func(Event)) {
	dec := json.NewDecoder(r)
	for {
		var e Event
		if dec.Decode(&e) != nil {
			return
		}
		add(e)
	}
}
