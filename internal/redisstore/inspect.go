package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// brokenError returns the error for a lease that was ended by Break.
func brokenError(reason string) error {
	if reason == "" {
		return driver.ErrBroken
	}
	return fmt.Errorf("%w: %s", driver.ErrBroken, reason)
}

// Inspect runs Scripts.Inspect. If the server refuses the keys together, as
// during a slot migration or under an ACL, it reads them one by one, and leaves
// out a fence counter or queue that cannot be read.
func (s *Store) Inspect(ctx context.Context, key driver.Key) (driver.Info, error) {
	reply, err := s.runInspect(ctx, "", key.Lock, key.Fence, key.Queue)
	if transport.AllowsFallback(err) {
		reply, err = s.runInspect(ctx, "", key.Lock)
		if list, ok := reply.([]any); ok && len(list) >= 5 {
			list[2], list[3] = s.tryRead(ctx, "get", key.Fence), s.tryRead(ctx, "llen", key.Queue)
			if waiting, _ := list[3].(int64); waiting > 0 {
				list[4] = s.tryRead(ctx, "lrange", key.Queue, 0, 99)
			}
		}
	}
	info, _, err := s.readInspected(reply, err)
	return info, err
}

// runInspect runs Scripts.Inspect and returns the transport's last error. The
// script takes no lock, so the outcome of an earlier send does not matter.
func (s *Store) runInspect(ctx context.Context, purpose string, keys ...any) (reply any, err error) {
	fill := func(m *transport.Message, args []any) []any {
		args = append(append(args, len(keys)), keys...)
		return append(args, m.Marker(purpose))
	}
	_ = ResendOnce(ctx, func(unanswered int) error {
		reply, _, err = s.client.Run(ctx, s.scripts.Inspect, unanswered, 0, fill)
		return s.outcome(err)
	})
	return reply, err
}

// tryRead returns the reply to a command, or nil if it fails.
func (s *Store) tryRead(ctx context.Context, command, key string, args ...any) any {
	cmd := redis.NewCmd(ctx, s.client.ReadArgs(command, key, args...)...)
	if s.client.Process(ctx, &transport.Message{Cmder: cmd}, 0) != nil {
		return nil
	}
	return cmd.Val()
}

// A holding is one lease of a key, and the token that releases it.
type holding struct {
	driver.Info
	token string
}

// readHolding decodes a lock's value and its PTTL.
func readHolding(value, ttl any) (h holding) {
	switch value := value.(type) {
	case string:
		h.Info, h.token = schema.ParseValue(value)
	case []any: // the key is not a string
		h.Held, h.Foreign = true, true
	}
	if remaining, _ := ttl.(int64); h.Held || h.Kept {
		h.Remaining = time.Duration(remaining) * time.Millisecond
	}
	return h
}

// readInspected decodes the reply or error of Scripts.Inspect. It also returns
// the leases that a break ends: the one that info describes, or all readers'.
func (s *Store) readInspected(reply any, err error) (info driver.Info, leases []holding, _ error) {
	if err = s.outcome(err); err != nil {
		return info, nil, err
	}
	list, ok := reply.([]any)
	if !ok || len(list) < 5 || len(list) > 6 {
		return info, nil, Unexpected(reply)
	}
	described := readHolding(list[0], list[1])
	info = described.Info
	info.Fence, _ = readFence(list[2])
	waiting, _ := list[3].(int64)
	info.Waiting = int(waiting)
	entries, _ := list[4].([]any)
	for _, entry := range entries {
		text, _ := entry.(string)
		info.Waiters = append(info.Waiters, parseQueueEntry(text))
	}
	if len(list) == 6 {
		leases = readReaders(list[5])
	}
	for _, reader := range leases {
		info.Readers = append(info.Readers, reader.Info)
	}
	if len(leases) == 0 {
		leases = []holding{described}
	}
	return info, leases, nil
}

// readReaders decodes the readers of a read-write lock, and sorts them by expiry.
func readReaders(reply any) (readers []holding) {
	list, _ := reply.([]any)
	for _, reader := range list {
		if pair, _ := reader.([]any); len(pair) == 2 {
			readers = append(readers, readHolding(pair[0], pair[1]))
		}
	}
	slices.SortFunc(readers, func(a, b holding) int { return cmp.Compare(a.Remaining, b.Remaining) })
	return readers
}

// parseQueueEntry returns the waiter of a queue entry: see lua/lib/queue.lua.
func parseQueueEntry(entry string) (w driver.Waiter) {
	fields := strings.SplitN(entry, " ", 7)
	if len(fields) < 7 {
		return w
	}
	seconds, _ := strconv.ParseInt(fields[4], 10, 64)
	length, _ := strconv.Atoi(fields[5])
	w.Since, w.Reads = time.Unix(seconds, 0), strings.HasSuffix(entry, schema.ReadSide.ChannelSuffix())
	w.Owner = fields[6][:min(max(length, 0), len(fields[6]))]
	return w
}

// Errors for keys that Break cannot handle.
var (
	errNoExpiry = errors.New(
		"the key never expires, so only its holder or an immediate break can free it")
	errOtherType = errors.New("the key belongs to another library and is not a string")
)

