package node

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/call"
	"github.com/lock/lock/internal/holder"
	"github.com/lock/lock/internal/keys"
)

// broken is the loss of a lease that somebody has broken.
func broken(reason string) error {
	if reason == "" {
		return driver.ErrBroken
	}
	return fmt.Errorf("%w: %s", driver.ErrBroken, reason)
}

// Inspect runs Scripts.Inspect. If the server refuses the keys together, as during
// a slot migration or under an ACL, it reads them one by one, and leaves out a
// fence counter or queue that cannot be read.
func (s *Store) Inspect(ctx context.Context, key driver.Key) (driver.Info, error) {
	reply, err := s.inspect(ctx, 3, key.Lock, key.Fence, key.Queue)
	if call.MayDoWithLess(err) {
		reply, err = s.inspect(ctx, 1, key.Lock)
		if list, ok := reply.([]any); ok && len(list) == 5 {
			list[2], list[3] = s.tryRead(ctx, "get", key.Fence), s.tryRead(ctx, "llen", key.Queue)
			if waiting, _ := list[3].(int64); waiting > 0 {
				list[4] = s.tryRead(ctx, "lrange", key.Queue, 0, 99)
			}
		}
	}
	i, _, err := s.readInspected(reply, err)
	return i, err
}

// inspect runs Scripts.Inspect, and returns its raw outcome.
func (s *Store) inspect(ctx context.Context, keysAndArguments ...any) (reply any, err error) {
	_ = resendOnce(ctx, func(unanswered int) error {
		reply, _, err = s.run(ctx, s.scripts.Inspect, unanswered, 0, func(_ *call.Message, args []any) []any {
			return append(args, keysAndArguments...)
		})
		return s.outcome(err)
	})
	return reply, err
}

// tryRead returns the reply to a command, or nil if it fails.
func (s *Store) tryRead(ctx context.Context, args ...any) any {
	cmd := redis.NewCmd(ctx, args...)
	if s.client.Process(ctx, &call.Message{Cmder: cmd}, 0) != nil {
		return nil
	}
	return cmd.Val()
}

// readInspected reads the outcome of inspect. The token releases the holder's lease.
func (s *Store) readInspected(reply any, err error) (i driver.Info, token string, _ error) {
	if err = s.outcome(err); err != nil {
		return i, "", err
	}
	list, ok := reply.([]any)
	if !ok || len(list) != 5 {
		return i, "", Unexpected(reply)
	}
	switch value := list[0].(type) {
	case string:
		i, token = holder.Read(value)
	case []any: // another type
		i.Held, i.Foreign = true, true
	}
	left, _ := list[1].(int64)
	if i.Held || i.Kept {
		i.Remaining = time.Duration(left) * time.Millisecond
	}
	i.Fence, _ = readFence(list[2])
	waiting, _ := list[3].(int64)
	i.Waiting = int(waiting)
	places, _ := list[4].([]any)
	for _, place := range places {
		text, _ := place.(string)
		i.Waiters = append(i.Waiters, readPlace(text))
	}
	return i, token, nil
}

// readPlace reads who stands at a place in line: see the scripts.
func readPlace(place string) (w driver.Waiter) {
	fields := strings.SplitN(place, " ", 7)
	if len(fields) < 7 {
		return w
	}
	seconds, _ := strconv.ParseInt(fields[4], 10, 64)
	length, _ := strconv.Atoi(fields[5])
	w.Since = time.Unix(seconds, 0)
	w.Owner = fields[6][:min(max(length, 0), len(fields[6]))]
	return w
}

// What can't be broken.
var (
	errEndless   = errors.New("its key never ends by itself, so only its holder can open it, or a break at once")
	errOtherType = errors.New("its key is another library's, and no string")
)

// Break asks who holds the lock, and breaks the lease of that one and no other. To break at once is to release the lock for its holder.
// Should that have left by now, it is done.
func (s *Store) Break(ctx context.Context, r driver.BreakRequest) error {
	return s.BreakIf(ctx, r, func(driver.Info) bool { return true })
}

// BreakIf is Break, but returns ErrNotHeld unless match accepts the holder.
func (s *Store) BreakIf(ctx context.Context, r driver.BreakRequest, match func(driver.Info) bool) error {
	args := []any{1, r.Key.Lock}
	if r.Now && s.places != nil {
		args = append(args, "break:now") // selects the permit: see package semaphore
	}
	i, token, err := s.readInspected(s.inspect(ctx, args...))
	switch {
	case err != nil:
		return err
	case !i.Held && !i.Kept, !match(i):
		return driver.ErrNotHeld
	case token == "":
		return driver.Permanent(errOtherType)
	case r.Now || i.Kept:
		err = resendOnce(ctx, func(unanswered int) error {
			_, err := s.Release(ctx, driver.ReleaseRequest{Key: r.Key, Token: token, Unanswered: unanswered})
			return err
		})
		if errors.Is(err, driver.ErrLost) {
			return nil
		}
		return err
	case i.Broken:
		return nil
	case i.Remaining < 0:
		return driver.Permanent(errEndless)
	}
	return resendOnce(ctx, func(unanswered int) error {
		reply, _, err := s.run(ctx, s.scripts.Break, unanswered, 0, func(m *call.Message, args []any) []any {
			return append(args, 1, r.Key.Lock, m.Proof(token), r.Reason)
		})
		if err = s.outcome(err); err == nil && reply != int64(0) && reply != int64(1) {
			err = Unexpected(reply)
		}
		return err
	})
}

// resendOnce repeats an idempotent command that got no reply, as after a load
// balancer has closed an idle connection. send returns a driver error.
func resendOnce(ctx context.Context, send func(unanswered int) error) error {
	err := send(0)
	if _, panicked := call.Panicked(err); panicked || !errors.Is(err, driver.ErrUnknown) || ctx.Err() != nil {
		return err
	}
	again := send(1)
	if again == nil || errors.Is(again, driver.ErrLost) {
		return again
	}
	return fmt.Errorf("%w; before: %w", again, err)
}

// pageSize is how many keys a server looks at for one command.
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
			for cursor := uint64(0); ; {
				var cmd *redis.ScanCmd
				err := resendOnce(ctx, func(int) error {
					m := new(call.Message)
					cmd = redis.NewScanCmd(ctx, nil, "scan", cursor, "match", m.Proof(pattern), "count", pageSize)
					m.Cmder = cmd
					return s.outcome(c.Process(ctx, m, 0))
				})
				if err != nil && !s.ownsSlot(ctx, c) {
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
func (s *Store) ownsSlot(ctx context.Context, primary call.Client) bool {
	for slot := range keys.Slots {
		if owner := s.client.Node(ctx, keys.InSlot(slot)); owner == "" || owner == primary.Addr() {
			return true
		}
	}
	return false
}
