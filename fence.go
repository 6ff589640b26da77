package lock

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// Fence is a fencing token: a number that increases with every grant of a name,
// though not always by one. No lock can stop a paused holder from resuming
// after its lease has ended. A resource is safe from such a holder if it
// remembers the highest fence it has seen and rejects lower ones (see
// Kleppmann, "How to do distributed locking", 2016).
//
// During a failover, two primaries can issue the same fence. So a resource
// should also reject an equal fence in a holder's first request, as the SQL in
// the [fencing guide] does.
//
// If Redis loses the counter (by a flush, eviction, restore or new server),
// [WithFencing] restarts at 1, and resources reject every holder until
// [Locker.RaiseFence] is called. Prefer [WithClockFencing], whose fences keep
// increasing as long as the server's clock does.
//
// Zero means that the lock was acquired without fencing.
//
// [fencing guide]: https://github.com/lock/lock/blob/main/docs/fencing.md
type Fence int64

// RaiseFence makes the next fence of name higher than atLeast. It never lowers
// the counter. After Redis has lost its data, call it with the highest fence
// that any resource has seen. [WithClockFencing] makes that unnecessary unless
// the server's clock was set back.
//
// The counter is raised even if the lock is held. The current holder keeps its
// fence, except that a claim reports the raised value when it is next extended
// or repeated. A process that has reserved fences for handoffs (see
// [WithMaxHandoffs]) may issue lower fences for one more second.
//
// RaiseFence retries for about a second, plus any time to connect. The error is
// an [*Error]. It matches [ErrUnknown] if no reply came, and calling again is then
// safe. It matches [ErrNoFence] if atLeast is not positive, and
// [errors.ErrUnsupported] if the Store cannot raise fences.
func (l *Locker) RaiseFence(ctx context.Context, name string, atLeast Fence) error {
	return opError("raise fence", name, l.raiseFence(ctx, name, atLeast))
}

// maxRaise leaves half of the counter's range for later grants.
const maxRaise = math.MaxInt64 / 2

func (l *Locker) raiseFence(ctx context.Context, name string, atLeast Fence) error {
	raiser, ok := l.core.store.(driver.FenceRaiser)
	switch _, err := l.checkedKey(name); {
	case err != nil:
		return err
	case atLeast <= 0:
		return ErrNoFence
	case atLeast > maxRaise:
		return fmt.Errorf("the fence %d is too high: the maximum is %d", atLeast, int64(maxRaise))
	case !ok:
		return fmt.Errorf("the Store cannot raise fences: %w", errors.ErrUnsupported)
	case ctx.Err() != nil:
		return errwrap.Context(ctx)
	}
	key := l.allKeys(name)
	l.core.coordinator.ExpireLingering(key.Lock) // its reserved fences may be lower
	return coordinator.Retry(ctx, func(unanswered int) error {
		return raiser.RaiseFence(ctx, driver.RaiseRequest{
			Key:        key,
			TTL:        l.opts.ttl,
			AtLeast:    int64(atLeast),
			Unanswered: unanswered,
		})
	})
}

// Set atomically writes value to a Redis key, unless a holder with a higher
// fence has already written there. Like the command SET, it replaces any value
// and TTL. A holder may write many times with one fence, also concurrently.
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
	if f <= 0 {
		return &Error{Op: "write", Name: key, Err: ErrNoFence}
	}
	if err := checkLength("key", key, maxKey); err != nil {
		return &Error{Op: "write", Name: key, Err: err}
	}
	client := transport.NewBatcher(transport.New(rdb))
	reply, _, err := client.Run(ctx, setScript, 0, 0, func(m *transport.Message, args []any) []any {
		return append(args, 2, key, schema.FenceMarkKey(key),
			m.Marker(strconv.FormatInt(int64(f), 10)), value)
	})
	err = redisstore.Outcome(client, err)
	switch {
	case err != nil || reply == int64(1):
	case reply == int64(0):
		err = ErrStale
	default:
		err = redisstore.Unexpected(reply)
	}
	return opError("write", key, err)
}
