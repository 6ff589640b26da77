package pubsub

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/refusal"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/transport"
)

// subscriber maintains the subscriptions on one primary, and replaces its
// connection when that breaks. Methods named ...Locked require hub.mu.
type subscriber struct {
	hub        *Hub
	node       node
	channels   map[string]*channel
	conn       *conn           // nil between two connections
	failure    error           // of the last connection; nil once one has had a reply
	emptySince time.Time       // when the last channel was removed
	ctx        context.Context // ends when the subscriber is closed
	cancel     context.CancelFunc
}

// conn is one connection of a subscriber.
type conn struct {
	pubsub      *redis.PubSub
	opened      time.Time
	sharded     bool
	outbox      []command // to be sent
	inFlight    []command // awaiting replies, which arrive in order
	writing     bool      // a goroutine is draining the outbox
	dialed      bool      // the connection is established
	replied     bool      // the server has confirmed or refused a subscription
	silentTicks int       // since anything was received
}

// command is a pub/sub command and its channel name.
type command struct {
	kind commandKind
	name string
}

type commandKind uint8

const (
	subscribe commandKind = iota
	unsubscribe
	ping
)

// noDial is a cancelled context that stops go-redis from redialing a broken
// connection. go-redis would resubscribe to all channels in one command, and
// hold a mutex meanwhile, which stops the clock in a synctest bubble. Reads and
// writes still work, because they use only a context's deadline.
var noDial = func() context.Context {
	ctx, cancel := context.WithCancel(observe.SubscriptionContext)
	cancel()
	return ctx
}()

// errResubscribe ends a connection that should be replaced immediately, without
// failing its listeners.
var errResubscribe = errors.New("resubscribe required")

// run connects, and reconnects with backoff, until the subscriber is closed.
func (s *subscriber) run() {
	defer s.hub.closing.Add(-1)
	backoff, resubscribed := minBackoff, false
	for {
		c := s.open()
		if c == nil {
			return
		}
		began := time.Now()
		err := s.dial(c)
		if err == nil {
			err = s.read(c)
		}
		if !s.disconnect(c, err) {
			return
		}
		if time.Since(began) > maxBackoff {
			backoff = minBackoff
		}
		if err != errResubscribe || resubscribed {
			sched.Sleep(s.ctx, backoff/2+rand.N(backoff/2))
			backoff = min(2*backoff, maxBackoff)
		}
		resubscribed = err == errResubscribe // only the first in a series skips the backoff
		s.moveChannels()
	}
}

func (s *subscriber) open() *conn {
	h := s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(s.channels) == 0 {
		s.closeLocked()
	}
	if s.closed() {
		return nil
	}
	c := &conn{
		pubsub:  s.node.Subscribe(observe.SubscriptionContext),
		opened:  time.Now(),
		writing: true,
	}
	c.sharded = !h.classic.Has(s.node)
	s.conn = c
	time.AfterFunc(sched.Timeout, func() { s.failIfSilent(c) })
	for name := range s.channels {
		s.sendLocked(command{subscribe, name})
	}
	return c
}

// dial establishes the connection by sending its first commands. No other
// goroutine uses c.pubsub until then.
func (s *subscriber) dial(c *conn) error {
	if err := s.write(s.ctx, c); err != nil {
		return err
	}
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	if s.closed() {
		return errClosed
	}
	c.dialed = true
	time.AfterFunc(tick, func() { s.checkSilence(c) })
	return nil
}

var errClosed = errors.New("subscriber closed")

// disconnect cleans up after c has failed with err, and reports whether to
// reconnect.
func (s *subscriber) disconnect(c *conn, err error) bool {
	_ = c.pubsub.Close()
	h := s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	s.conn = nil
	if c.silentTicks >= closeAfter {
		err = errNoReply
	}
	if err != errResubscribe && !c.replied && !s.closed() {
		s.failLocked(err)
	}
	for _, ch := range s.channels {
		ch.confirmed = false
		if err != errResubscribe {
			ch.fail(err)
		}
	}
	return !s.closed()
}

// moveChannels reassigns the channels whose slots have moved to another
// primary.
func (s *subscriber) moveChannels() {
	h := s.hub
	reloader := transport.ReloaderOf(h.rdb)
	if reloader == nil {
		return
	}
	ctx, cancel := context.WithTimeout(observe.SubscriptionContext, maxBackoff)
	defer cancel()
	reloader.Start()
	h.mu.Lock()
	names := slices.Collect(maps.Keys(s.channels))
	h.mu.Unlock()
	for _, name := range names {
		n, err := h.primaryFor(ctx, name)
		if err != nil || n == s.node {
			continue
		}
		h.mu.Lock()
		if ch := s.channels[name]; ch != nil {
			s.removeLocked(ch)
			h.assignLocked(n, ch)
		}
		h.mu.Unlock()
	}
}

// removeLocked removes ch. A subscriber that then stays empty for idleTime is
// closed.
func (s *subscriber) removeLocked(ch *channel) {
	delete(s.channels, ch.name)
	if len(s.channels) > 0 {
		return
	}
	empty := time.Now()
	s.emptySince = empty
	time.AfterFunc(idleTime, func() {
		s.hub.mu.Lock()
		defer s.hub.mu.Unlock()
		if len(s.channels) == 0 && s.emptySince.Equal(empty) {
			s.closeLocked()
		}
	})
}

func (s *subscriber) closed() bool { return s.ctx.Err() != nil }

// closeLocked stops the subscriber and closes its connection.
func (s *subscriber) closeLocked() {
	if s.closed() {
		return
	}
	s.hub.closing.Add(1)
	s.cancel()
	delete(s.hub.subscribers, s.node)
	if s.conn != nil && s.conn.dialed {
		go s.conn.pubsub.Close()
	}
}

