package redisstore

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// setMessage is a SET NX on its way, in one allocation.
type setMessage struct {
	transport.Message
	cmd  redis.StatusCmd
	args [6]any
}

// Acquire sends a SET NX, which answers yes or no. The script is for those who want to know more, or need more than the key.
func (s *Store) Acquire(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	if r.Wait && !s.noQueue.Has(r.Key.Lock) {
		reply, err, refused := s.enter(ctx, &r)
		if !refused {
			return reply, err
		}
		s.bypassQueue(r.Key.Lock, err)
		return abandonEntry(reply.Place, err) // the script may have failed after its RPUSH
	}
	if r.Place != "" {
		return abandonEntry(r.Place, s.noQueue.Get(r.Key.Lock))
	}
	if s.needsScript(&r) {
		return s.acquireByScript(ctx, r)
	}
	m := new(setMessage)
	s.set(ctx, m, &r)
	return s.readSet(m, s.client.Process(ctx, &m.Message, r.Limit))
}

// abandonEntry makes a waiter start over with a new token when it can no longer
// reach its queue entry, as during a slot migration. The entry may still be
// granted, so its token must not be used in any other way: the grant would shorten
// a semaphore permit that the token holds, and a late message could pass for the
// grant of a second entry.
func abandonEntry(entry string, cause error) (driver.AcquireReply, error) {
	// Not wrapped: a permanent cause would end the wait, which can go on unqueued.
	err := fmt.Errorf("wait queue unavailable: %v", cause)
	return driver.AcquireReply{Place: entry, PlaceLost: true}, err
}

func (s *Store) needsScript(r *driver.AcquireRequest) bool {
	return r.From != "" || r.Resent || r.WantHolder || r.Fence != driver.FenceOff || s.places != nil
}

// set makes m the SET NX of a request.
func (s *Store) set(ctx context.Context, m *setMessage, r *driver.AcquireRequest) {
	m.cmd = *redis.NewStatusCmd(ctx, append(m.args[:0], "set", r.Key.Lock, m.Marker(r.Token+schema.OwnerSuffix(r.Owner)), "px", s.ttl.Of(r.TTL.Milliseconds()), "nx")...)
	m.Cmder, m.Route = &m.cmd, transport.CommandRoute(r.Unanswered)
}

// readSet reads the outcome of a SET NX that has ended with err.
func (s *Store) readSet(m *setMessage, err error) (driver.AcquireReply, error) {
	switch {
	case err == redis.Nil:
		return driver.AcquireReply{}, driver.ErrHeld
	case err != nil:
		return driver.AcquireReply{}, s.outcome(err)
	case m.cmd.Val() != "OK":
		return driver.AcquireReply{}, Unexpected(m.cmd.Val())
	}
	return driver.AcquireReply{Sent: m.Sent()}, nil
}

func (s *Store) acquireByScript(ctx context.Context, r driver.AcquireRequest) (driver.AcquireReply, error) {
	fill := func(m *transport.Message, args []any) []any { return s.acquisition(m, args, &r) }
	reply, sent, err := s.client.Run(ctx, s.scripts.Acquire, r.Unanswered, r.Limit, fill)
	return s.readByScript(reply, sent, err, &r)
}

// acquisition appends the keys and the arguments of Scripts.Acquire.
func (s *Store) acquisition(m *transport.Message, args []any, r *driver.AcquireRequest) []any {
	ttl, text := s.ttl.Of(r.TTL.Milliseconds()), schema.OwnerSuffix(r.Owner)
	if r.Fence != driver.FenceOff {
		args = append(args, 2, r.Key.Lock, r.Key.Fence, m.Marker(r.Token), ttl, text, r.Reserve+1, modeArgument(r.Fence))
	} else if args = append(args, 1, r.Key.Lock, m.Marker(r.Token), ttl, text); r.From != "" {
		args = append(args, 0, "")
	}
	if r.From != "" {
		args = append(args, r.From)
	}
	return s.appendAcquirePermits(args, r)
}

// readByScript reads the outcome of Scripts.Acquire, which has ended with err.
func (s *Store) readByScript(reply any, sent time.Time, err error, r *driver.AcquireRequest) (driver.AcquireReply, error) {
	if err = s.outcome(err); err != nil {
		return driver.AcquireReply{}, err
	}
	got, err := readAcquired(reply)
	if err != nil {
		return got, err
	}
	if r.Fence != driver.FenceOff && (got.Fence <= 0 || !got.AlreadyOurs && got.Fence <= int64(r.Reserve)) {
		return driver.AcquireReply{}, Unexpected(reply)
	}
	got.Sent = sent
	return got, nil
}

