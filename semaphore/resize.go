package semaphore

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/script"
	"github.com/lock/lock/internal/transport"
)

// resizeLasts is how long the size from Resize overrides the callers'.
const resizeLasts = 24 * time.Hour

// Resize changes the number of permits of a name, which may be in use. key is
// the result of [lock.Locker.Key]. For one day, n overrides the value that
// processes passed to New. So call Resize first, then deploy the new n within a
// day. If you use [Place] as an index, follow the order that it describes instead.
//
// Shrinking evicts no holder. New holders are admitted once enough permits have
// been released. If Redis loses data, it can forget the call, so repeat it then.
//
// Resize fails on the key of a plain lock. If the key is not in use, it does
// not exist in Redis, so Resize can judge only by the key's name: a key that
// contains "lock:" but not "semaphore:lock:" counts as a plain lock's key. If
// lock.WithKey gives your semaphore such a key, hold a permit while you call
// Resize. Resize cannot recognize a free plain lock whose key has any other
// form.
//
// A name that is passed as key by mistake looks like a key from lock.WithKey.
// So if key does not contain "lock:" and nobody holds a permit there, Resize
// succeeds but logs a warning to the default logger.
func Resize(ctx context.Context, rdb redis.UniversalClient, key string, n int) error {
	if err := checkPermits(n); err != nil {
		return fmt.Errorf("semaphore: resize: %w", err)
	}
	if key == "" {
		return errors.New("semaphore: resize: empty key")
	}
	key = strings.Clone(key)
	if err := resize(ctx, transport.NewBatcher(transport.New(rdb)), loadResize(rdb), key, n); err != nil {
		return fmt.Errorf("semaphore: resize %s: %w", key, err)
	}
	return nil
}

const passKey = "pass the result of the semaphore's Locker.Key"

var errNoSemaphore = errors.New("the key belongs to a plain lock, not a semaphore; " + passKey)

func resize(ctx context.Context, client *transport.Batcher, lua *script.Script, key string, n int) error {
	now, err := serverTime(ctx, client, key)
	if err != nil {
		return err
	}
	until := strconv.FormatInt(now.Add(resizeLasts).UnixMilli(), 10)
	mayCreate := !strings.Contains(key, "lock:") || strings.Contains(key, "semaphore:lock:")
	reply, _, err := client.Run(ctx, lua, 0, 0, func(m *transport.Message, args []any) []any {
		return append(args, 1, key, m.Marker(until), mayCreate, n)
	})
	if reply == int64(0) {
		return errNoSemaphore
	}
	if err == nil && !strings.Contains(key, "lock:") && isIdle(ctx, client, key) {
		observe.Warn(nil, "semaphore: resized a key that is not in use; if it is a name, "+passKey, "key", key)
	}
	return redisstore.Outcome(client, err)
}

// isIdle reports whether the hash at key is known to hold only the shared state.
func isIdle(ctx context.Context, client *transport.Batcher, key string) bool {
	m := new(transport.Message)
	cmd := redis.NewIntCmd(ctx, "eval", "return redis.call('HLEN', KEYS[1])", 1, key, m.Marker(""))
	m.Cmder = cmd
	return client.Process(ctx, m, 0) == nil && cmd.Val() <= 1
}

// serverTime returns the time of key's primary. A cluster client would send a
// plain TIME to any node.
func serverTime(ctx context.Context, client *transport.Batcher, key string) (time.Time, error) {
	var cmd *redis.TimeCmd
	err := redisstore.ResendOnce(ctx, func(unanswered int) error {
		for resender := (transport.Resender{}); ; {
			m := &transport.Message{Route: transport.CommandRoutes.After(unanswered)}
			cmd = redis.NewTimeCmd(ctx, "eval", "return redis.call('TIME')", 1, key, m.Marker(""))
			m.Cmder = cmd
			if err := client.Process(ctx, m, 0); !resender.Again(ctx, client.Client, err, 0) {
				return redisstore.Outcome(client, err)
			}
		}
	})
	if err != nil {
		return time.Time{}, err // a worker may still be writing to cmd
	}
	return cmd.Val(), nil
}
