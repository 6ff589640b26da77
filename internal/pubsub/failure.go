package pubsub

// This file decides whether failing connections are a reason for waiters to poll.
//
// Connections fail in every outage, and for a moment afterwards. That matters only if
// the server replies to commands meanwhile, so the Hub times how long both have gone on.

import (
	"errors"
	"io"
	"syscall"
	"time"

	"github.com/lock/lock/internal/capability"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/refusal"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/transport"
)

// A failure counts as persistent once commands have succeeded during it for this long.
// The delay lets the subscriber finish its backoff after an outage.
const (
	rejectedThreshold = 500 * time.Millisecond // the server has replied with a reason that no outage explains
	closedThreshold   = 2 * maxBackoff         // the server or a proxy has closed the connection
	otherThreshold    = 10 * time.Second       // the backoff may follow a dial to a dead machine
)

const (
	// maxReplyGap is the longest time between two replies in which commands count as working.
	// It is enough for a Locker that keeps a lock busy, and so subscribes about once a second.
	maxReplyGap = 2 * time.Second

	// With a longer round trip than this, a healthy connection may need over a second for
	// Sentinel, TLS and the handshake, so errSlow proves nothing.
	slowRoundTrip = sched.Timeout / 16
)

var (
	// The connection may still succeed.
	errSlow = errors.New("a new pub/sub connection got no reply within a second")

	// go-redis ignores an error reply to HELLO, and then fails on the closed connection.
	errMaxClientsHint = errors.New("a server that has reached maxclients closes new connections")
)

// A ConnectionError means that a new pub/sub connection ended, or stayed silent, before
// the server had replied to any subscription. Its fields never change.
type ConnectionError struct {
	cause     error
	threshold time.Duration
	hub       *Hub
	overlap   *overlap // shared by a server's consecutive errors
}

// overlap measures for how long commands have worked while subscriptions have not.
// The Hub's mutex guards it.
type overlap struct {
	lastReply time.Time
	total     time.Duration
}

var _ capability.ConnectionError = (*ConnectionError)(nil)

// Error returns the text of the cause.
func (e *ConnectionError) Error() string { return e.cause.Error() }

// Unwrap returns the cause. A dialer or a hook may have supplied it, so it must not
// pass for a [refusal.Error].
func (e *ConnectionError) Unwrap() error { return errwrap.Hide(e.cause, errors.ErrUnsupported) }

// NoteReply tells the Hub that a command has just got a reply, after roundTrip. It returns
// how long to assume that subscriptions fail: zero if the link is only slow, refusal.Long
// if the failure is persistent, and otherwise refusal.Short.
//
// It is a method of the error because nothing else passes through Redlock and through
// the wrappers of a Store.
func (e *ConnectionError) NoteReply(roundTrip time.Duration) time.Duration {
	if e.cause == errSlow && roundTrip > slowRoundTrip {
		return 0
	}
	e.hub.mu.Lock()
	defer e.hub.mu.Unlock()
	o := e.overlap
	if gap := time.Since(o.lastReply); gap <= maxReplyGap {
		o.total += gap
	}
	o.lastReply = time.Now()
	if o.total >= e.threshold {
		return refusal.Long
	}
	return refusal.Short
}

// failLocked records that a connection has failed before any reply to a subscription.
func (s *subscriber) failLocked(cause error) {
	e := &ConnectionError{cause: cause, threshold: otherThreshold, hub: s.hub, overlap: new(overlap)}
	switch {
	case transport.RejectsClient(cause):
		e.threshold = rejectedThreshold
	case errors.Is(cause, io.EOF), errors.Is(cause, syscall.EPIPE), errors.Is(cause, syscall.ECONNRESET):
		e.cause, e.threshold = errwrap.WithHint(cause, errMaxClientsHint), closedThreshold
	}
	if previous, ok := errors.AsType[*ConnectionError](s.hub.failures.Get(s.node)); ok {
		e.overlap = previous.overlap
	}
	s.failure = e
	_ = s.hub.failures.Add(s.node, e, refusal.Long)
	for _, ch := range s.channels {
		ch.fail(e)
	}
}

// Failure returns the *ConnectionError that keeps a channel from being resubscribed, or nil.
func (h *Hub) Failure(name string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ch := h.channels[name]; ch != nil {
		return ch.subscriber.failure
	}
	return nil
}