// sendLocked queues a command. Without a connection it does nothing, because
// the next connection starts by subscribing to all current channels.
func (s *subscriber) sendLocked(cmd command) {
	c := s.conn
	if c == nil {
		return
	}
	c.outbox = append(c.outbox, cmd)
	if !c.writing {
		c.writing = true
		go func() {
			if s.write(noDial, c) != nil {
				_ = c.pubsub.Close() // makes read fail
			}
		}()
	}
}

// write empties the outbox of c. Only the first of its commands may dial.
func (s *subscriber) write(ctx context.Context, c *conn) error {
	for {
		s.hub.mu.Lock()
		if len(c.outbox) == 0 {
			c.writing = false
			s.hub.mu.Unlock()
			return nil
		}
		cmd := c.outbox[0]
		c.outbox = c.outbox[1:]
		if cmd.kind != ping {
			c.inFlight = append(c.inFlight, cmd)
		}
		s.hub.mu.Unlock()
		if err := c.send(ctx, cmd); err != nil {
			return err
		}
		ctx = noDial
	}
}

// send sends a command. The first opens the connection, and its handshake
// passes through hooks, which may panic.
func (c *conn) send(ctx context.Context, cmd command) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("hook panicked: %v", r)
		}
	}()
	switch {
	case cmd.kind == ping:
		return c.pubsub.Ping(ctx)
	case cmd.kind == subscribe && c.sharded:
		return c.pubsub.SSubscribe(ctx, cmd.name)
	case cmd.kind == subscribe:
		return c.pubsub.Subscribe(ctx, cmd.name)
	case c.sharded:
		return c.pubsub.SUnsubscribe(ctx, cmd.name)
	default:
		return c.pubsub.Unsubscribe(ctx, cmd.name)
	}
}

// read handles incoming messages until c fails.
func (s *subscriber) read(c *conn) error {
	for {
		msg, err := c.receive()
		s.hub.mu.Lock()
		if err != nil {
			err = s.handleErrorLocked(c, err)
		} else {
			err = s.handleMessageLocked(c, msg)
		}
		if err == nil {
			c.silentTicks = 0
		}
		s.hub.mu.Unlock()
		if err != nil {
			return err
		}
	}
}

// receive returns the next message. It recovers from the panic that a malformed
// reply causes in go-redis.
func (c *conn) receive() (msg any, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("unexpected message: %v", r)
		}
	}()
	return c.pubsub.Receive(noDial)
}

func (s *subscriber) handleMessageLocked(c *conn, msg any) error {
	switch m := msg.(type) {
	case *redis.Message:
		if ch := s.channels[m.Channel]; ch != nil {
			ch.notify(m.Payload)
		}
	case *redis.Subscription:
		cmd := command{subscribe, m.Channel}
		if strings.HasSuffix(m.Kind, "unsubscribe") {
			cmd.kind = unsubscribe
		}
		if len(c.inFlight) == 0 || c.inFlight[0] != cmd {
			return errResubscribe // unsolicited: the slot has moved
		}
		c.inFlight = c.inFlight[1:]
		s.repliedLocked(c)
		if ch := s.channels[m.Channel]; ch != nil && cmd.kind == subscribe && !c.hasPending(m.Channel) {
			ch.confirmed, ch.span = true, new(Span)
			ch.notify("")
		}
	}
	return nil
}

// hasPending reports whether a command for the channel is queued or in flight.
func (c *conn) hasPending(name string) bool {
	matches := func(cmd command) bool { return cmd.name == name }
	return slices.ContainsFunc(c.inFlight, matches) || slices.ContainsFunc(c.outbox, matches)
}

// handleErrorLocked handles a read error, and returns nil if the connection is
// still usable. Servers and proxies word refusals freely, so any error reply to
// a subscription counts as one, unless it is known to be transient.
func (s *subscriber) handleErrorLocked(c *conn, err error) error {
	reply, ok := errors.AsType[redis.Error](err)
	if !ok {
		return err
	}
	text, class := strings.ToLower(reply.Error()), transport.ReplyClass(reply)
	acl := strings.HasPrefix(text, "noperm")
	if acl && strings.Contains(text, "'ping'") {
		return nil
	}
	if class == transport.Retryable || len(c.inFlight) == 0 {
		return err
	}
	cmd := c.inFlight[0]
	c.inFlight = c.inFlight[1:]
	s.repliedLocked(c)
	channelOnly := acl && strings.Contains(text, "channel")
	switch {
	case cmd.kind == unsubscribe: // the subscription ends with the connection
	case c.sharded && !channelOnly:
		s.hub.classic.Add(s.node, reply, refusal.Long)
		return errResubscribe
	case acl || class == transport.Permanent:
		s.denyLocked(c, cmd.name, reply, refusal.Long)
	default:
		s.denyLocked(c, cmd.name, reply, refusal.Short)
	}
	return nil
}

// denyLocked fails subscriptions to a channel for ttl. Then it resubscribes, if
// earlier listeners still want the channel.
func (s *subscriber) denyLocked(c *conn, name string, cause error, ttl time.Duration) {
	err := s.hub.denied.Add(name, cause, ttl)
	ch := s.channels[name]
	if ch == nil {
		return
	}
	ch.fail(err)
	time.AfterFunc(ttl, func() {
		s.hub.mu.Lock()
		defer s.hub.mu.Unlock()
		if s.conn == c && s.channels[name] == ch && !ch.confirmed {
			s.sendLocked(command{subscribe, name})
		}
	})
}
