package pubsub

// This file finds out whether a subscriber's connections work.

import (
	"errors"
	"io"
	"syscall"
	"time"

	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/refusal"
	"github.com/lock/lock/internal/transport"
)

// A connection is checked once per tick. It is pinged and then closed after these
// numbers of ticks in which nothing has arrived. While a dead one goes unnoticed, each
// grant on it waits for its waiter's next check. Closing one in a stall costs only a
// new connection, and perhaps the waiters' positions in their queues.
const (
	tick       = time.Second
	pingAfter  = 2
	closeAfter = 5
)

// A failure counts as persistent once commands have succeeded during it for this long.
// The delay lets the subscriber finish its backoff after an outage.
const (
	rejectedThreshold = 500 * time.Millisecond // the server has replied with a reason that no outage explains
	closedThreshold   = 2 * maxBackoff         // the server or a proxy has closed the connection
	otherThreshold    = 10 * time.Second       // the backoff may follow a dial to a dead machine
)

var (
	errNoReply = errors.New("the pub/sub connection got no reply")

	// go-redis ignores an error reply to HELLO, and then fails on the closed connection.
	errMaxClientsHint = errors.New("a server that has reached maxclients closes new connections")
)

// failLocked records that a connection has failed before any reply to a subscription.
func (s *subscriber) failLocked(cause error) {
	threshold := otherThreshold
	switch {
	case transport.RejectsClient(cause):
		threshold = rejectedThreshold
	case errors.Is(cause, io.EOF), errors.Is(cause, syscall.EPIPE), errors.Is(cause, syscall.ECONNRESET):
		cause, threshold = errwrap.WithHint(cause, errMaxClientsHint), closedThreshold
	}
	s.failure = refusal.NewConnectionError(cause, threshold, s.hub.failures.Get(s.node))
	_ = s.hub.failures.Add(s.node, s.failure, refusal.Long)
	for _, ch := range s.channels {
		ch.fail(s.failure)
	}
}

// failIfSilent records a failure unless c has had a reply, or a cause is known already.
// The connection stays open, because it may only be slow.
func (s *subscriber) failIfSilent(c *conn) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	if s.conn == c && !c.replied && s.failure == nil && !s.closed() {
		s.failLocked(refusal.ErrSlow)
	}
}

// repliedLocked records that the server has confirmed or refused a subscription on c.
func (s *subscriber) repliedLocked(c *conn) {
	if !c.replied {
		c.replied, s.failure = true, nil
		s.hub.failures.Delete(s.node)
	}
}

// Failure returns the *refusal.ConnectionError that keeps a channel from being
// resubscribed, or nil.
func (h *Hub) Failure(name string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ch := h.channels[name]; ch != nil {
		return ch.subscriber.failure
	}
	return nil
}

// checkSilence runs once per tick, until c has been closed or replaced. Counting ticks
// rather than time keeps a pause of this process from closing a working connection.
func (s *subscriber) checkSilence(c *conn) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	if s.conn != c || s.closed() {
		return
	}
	switch c.silentTicks++; c.silentTicks {
	case closeAfter:
		go c.pubsub.Close()
		return
	case pingAfter:
		s.sendLocked(command{kind: ping})
	}
	time.AfterFunc(tick, func() { s.checkSilence(c) })
}
