package redisstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/transport"
)

// Release runs Scripts.Pass; or Scripts.Hold if the key is to stay for a while; or Scripts.Release if nobody takes turns.
func (s *Store) Release(ctx context.Context, r driver.ReleaseRequest) (driver.ReleaseReply, error) {
	if r.Key.Queue == "" || r.Place == "" && !s.canGrant(r.Key.Lock) {
		return s.release(ctx, &r)
	}
	reply, err, refused := s.pass(ctx, &r)
	if !refused {
		return reply, err
	}
	reply, without := s.release(ctx, &r)
	if without == nil || errors.Is(without, driver.ErrLost) {
		s.bypassQueue(r.Key.Lock, err)
	}
	return reply, without
}

// canGrant reports whether a release may grant the key to a queued waiter.
func (s *Store) canGrant(key string) bool { return !s.noQueue.Has(key) && !s.noPublish.Has(key) }

func (s *Store) release(ctx context.Context, r *driver.ReleaseRequest) (driver.ReleaseReply, error) {
	script, from := s.scripts.Release, r.From
	if r.Keep > 0 {
		script = s.scripts.Hold
	}
	if r.Quiet || s.noPublish.Has(r.Key.Lock) {
		from = tellNobody
	}
	reply, _, err := s.run(ctx, script, r.Unanswered, r.Limit, func(m *transport.Message, args []any) []any {
		var key any = r.Key.Lock // once in an interface, as it is used twice
		args = append(args, 1, key, m.Marker(r.Token), s.from.Of(from), key)
		if r.Keep > 0 {
			args = append(args, r.Keep.Milliseconds()+1, mark(r))
		}
		return args
	})
	return s.readReleased(r.Key.Lock, reply, err)
}

// mark returns what Scripts.Hold appends to the token.
func mark(r *driver.ReleaseRequest) string {
	if r.MinHold {
		return ":kept"
	}
	return ":done"
}

// pass is release with the queue key. It also reports whether the server refused it.
func (s *Store) pass(ctx context.Context, r *driver.ReleaseRequest) (got driver.ReleaseReply, err error, refused bool) {
	script, from := s.scripts.Pass, r.From
	if r.Keep > 0 {
		script = s.scripts.Hold
	}
	if r.Quiet || s.noPublish.Has(r.Key.Lock) {
		from = tellNobody
	}
	reply, _, err := s.run(ctx, script, r.Unanswered, r.Limit, func(m *transport.Message, args []any) []any {
		var key any = r.Key.Lock // once in an interface, as it is used twice
		args = append(args, 2, key, r.Key.Queue)
		if r.Keep > 0 {
			return append(args, m.Marker(r.Token), s.from.Of(from), key, r.Keep.Milliseconds()+1, mark(r))
		}
		if r.Key.Fence != "" {
			args[2] = 3
			args = append(args, r.Key.Fence)
		}
		return append(args, m.Marker(r.Token), s.from.Of(from), key, r.Place, s.others(&r.Key))
	})
	if addCounter(&r.Key, reply) {
		return s.pass(ctx, r)
	}
	got, err2 := s.readReleased(r.Key.Lock, reply, err)
	return got, err2, transport.AllowsFallback(err)
}

// readReleased reads the reply or error of a release script: see lua/pass.lua.
func (s *Store) readReleased(key string, reply any, err error) (driver.ReleaseReply, error) {
	if isWrongType(err) || err == nil && reply == int64(0) {
		return driver.ReleaseReply{}, driver.ErrLost
	}
	if err = s.outcome(err); err != nil {
		return driver.ReleaseReply{}, err
	}
	if n, ok := reply.(int64); ok && n < 0 {
		return driver.ReleaseReply{Passed: n == -1, Ajar: time.Duration(-1-n) * time.Millisecond}, nil
	}
	if n, ok := reply.(int64); ok && n > 0 {
		return driver.ReleaseReply{Listeners: int(n) - 1}, nil
	}
	list, ok := reply.([]any)
	if !ok || len(list) > 1 {
		return driver.ReleaseReply{}, Unexpected(reply)
	}
	r := driver.ReleaseReply{Listeners: -1}
	if len(list) > 0 {
		r.Mute = fmt.Errorf("%v", list[0])
		s.noPublish.Add(key, r.Mute, transport.LongRefusal)
	}
	return r, nil
}

// tellNobody is what the script gets where publishing is refused.
const tellNobody = "tell nobody"
