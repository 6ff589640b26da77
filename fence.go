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

// Fence is a fencing token: a number that rises with every grant of a name, though not always by one. A resource that
// remembers the highest it has seen, and refuses lower ones, is safe from a holder that was paused and goes on after
// its lease has ended, which no lock can prevent (see Kleppmann, "How to do distributed locking", 2016).
//
// The counter lives in Redis. If Redis loses it (a flush, an eviction, a restore, a new server), fences of WithFencing begin at
// 1 again, and a resource that has seen higher ones refuses every holder until RaiseFence has been called. Fences of
// WithClockFencing go on above the old ones, as far as the server's clock does: prefer these.
//
// Zero means that the lock was taken without fencing.
type Fence int64

// RaiseFence makes the next fence of name higher than atLeast, and never lower than it would be. That is how to go on when
// Redis has lost its data: counters begin at 1 again, and resources that have seen higher fences refuse every holder. Raise
// the counter to the highest fence that any resource of the name has seen. A process that passes the lock from one waiter to
// the next has reserved fences for them, and may give out lower ones for one second more. With WithClockFencing none of this is
// needed, as long as the server's clock was not set back.
//
// The counter is that of name under the Locker's prefix. It is raised whether or not the lock is held; a holder keeps the
// fence that it has. RaiseFence repeats a command that fails, for about a second. The error is an *Error. It matches
// ErrUnknown if no answer came: then it is safe to call again. It matches ErrNoFence if atLeast is not positive, and
// errors.ErrUnsupported if the Store can't raise fences. RaiseFence may be called concurrently.
func (l *Locker) RaiseFence(ctx context.Context, name string, atLeast Fence) error {
	if err := l.raiseFence(ctx, name, atLeast); err != nil {
		return &Error{Op: "raise fence", Name: name, Err: err}
	}
	return nil
}

// maxRaise leaves as many numbers above as below: a counter at the end of its range could not rise any more.
const maxRaise = math.MaxInt64 / 2

func (l *Locker) raiseFence(ctx context.Context, name string, atLeast Fence) error {
	raiser, ok := l.core.store.(driver.FenceRaiser)
	switch _, err := l.checkedKey(name); {
	case err != nil:
		return err
	case atLeast <= 0:
		return ErrNoFence
	case atLeast > maxRaise:
		return fmt.Errorf("%d is too high: at most %d", atLeast, int64(maxRaise))
	case !ok:
		return fmt.Errorf("the Store does not raise fences: %w", errors.ErrUnsupported)
	case ctx.Err() != nil:
		return errwrap.Context(ctx)
	}
	key := l.wholeKey(name)
	err := coordinator.Retry(ctx, func(unanswered int) error {
		return raiser.RaiseFence(ctx, driver.RaiseRequest{Key: key, TTL: l.opts.ttl, AtLeast: int64(atLeast), Unanswered: unanswered})
	})
	repanic(err)
	return err
}

// Set writes value to key in Redis unless a holder with a newer fence has written there before, atomically. As SET does,
// it replaces whatever is there, and its TTL. The same fence may write again and again. It is what a protected resource does,
// for a resource that is a Redis value; docs/fencing.md shows the same in SQL.
//
// The highest fence seen is kept at a second key of the same cluster slot, key followed by ":fenced" and, if key has no
// hash tag, by ":{key}"; for a key with braces that are no tag it is one that begins with "fenced:", or that has a number
// in the braces. It has no TTL: deleting it lets stale holders write again.
//
// The error is an *Error that matches ErrStale if the write was refused, ErrNoFence if f is zero, and ErrUnknown if no
// answer came: then writing again is safe, and the write may also happen late, but never after one with a newer fence.
// Set may be called concurrently.
func (f Fence) Set(ctx context.Context, rdb redis.UniversalClient, key string, value any) error {
	if f <= 0 {
		return &Error{Op: "write", Name: key, Err: ErrNoFence}
	}
	if err := checkLength("key", key, maxKey); err != nil {
		return &Error{Op: "write", Name: key, Err: err}
	}
	client := transport.NewBatcher(transport.New(rdb))
	reply, _, err := client.Run(ctx, setScript, 0, 0, func(m *transport.Message, args []any) []any {
		return append(args, 2, key, schema.FenceMarkKey(key), m.Marker(strconv.FormatInt(int64(f), 10)), value)
	})
	err = redisstore.Outcome(client, err)
	switch {
	case err != nil || reply == int64(1):
	case reply == int64(0):
		err = ErrStale
	default:
		err = redisstore.Unexpected(reply)
	}
	repanic(err)
	if err != nil {
		return &Error{Op: "write", Name: key, Err: err}
	}
	return nil
}
