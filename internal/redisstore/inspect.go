package redisstore

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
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
		if list, ok := reply.([]any); ok && len(list) > inspectEntries {
			list[inspectFence] = s.tryRead(ctx, "get", key.Fence)
			list[inspectWaiting] = s.tryRead(ctx, "llen", key.Queue)
			if waiting, _ := list[inspectWaiting].(int64); waiting > 0 {
				list[inspectEntries] = s.tryRead(ctx, "lrange", key.Queue, 0, 99)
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
	if !ok || len(list) <= inspectEntries || len(list) > inspectReaders+1 {
		return info, nil, Unexpected(reply)
	}
	described := readHolding(list[inspectValue], list[inspectTTL])
	info = described.Info
	info.Fence, _ = readFence(list[inspectFence])
	waiting, _ := list[inspectWaiting].(int64)
	info.Waiting = int(waiting)
	entries, _ := list[inspectEntries].([]any)
	for _, entry := range entries {
		text, _ := entry.(string)
		info.Waiters = append(info.Waiters, parseQueueEntry(text))
	}
	if len(list) > inspectReaders {
		leases = readReaders(list[inspectReaders])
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
