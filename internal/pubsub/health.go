package pubsub

// This file finds out whether a subscriber's connections work.

import "time"

// A connection is checked once per tick. It is pinged and then closed after these
// numbers of ticks in which nothing has arrived. While a dead one goes unnoticed, each
// grant on it waits for its waiter's next check. Closing one in a stall costs only a
// new connection, and perhaps the waiters' positions in their queues.
const (
	tick       = time.Second
	pingAfter  = 2
	closeAfter = 5
)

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
