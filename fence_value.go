package lock

import (
	"context"
	"encoding"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/script"
	"github.com/lock/lock/internal/transport"
)

// Get atomically reads a Redis key and records f for it, unless a holder with a
// higher fence has already called Get or [Fence.Set] on that key. From then on,
// both refuse older holders. So a holder can read a value, change it and write
// it back without losing an update, as long as every writer uses Get and Set:
//
//	n, err := fence.Get(ctx, rdb, "counter").Int()
//	if err != nil && err != redis.Nil {
//		return err
//	}
//	return fence.Set(ctx, rdb, "counter", n+1)
//
// Get records f at the same second key as Set, even if key does not exist. Set's
// comment says which data the two calls suit, and gives their limits. Because it
// writes, Get never reads from a replica or a client-side cache, and it fails on a
// server that is out of memory.
//
// If key does not exist, the result's error is [redis.Nil] itself. Any other
// error is as for Set, and does not match redis.Nil. A key that holds another
// type than a string gives the server's WRONGTYPE error, and nothing is recorded.
func (f Fence) Get(ctx context.Context, rdb redis.UniversalClient, key string) *redis.StringCmd {
	reply, err := f.run(ctx, rdb, getScript, key)
	switch value, found := reply.(string); {
	case err != nil:
		// redis.Nil can also come from a Sentinel, a hook or ctx's cause. A caller
		// that took it for a missing key would overwrite the value.
		err = errwrap.Hide(err, redis.Nil)
	case found:
		return redis.NewStringResult(value, nil)
	case reply == redisstore.ReplyOK:
		return redis.NewStringResult("", redis.Nil)
	default:
		err = redisstore.Unexpected(reply)
	}
	return redis.NewStringResult("", opError("read", key, err))
}

// Set atomically writes value to a Redis key, unless a holder with a higher fence has
// already called [Fence.Get] or Set on that key. Like the command SET, it replaces any
// value and TTL. A holder may write many times. A successful write stands even if
// [Locker.Do] then returns [ErrLost].
//
// The error is an [*Error]. It matches [ErrStale] if the write was refused, [ErrNoFence]
// if f is zero, and [ErrUnknown] if no reply came. After ErrUnknown, the write may have
// happened, or may still happen. Repeat it with the same value, under
// [context.WithoutCancel] and a timeout. Only nil settles the outcome, because even
// ErrStale describes only the repeat.
//
// If value depends on the key's previous value, read that with Get. Use both calls only
// for a bounded set of keys that do not expire, where each update writes one key. A crash
// between two writes leaves only the first, so other data needs a [transaction].
//
// The highest fence is stored at a permanent [second key], which a pattern such as
// "balance:*" also matches. If that key is deleted, or the server loses writes, stale
// holders can write again. If two primaries issue the same fence, both holders are
// accepted, so use [WithClockFencing], and [WithMajority] or [WithReplicas] if there are
// replicas.
//
// [transaction]: https://github.com/lock/lock/blob/main/examples/transfer/README.md
// [second key]: https://github.com/lock/lock/blob/main/docs/fencing.md#a-value-in-redis
func (f Fence) Set(ctx context.Context, rdb redis.UniversalClient, key string, value any) error {
	reply, err := f.run(ctx, rdb, setScript, key, value)
	if err == nil && reply != redisstore.ReplyOK {
		err = redisstore.Unexpected(reply)
	}
	return opError("write", key, err)
}

// run runs the script of Get or Set with copies of key and values. If the script
// refuses f, the error is ErrStale. A value can have any type that go-redis accepts, and
// the caller may reuse it after any result. Calls with one fence may be concurrent. A write
// that arrives late is checked like any other, so it cannot follow a call with a higher fence.
//
// Calls that exceed the library's share of a busy pool queue inside the process, where they
// can miss their deadlines and delay lock calls on the same client.
func (f Fence) run(
	ctx context.Context, rdb redis.UniversalClient, s *script.Script, key string, values ...any,
) (reply any, err error) {
	if f <= 0 {
		return nil, ErrNoFence
	}
	if err := checkLength("key", key, maxKey); err != nil {
		return nil, err
	}
	key = strings.Clone(key)
	for i := range values {
		if values[i], err = copyValue(values[i]); err != nil {
			return nil, err
		}
	}
	client := transport.NewBatcher(transport.New(rdb))
	fill := func(m *transport.Message, args []any) []any {
		args = append(args, 2, key, schema.FenceMarkKey(key), m.Marker(strconv.FormatInt(int64(f), 10)))
		return append(args, values...)
	}
	reply, _, err = client.Run(ctx, s, 0, 0, fill)
	if errwrap.Blocked(err) { // it was not sent, so it cannot be applied twice
		reply, _, err = client.Run(ctx, s, 1, 0, fill)
	}
	if reply == redisstore.ReplyRefused {
		return nil, ErrStale
	}
	return reply, redisstore.Outcome(client, err)
}

// copyValue returns an argument that go-redis writes like value, but that shares no
// memory with it. A command can outlive its caller, even halfway through its write.
// The cases are in the order in which go-redis tests them.
func copyValue(value any) (any, error) {
	switch v := value.(type) {
	case string:
		return strings.Clone(v), nil
	case *string:
		if v != nil {
			return new(strings.Clone(*v)), nil
		}
	case []byte:
		return slices.Clone(v), nil
	case time.Time, *time.Time: // go-redis formats these, although they are marshalers
	case encoding.BinaryMarshaler:
		data, err := v.MarshalBinary()
		if err != nil {
			return nil, fmt.Errorf("marshaling the value: %w", errwrap.Wrap(err))
		}
		return slices.Clone(data), nil // data may be the marshaler's own buffer
	case net.IP:
		return slices.Clone(v), nil
	}
	if v := reflect.ValueOf(value); v.Kind() == reflect.Pointer && !v.IsNil() {
		pointer := reflect.New(v.Type().Elem())
		pointer.Elem().Set(v.Elem())
		return pointer.Interface(), nil
	}
	return value, nil
}
