// Package pubsub hears what is published on channels of Redis. A Hub has one connection to each primary that it listens
// to, opened with the first listener and closed soon after the last; it subscribes again by itself when a connection
// breaks, a server restarts or a slot moves.
//
// Sharded pub/sub (Redis 7) is used where the server allows it, whatever the client's type is, so that clients of both
// types hear each other. In a cluster go-redis would subscribe again to all sharded channels of a connection in one
// command, which fails for channels of several slots; so a broken connection is given up and each channel is asked for
// on its own, where its slot is then.
package pubsub

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/transport"
)

const (
	linger     = time.Second // how long a connection outlives its last listener; and a channel that one attends
	firstPause = 50 * time.Millisecond
	maxPause   = 2 * time.Second
	minAge     = time.Second      // limits the rate of Reconnect where it does not help
	pingEvery  = 10 * time.Second // a connection that does not answer by the next ping is given up
)

// Hub listens for its callers. It is safe for concurrent use.
type Hub struct {
	rdb redis.UniversalClient

	mu       sync.Mutex // guards all below, and all lines, connections and channels
	lines    map[node]*line
	channels map[string]*channel

	classic transport.RefusalCache[node]   // servers that refuse sharded pub/sub
	denied  transport.RefusalCache[string] // channels that cannot be subscribed to

	running  sched.Counter // lines that have not ended; it has a mutex of its own
	attended atomic.Int64  // channels that somebody attends, or has attended
}

// node is the client of one primary, or of a server that is the only one.
type node interface {
	Subscribe(ctx context.Context, channels ...string) *redis.PubSub
}

// channel is one that is listened to.
type channel struct {
	name      string
	line      *line
	live      bool // the server has confirmed the subscription
	listeners map[*listener]struct{}
	attended  bool        // it outlives its last listener
	unused    *time.Timer // ends it then
}

type listener struct {
	wake    func(payload string)
	first   chan error // gets nil when the subscription is confirmed for the first time, or why it is not
	settled bool       // first has got it
}

// New returns a Hub on rdb. It does no I/O.
func New(rdb redis.UniversalClient) *Hub {
	return &Hub{rdb: rdb, lines: map[node]*line{}, channels: map[string]*channel{}}
}

// Subscribe returns when the subscription is confirmed: from then on wake is called for each message, and with "" whenever
// messages may have been missed. wake must not block. Listen fails when ctx ends before, or when the server can't be
// reached or refuses; it then matches errors.ErrUnsupported while the refusal is remembered. stop ends listening.
func (h *Hub) Subscribe(ctx context.Context, name string, wake func(payload string)) (stop func(), err error) {
	return h.listen(ctx, name, false, wake)
}

// SubscribeGrants is Listen, but the subscription outlives its last listener for a while, in which Join costs nothing.
func (h *Hub) SubscribeGrants(ctx context.Context, name string, wake func(payload string)) (stop func(), err error) {
	return h.listen(ctx, name, true, wake)
}

var errNotReady = errors.New("not subscribed")

// HasGrantSubscriptions tells whether Join may find anything.
func (h *Hub) HasGrantSubscriptions() bool { return h.attended.Load() > 0 }

// Join is Attend where the channel is subscribed to already. Else it fails at once.
func (h *Hub) Join(name string, wake func(payload string)) (stop func(), err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	ch := h.channels[name]
	if ch == nil || !ch.live {
		return nil, errNotReady
	}
	e := &listener{wake: wake, settled: true}
	ch.listeners[e] = struct{}{}
	return sync.OnceFunc(func() { h.leave(name, e) }), nil
}

func (h *Hub) listen(ctx context.Context, name string, attend bool, wake func(payload string)) (stop func(), err error) {
	n, err := h.home(ctx, name)
	if err != nil {
		return nil, err
	}
	e := &listener{wake: wake, first: make(chan error, 1)}
	if err := h.join(n, name, attend, e); err != nil {
		return nil, err
	}
	select {
	case err = <-e.first:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		h.leave(name, e)
		return nil, err
	}
	return sync.OnceFunc(func() { h.leave(name, e) }), nil
}

