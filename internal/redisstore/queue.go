package redisstore

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// bypassQueue remembers that the server refused a queue script for a key.
func (s *Store) bypassQueue(key string, cause error) {
	ttl := transport.ShortRefusal
	if driver.IsPermanent(cause) {
		ttl = transport.LongRefusal
	}
	s.noQueue.Add(key, cause, ttl)
}

// What others do who want a key, but don't stand in line for it: Scripts.Enter and Scripts.Pass leave the lock free for them now and then.
var (
	nobody any = "" // once in interfaces
	poll   any = "poll"
	listen any = "listen"
)

// errFull: the queue is as long as it may be.
var errFull = errors.New("ten thousand processes wait already")

// What was seen at a key.
var (
	errForeign = errors.New("locked by another library")
	errOlder   = errors.New("locked by a version that has no queue")
)

// kindOf reads what Scripts.Enter says of a holder that does not serve the queue.
func kindOf(holder any) error {
	if holder == int64(2) {
		return errOlder
	}
	return errForeign
}

func (s *Store) others(key *driver.Key) any {
	switch seen := s.mixed.Get(key.Lock); {
	case errors.Is(seen, errOlder):
		return listen
	case key.Polled, seen != nil:
		return poll
	default:
		return nobody
	}
}

// needCounter is the reply of a script that has to grant the lock to a fenced
// waiter and was not given the fence counter.
const needCounter = "need counter"

// addCounter adds the fence counter to key if reply asks for it, and reports
// whether the command has to be repeated.
func addCounter(key *driver.Key, reply any) bool {
	if reply != needCounter || key.Fence != "" {
		return false
	}
	key.Fence = schema.FenceKeyOf(key.Lock, key.Queue)
	return true
}

// probe is the message that scripts publish only to count its receivers.
const probe = "- 0 0"

// Attend subscribes to the channel of this Store for the key.
func (s *Store) Attend(ctx context.Context, key driver.Key, ready bool, told func(driver.Grant)) (stop func(), err error) {
	if err := s.noQueue.Get(key.Lock); err != nil {
		return nil, err
	}
	if ready && !s.hub.HasGrantSubscriptions() {
		return nil, errNotReady
	}
	channel := schema.GrantChannel(key.Lock, s.id)
	hear := func(text string) {
		if text != probe {
			told(readGrant(text))
		}
	}
	if ready {
		return s.hub.Join(channel, hear)
	}
	ctx, cancel := context.WithTimeout(ctx, transport.Timeout)
	defer cancel()
	return s.hub.SubscribeGrants(ctx, channel, hear)
}

// ShareID makes Stores that nobody uses yet one waiter: a token has the same place in line at each of them.
func ShareID(stores []driver.Store) {
	id := stores[0].(*Store).id
	for _, s := range stores {
		s.(*Store).id = id
	}
}

// readGrant reads a message from lua/lib/grant.lua: a token, for how many ms it has the key, and its fence; or that there is reason to try, maybe after
// so many ms.
//
// A "+" before the duration marks a grant as final. Earlier versions parse the
// sign as part of the number, and publish grants without it that their script may
// have revoked. Such a grant gets no duration, so a command has to confirm it.
func readGrant(text string) (g driver.Grant) {
	token, rest, _ := strings.Cut(text, " ")
	ms, fence, granted := strings.Cut(rest, " ")
	n, _ := strconv.ParseInt(ms, 10, 64)
	g.Lasts = time.Duration(n) * time.Millisecond
	if granted {
		g.Token = token
		g.Fence, _ = strconv.ParseInt(fence, 10, 64)
		if !strings.HasPrefix(ms, "+") {
			g.Lasts = 0
		}
	}
	return g
}

var errNotReady = errors.New("lock: not subscribed")