// Break looks up the current holder, or all readers, and breaks only those leases.
// With r.Now it releases the lock on the holder's behalf. It also succeeds if the
// holder has released the lock since the lookup.
func (s *Store) Break(ctx context.Context, r driver.BreakRequest) error {
	return s.BreakIf(ctx, r, func(driver.Info) bool { return true })
}

// BreakIf is Break, but returns ErrNotHeld unless match accepts the holder.
func (s *Store) BreakIf(
	ctx context.Context, r driver.BreakRequest, match func(driver.Info) bool,
) error {
	purpose := ""
	if r.Now {
		purpose = "break:now" // selects the permit of a semaphore
	}
	info, leases, err := s.readInspected(s.runInspect(ctx, purpose, r.Key.Lock))
	switch {
	case err != nil:
		return err
	case !info.Held && !info.Kept, !match(info):
		return driver.ErrNotHeld
	case len(leases) == 1:
		return s.breakLease(ctx, &r, &leases[0].Info, leases[0].token)
	}
	for group := range slices.Chunk(leases, maxGroup) {
		errs := slices.Repeat([]error{driver.ErrUnknown}, len(group)) // stays if a hook calls Goexit
		var wg sync.WaitGroup
		for i := range group {
			wg.Go(func() { errs[i] = s.breakLease(ctx, &r, &group[i].Info, group[i].token) })
		}
		wg.Wait()
		if err := cmp.Or(errs...); err != nil {
			return fmt.Errorf("some of %d readers may have been revoked: %w", len(leases), err)
		}
	}
	return nil
}

// breakLease breaks or releases one lease, and succeeds if that has ended already.
func (s *Store) breakLease(ctx context.Context, r *driver.BreakRequest, info *driver.Info, token string) error {
	switch {
	case token == "":
		return driver.Permanent(errOtherType)
	case r.Now || info.Kept:
		err := ResendOnce(ctx, func(unanswered int) error {
			_, err := s.Release(ctx, driver.ReleaseRequest{Key: r.Key, Token: token, Unanswered: unanswered})
			return err
		})
		if errors.Is(err, driver.ErrLost) {
			return nil
		}
		return err
	case info.Broken:
		return nil
	case info.Remaining < 0:
		return driver.Permanent(errNoExpiry)
	}
	fill := func(m *transport.Message, args []any) []any {
		return append(args, 1, r.Key.Lock, m.Marker(token), r.Reason)
	}
	return ResendOnce(ctx, func(unanswered int) error {
		reply, _, err := s.client.Run(ctx, s.scripts.Break, unanswered, 0, fill)
		if err = s.outcome(err); err == nil && reply != int64(0) && reply != int64(1) {
			err = Unexpected(reply)
		}
		return err
	})
}

// MayResend reports whether a call that does not wait should send its command a
// second time, because the first may have met a dead connection.
func MayResend(err error) bool { return errors.Is(err, driver.ErrUnknown) || errwrap.Blocked(err) }

// ResendOnce repeats an idempotent command that got no reply, as after a load
// balancer has closed an idle connection. send returns a driver error.
func ResendOnce(ctx context.Context, send func(unanswered int) error) error {
	err := send(0)
	if _, panicked := errwrap.Panicked(err); panicked || !MayResend(err) || ctx.Err() != nil {
		return err
	}
	again := send(1)
	if again == nil || errors.Is(again, driver.ErrLost) {
		return again
	}
	return fmt.Errorf("%w; earlier error: %w", again, err)
}

// pageSize is the COUNT of each SCAN.
const pageSize = 1000

// Keys scans each primary, one after the other.
func (s *Store) Keys(ctx context.Context, pattern string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		clients, err := s.client.Primaries(ctx)
		if err != nil {
			yield("", s.outcome(err))
			return
		}
		for _, c := range clients {
			var limit time.Duration
			replaced := !s.ownsSlot(ctx, c)
			if replaced { // probably dead, so do not wait for a connection
				limit = sched.Timeout
			}
			for cursor := uint64(0); ; {
				var cmd *redis.ScanCmd
				err := ResendOnce(ctx, func(unanswered int) error {
					m := &transport.Message{Route: transport.CommandRoutes.After(unanswered)}
					cmd = redis.NewScanCmd(ctx, nil,
						"scan", cursor, "match", m.Marker(pattern), "count", pageSize)
					m.Cmder = cmd
					return s.outcome(c.Process(ctx, m, limit))
				})
				if err != nil && replaced {
					break
				}
				if err != nil {
					yield("", err)
					return
				}
				var page []string
				page, cursor = cmd.Val()
				for _, key := range page {
					if !yield(key, nil) {
						return
					}
				}
				if cursor == 0 {
					break
				}
			}
		}
	}
}

// ownsSlot reports whether a primary may own a slot. A cluster can go on listing a
// dead primary after its replica has taken over.
func (s *Store) ownsSlot(ctx context.Context, primary *transport.Client) bool {
	const stride = 6257 // odd, so it visits every slot, and large, so it soon meets each range
	for i := range schema.Slots {
		slot := i * stride % schema.Slots
		if owner := s.client.Node(ctx, schema.InSlot(slot)); owner == nil || owner.Options().Addr == primary.Addr() {
			return true
		}
	}
	return false
}