// Reconnect replaces the connection that carries a channel, and subscribes again
// on the current primary. It is for callers who learn that the primary does not
// count their subscription: a demoted server keeps its subscribers and does not
// notify them. It does not block, and spares a connection younger than minAge.
func (h *Hub) Reconnect(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	ch := h.channels[name]
	if ch == nil || !ch.live {
		return
	}
	if c := ch.line.conn; c != nil && time.Since(c.opened) >= minAge {
		h.classic.Delete(ch.line.node) // the new primary may run a newer version
		go c.pubsub.Close()            // the reader fails, and line.run dials again
	}
}

// UseClassic is Reconnect for callers who also learn that the primary refuses
// SPUBLISH, although it may accept SSUBSCRIBE. The new connection uses classic
// pub/sub, and a sharded one is replaced whatever its age.
func (h *Hub) UseClassic(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	ch := h.channels[name]
	if ch == nil {
		return
	}
	h.classic.Add(ch.line.node, errors.ErrUnsupported, transport.LongRefusal)
	if c := ch.line.conn; c != nil && c.up && (c.sharded || time.Since(c.opened) >= minAge) {
		go c.pubsub.Close()
	}
}

// home returns the primary of a channel, as far as the client knows. It may ask a node for the slots: a hook that panics
// at that is an error.
func (h *Hub) home(ctx context.Context, name string) (n node, err error) {
	cluster, ok := h.rdb.(interface {
		MasterForKey(context.Context, string) (*redis.Client, error)
	})
	if !ok {
		return h.rdb, nil
	}
	defer func() {
		if r := recover(); r != nil {
			n, err = nil, fmt.Errorf("a hook has panicked: %v", r)
		}
	}()
	return cluster.MasterForKey(ctx, name)
}

func (h *Hub) join(n node, name string, attend bool, e *listener) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.denied.Get(name); err != nil {
		return err
	}
	ch := h.channels[name]
	if ch == nil {
		ch = &channel{name: name, listeners: map[*listener]struct{}{}, attended: attend}
		h.channels[name] = ch
		if attend {
			h.attended.Add(1)
		}
		h.put(n, ch)
	} else if ch.live {
		e.settle(nil)
	}
	ch.listeners[e] = struct{}{}
	return nil
}

// put makes ch one of the line to n.
func (h *Hub) put(n node, ch *channel) {
	l := h.lines[n]
	if l == nil {
		l = &line{hub: h, node: n, channels: map[string]*channel{}, quit: make(chan struct{})}
		h.lines[n] = l
		h.running.Add(1)
		go l.run()
	}
	ch.line = l
	l.channels[ch.name] = ch
	l.send(ask{subscribe, ch.name})
}

func (h *Hub) leave(name string, e *listener) {
	h.mu.Lock()
	defer h.mu.Unlock()
	ch := h.channels[name]
	if ch == nil {
		return
	}
	delete(ch.listeners, e)
	switch {
	case len(ch.listeners) > 0:
	case !ch.attended:
		h.drop(ch)
	case ch.unused == nil:
		ch.unused = time.AfterFunc(linger, func() {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.drop(ch)
		})
	default:
		ch.unused.Reset(linger)
	}
}

// drop ends a subscription, unless somebody listens.
func (h *Hub) drop(ch *channel) {
	if len(ch.listeners) > 0 || h.channels[ch.name] != ch {
		return
	}
	delete(h.channels, ch.name)
	if ch.attended {
		h.attended.Add(-1)
	}
	ch.line.send(ask{unsubscribe, ch.name})
	ch.line.remove(ch)
}

// Wait returns nil when no connection is left, or ctx's error. It does not wait for the time that unused ones linger.
func (h *Hub) Wait(ctx context.Context) error {
	for h.closeUnused(); h.running.Count() > 0; h.closeUnused() {
		if err := h.running.Wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (h *Hub) closeUnused() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, ch := range h.channels {
		h.drop(ch)
	}
	for _, l := range h.lines {
		if len(l.channels) == 0 {
			l.close()
		}
	}
}

func (e *listener) settle(err error) {
	if !e.settled {
		e.settled = true
		e.first <- err
	}
}

// ring wakes who listens to ch already, and tells the others that they do from now on.
func (ch *channel) ring(payload string) {
	for e := range ch.listeners {
		if e.settled {
			e.wake(payload)
		}
		e.settle(nil)
	}
}

// fail tells those whose subscription is not confirmed yet that it won't be.
func (ch *channel) fail(err error) {
	for e := range ch.listeners {
		e.settle(err)
	}
}
