package lock

// Each fenced name has a counter in Redis, which has no TTL. The script that grants
// the lock also advances the counter with INCRBY (lua/storage/counter.lua), so fences
// are in the order of the grants. A lease may reserve several fences, one for each
// goroutine that it is handed to. With WithClockFencing, the counter is first raised
// to the server's clock (lua/lib/counter.lua).

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/errwrap"
)

// Fence is a fencing token: a number that increases with every grant of a name,
// though not always by one. No lock can stop a stalled holder from resuming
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
// increasing as long as the server's clock does, within that option's limits.
//
// [Lock.Fence] returns a lock's fence. Inside [Locker.Do], get the Lock by passing
// your function's context to [FromContext]. Zero means that the lock was acquired
// without fencing.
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
		return errNoMinimum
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
