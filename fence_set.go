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
	"github.com/lock/lock/internal/transport"
)

// Set atomically writes value to a Redis key, unless a holder with a higher
// fence has already written there. Like the command SET, it replaces any value
// and TTL. A holder may write many times with one fence, also concurrently.
// value can be of any type that go-redis accepts. Set copies it, so the caller
// may reuse it after any result.
//
// Set guarantees only that a write never replaces one with a higher fence:
//
//   - It accepts both holders if two primaries have issued the same fence.
//   - It does not protect a read-modify-write, because an older holder can
//     still write between the read and Set.
//   - If the server of rdb loses writes, it also forgets their fences.
//
// The SQL in the [fencing guide] covers these cases.
//
// The highest fence seen is stored at a second key in the same cluster slot:
// key+":fenced", followed by ":{key}" if key has no hash tag. If key has braces
// that form no tag, the second key starts with "fenced:" or has a numeric tag.
// It has no TTL, and deleting it lets stale holders write again.
//
// The error is an [*Error]. It matches [ErrStale] if the write was refused,
// [ErrNoFence] if f is zero, and [ErrUnknown] if no reply came. After
// ErrUnknown it is safe to retry. The unanswered write may still happen later,
// but never after a write with a higher fence. Set panics on the clients that
// [New] refuses.
//
// [fencing guide]: https://github.com/lock/lock/blob/main/docs/fencing.md
func (f Fence) Set(ctx context.Context, rdb redis.UniversalClient, key string, value any) error {
	key = strings.Clone(key)
	if f <= 0 {
		return &Error{Op: "write", Name: key, Err: ErrNoFence}
	}
	if err := checkLength("key", key, maxKey); err != nil {
		return &Error{Op: "write", Name: key, Err: err}
	}
	value, err := copyValue(value)
	if err != nil {
		return &Error{Op: "write", Name: key, Err: err}
	}
	client := transport.NewBatcher(transport.New(rdb))
	fill := func(m *transport.Message, args []any) []any {
		return append(args, 2, key, schema.FenceMarkKey(key),
			m.Marker(strconv.FormatInt(int64(f), 10)), value)
	}
	reply, _, err := client.Run(ctx, setScript, 0, 0, fill)
	if errwrap.Blocked(err) { // it was not sent, so it cannot be applied twice
		reply, _, err = client.Run(ctx, setScript, 1, 0, fill)
	}
	err = redisstore.Outcome(client, err)
	switch {
	case err != nil || reply == redisstore.ReplyOK:
	case reply == redisstore.ReplyRefused:
		err = ErrStale
	default:
		err = redisstore.Unexpected(reply)
	}
	return opError("write", key, err)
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
