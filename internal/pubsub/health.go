package pubsub

// This file finds out whether a subscriber's connections work.

import (
	"errors"
	"time"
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

var errNoReply = errors.New("the pub/sub connection got no reply")

// failIfSilent records a failure unless c has had a reply, or a cause is known already.
// The connection stays open, because it may only be slow.
func (s *subscriber) failIfSilent(c *conn) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	if s.conn == c && !c.replied && s.failure == nil && !s.closed() {
		s.failLocked(errSlow)
	}
}

// repliedLocked records that the server has confirmed or refused a subscription on c.
func (s *subscriber) repliedLocked(c *conn) {
	if !c.replied {
		c.replied, s.failure = true, nil
		s.hub.failures.Delete(s.node)
	}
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
