package refusal

import (
	"errors"
	"sync"
	"time"

	"github.com/lock/lock/internal/errwrap"
)

// maxReplyGap is the longest time between two replies in which commands count as working.
// It is enough for a Locker that keeps a lock busy, and so subscribes about once a second.
const maxReplyGap = 2 * time.Second

// ErrSlow is the cause of a ConnectionError if the connection has been silent for a
// second, but may still succeed.
var ErrSlow = errors.New("a new pub/sub connection got no reply within a second")

// A ConnectionError means that a new pub/sub connection ended, or stayed silent, before
// the server had replied to any subscription.
//
// That is normal during an outage, and for a moment afterwards. Only a caller whose
// commands get replies can tell whether it matters: see NoteReply.
type ConnectionError struct {
	cause     error
	threshold time.Duration
	overlap   *overlap // shared by a server's consecutive errors
}

// overlap measures for how long commands have worked while subscriptions have not.
type overlap struct {
	mu        sync.Mutex // guards the fields below
	lastReply time.Time
	total     time.Duration
}

// NewConnectionError returns the error that follows previous, which may be nil. threshold
// is for how long cause may persist while commands work, and still count as transient.
func NewConnectionError(cause error, threshold time.Duration, previous error) *ConnectionError {
	if p, ok := errors.AsType[*ConnectionError](previous); ok {
		return &ConnectionError{cause, threshold, p.overlap}
	}
	return &ConnectionError{cause, threshold, new(overlap)}
}

// Error returns the text of the cause.
func (e *ConnectionError) Error() string { return e.cause.Error() }

// Unwrap returns the cause. A dialer or a hook may have supplied it, so it must not
// pass for an [Error].
func (e *ConnectionError) Unwrap() error { return errwrap.Hide(e.cause, errors.ErrUnsupported) }

// NoteReply records that a command has just got a reply. It reports whether the failure
// is persistent, which means that commands have worked for its whole threshold.
func (e *ConnectionError) NoteReply() (persistent bool) {
	o := e.overlap
	o.mu.Lock()
	defer o.mu.Unlock()
	if gap := time.Since(o.lastReply); gap <= maxReplyGap {
		o.total += gap
	}
	o.lastReply = time.Now()
	return o.total >= e.threshold
}