func modeArgument(f driver.FenceMode) string {
	if f == driver.FenceClock {
		return "clock"
	}
	return "counter"
}

// readAcquired reads Scripts.Acquire's reply.
func readAcquired(reply any) (driver.AcquireReply, error) {
	ours := false
	if list, ok := reply.([]any); ok {
		if len(list) == 2 {
			return readHeld(list)
		}
		if len(list) == 1 {
			reply, ours = list[0], true
		}
	}
	if fence, ok := readFence(reply); ok {
		return driver.AcquireReply{Fence: fence, AlreadyOurs: ours}, nil
	}
	return driver.AcquireReply{}, Unexpected(reply)
}

// hashLength is how much of a token's hash the scripts tell.
const hashLength = 16

func readHeld(list []any) (driver.AcquireReply, error) {
	remaining, ok := list[0].(int64)
	who, ok2 := list[1].(string)
	if !ok || !ok2 {
		return driver.AcquireReply{}, Unexpected(list)
	}
	if remaining == 0 {
		remaining = 1 // less than that is left, but it is known
	}
	reply := driver.AcquireReply{Remaining: time.Duration(remaining) * time.Millisecond, Holder: who[:min(hashLength, len(who))]}
	if who[len(reply.Holder):] == " done" {
		return reply, driver.ErrDone
	}
	reply.Owner, reply.Since = schema.ParseOwnerSuffix(who[len(reply.Holder):])
	return reply, driver.ErrHeld
}

func readFence(reply any) (int64, bool) {
	text, _ := reply.(string)
	n, err := strconv.ParseInt(text, 10, 64)
	return n, err == nil && n >= 0
}

// enter runs Scripts.Enter, and tells whether the server has refused that.
func (s *Store) enter(ctx context.Context, r *driver.AcquireRequest) (got driver.AcquireReply, err error, refused bool) {
	place, how, mode, fences := r.Place, "again", "", 0
	if r.Fence != driver.FenceOff {
		mode, fences = modeArgument(r.Fence), r.Reserve+1
	}
	if place == "" {
		how = "new"
		place = fmt.Sprintf("%s %d %d %s %d %d %s%s", r.Token, min(r.TTL, passedTTL).Milliseconds(), fences, mode,
			time.Now().Unix(), len(r.Owner), r.Owner, schema.GrantChannel(r.Key.Lock, s.id))
	}
	fill := func(m *transport.Message, args []any) []any {
		args = append(args, 2, r.Key.Lock, r.Key.Queue)
		if r.Key.Fence != "" {
			args[2] = 3
			args = append(args, r.Key.Fence)
		}
		args = append(args, m.Marker(r.Token), s.ttl.Of(r.TTL.Milliseconds()), place, how,
			mode, fences, s.others(&r.Key), schema.OwnerSuffix(r.Owner))
		return s.appendAcquirePermits(args, r)
	}
	reply, sent, err := s.client.Run(ctx, s.scripts.Enter, r.Unanswered, r.Limit, fill)
	if addCounter(&r.Key, reply) {
		return s.enter(ctx, r)
	}
	got.Place, refused = place, transport.AllowsFallback(err)
	if err = s.outcome(err); err != nil {
		return got, err, refused
	}
	if list, ok := reply.([]any); ok && len(list) == 5 {
		got, err = readHeld(list[:2])
		got.Sent = sent
		inLine, _ := list[2].(int64)
		switch {
		case inLine > 0:
			got.Place, got.Ahead = place, int(inLine-1)
		case how == "again":
			got.PlaceLost = true
		default:
			s.noQueue.Add(r.Key.Lock, errFull, transport.LongRefusal)
		}
		if list[3] != int64(1) {
			got.Deaf = true
			s.mixed.Add(r.Key.Lock, kindOf(list[3]), transport.LongRefusal)
		}
		switch list[4] {
		case int64(1): // the primary does not count our subscription
			s.hub.Reconnect(schema.GrantChannel(r.Key.Lock, s.id))
		case int64(2): // scripts cannot publish to it
			s.hub.UseClassic(schema.GrantChannel(r.Key.Lock, s.id))
		}
		return got, err, false
	}
	got, err = readAcquired(reply)
	got.Sent = sent
	return got, err, false
}

// passedTTL is how long the key is set for when a release gives it to one who waits: a waiter who has died costs no more.
const passedTTL = 1600 * time.Millisecond
