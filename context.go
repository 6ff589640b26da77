package lock

import (
	"context"
	"math"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/transport"
)

// FromContext returns the innermost lock that ctx belongs to, such as the lock
// that [Locker.Do] holds for its function. To choose among several locks, use
// [FromContextByName], whose warning applies here too.
func FromContext(ctx context.Context) (*Lock, bool) {
	lk, ok := ctx.Value(ownerKey{}).(*Lock)
	return lk, ok
}

// FromContextByName returns the innermost lock with the given name that ctx
// belongs to. Use it inside [Locker.DoAll] or nested calls of [Locker.Do].
//
// The lock may have been released or lost, because a context from
// [context.WithoutCancel] outlives it. Check [Lock.Valid] before you rely on it, for
// example to skip locking.
func FromContextByName(ctx context.Context, name string) (*Lock, bool) {
	for lk, ok := FromContext(ctx); ok; lk, ok = FromContext(lk.ctx.outer) {
		if found := lk.byName(name); found != nil {
			return found, true
		}
	}
	return nil, false
}

// isHeldBy reports whether ctx belongs to a holder of key, which would deadlock
// if it waited for key.
func (l *Locker) isHeldBy(ctx context.Context, key string) bool {
	for lk, ok := FromContext(ctx); ok; lk, ok = FromContext(lk.ctx.outer) {
		_ = lk.grant.Check() // cancels an expired lock's context, so nothing starts under it
		if same := lk.byKey(key); same != nil && same.Valid() &&
			driver.SharesKeys(lk.core.store, l.core.store) {
			return true
		}
	}
	return false
}

// group indexes locks that were acquired together. Lookups treat them as nested
// in key order: a lock's context also finds the locks with lower keys.
type group struct {
	locks Locks // sorted by key
	index sync.Once
	names map[string]*Lock
}

func (lk *Lock) key() string { return lk.grant.Lease.Key.Lock }

// isLastOfGroup reports whether lk is the last lock of a group. That lock's context
// stands for the whole group, and ends with any of its locks.
func (lk *Lock) isLastOfGroup() bool {
	return lk.group != nil && lk == lk.group.locks[len(lk.group.locks)-1]
}

// byKey returns lk or an earlier lock of its group if it has the key, else nil.
func (lk *Lock) byKey(key string) *Lock {
	if key == lk.key() {
		return lk
	}
	if g := lk.group; g != nil && key < lk.key() {
		if i, ok := sort.Find(len(g.locks), func(i int) int {
			return strings.Compare(key, g.locks[i].key())
		}); ok {
			return g.locks[i]
		}
	}
	return nil
}

// byName is byKey for a name.
func (lk *Lock) byName(name string) *Lock {
	if name == lk.Name() {
		return lk
	}
	g := lk.group
	if g == nil {
		return nil
	}
	g.index.Do(func() {
		g.names = make(map[string]*Lock, len(g.locks))
		for _, member := range g.locks {
			g.names[member.Name()] = member
		}
	})
	if found := g.names[name]; found != nil && found.key() < lk.key() {
		return found
	}
	return nil
}

// lockContext is the context of a Lock. It embeds a standard cancel context,
// because deriving from a custom one costs a goroutine per child.
//
// After a stall, the holder can run before the watchdog's timer. So Err and Done read
// the clock, and expire the leases that the context depends on. Package context calls
// one of them for Cause, and whenever it derives a child. A child that already exists
// reads no clock, and ends only when the timer or such a call has cancelled its parent.
type lockContext struct {
	context.Context
	outer     context.Context // the acquiring context, which supplies the values
	owner     *Lock
	enclosing *Lock        // the innermost lock of outer, if derived; may be nil
	nextCheck atomic.Int64 // the lease.Uptime before which no lease that c depends on can expire
	derived   bool         // the embedded context is derived from outer
	watched   atomic.Bool  // Done was called, perhaps to derive a child
}

type ownerKey struct{}

// init makes c the context of owner and returns its cancel function. c has the
// values of outer and ends with parent, which must be outer or
// context.Background().
func (c *lockContext) init(owner *Lock, outer, parent context.Context) context.CancelCauseFunc {
	var cancel context.CancelCauseFunc
	c.Context, cancel = context.WithCancelCause(parent)
	c.outer, c.owner, c.derived = outer, owner, parent != context.Background()
	c.nextCheck.Store(math.MinInt64)
	if c.derived {
		c.enclosing, _ = FromContext(outer)
	}
	return cancel
}

// String keeps fmt from reading c's fields, which would be a data race.
func (c *lockContext) String() string { return "lock.Context" }

// Done implements context.Context and records that c is being watched.
func (c *lockContext) Done() <-chan struct{} {
	if !c.watched.Load() {
		c.watched.Store(true)
	}
	_ = c.Err() // closes the channel if a lease has expired
	return c.Context.Done()
}

// Err implements context.Context, and first cancels c if a lease has expired.
func (c *lockContext) Err() error {
	if err := c.Context.Err(); err != nil {
		return err
	}
	c.checkLeases(lease.Uptime())
	return c.Context.Err()
}

// checkLeases ends the expired leases of c and of the enclosing locks, which cancels the
// contexts that depend on them. It returns the lease.Uptime at which to check again. A deadline
// never moves back, so until then, it reads no lease and takes no mutex.
//
// It follows c.enclosing, and does not ask the parent context, which may lead back to c, as
// Gin's does. It also goes on past an enclosing context that is already cancelled, because
// that cancellation may not have reached c yet, and checking the lease waits for it.
func (c *lockContext) checkLeases(now time.Duration) time.Duration {
	next := time.Duration(c.nextCheck.Load())
	if now < next {
		return next
	}
	next, held := c.owner.validUntil()
	if !held {
		next = never // that has cancelled c, so its leases need no further check
	}
	if c.enclosing != nil {
		next = min(next, c.enclosing.ctx.checkLeases(now))
	}
	c.nextCheck.Store(int64(next))
	return next
}

// validUntil checks the leases whose end cancels lk's context. If all of them are still held,
// it returns the earliest deadline as a lease.Uptime.
func (lk *Lock) validUntil() (deadline time.Duration, held bool) {
	locks := Locks{lk}
	if lk.isLastOfGroup() {
		locks = lk.group.locks
	}
	deadline, suspended := never, lease.SuspendedAtLeast()
	for _, member := range locks {
		until, held := member.grant.ValidUntil(suspended)
		if !held {
			return 0, false
		}
		deadline = min(deadline, until)
	}
	return deadline, true
}

const never time.Duration = math.MaxInt64

// Value returns the Lock, its logger or the mark of redis.WithoutCache for their
// keys, and otherwise the value in outer.
func (c *lockContext) Value(key any) any {
	switch key.(type) {
	case ownerKey:
		return c.owner
	case observe.LoggerKey:
		return c.owner.grant.Logger
	}
	// The client's cache may still have a value that the previous holder has replaced.
	if v := transport.UncachedValue(key); v != nil {
		return v
	}
	// Searching outer twice would double the work at each level of nesting.
	if v := c.Context.Value(key); v != nil || c.derived {
		return v
	}
	return c.outer.Value(key)
}
