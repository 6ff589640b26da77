package lock

import (
	"context"
	"sort"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/lock/lock/driver"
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
type lockContext struct {
	context.Context
	outer   context.Context // the acquiring context, which supplies the values
	derived bool            // the embedded context is derived from outer
	owner   *Lock
	watched atomic.Bool // Done was called, perhaps to derive a child
}

type ownerKey struct{}

// init makes c the context of owner and returns its cancel function. c has the
// values of outer and ends with parent, which must be outer or
// context.Background().
func (c *lockContext) init(owner *Lock, outer, parent context.Context) context.CancelCauseFunc {
	var cancel context.CancelCauseFunc
	c.Context, cancel = context.WithCancelCause(parent)
	c.outer, c.owner, c.derived = outer, owner, parent != context.Background()
	return cancel
}

// String keeps fmt from reading c's fields, which would be a data race.
func (c *lockContext) String() string { return "lock.Context" }

// Done implements context.Context and records that c is being watched.
func (c *lockContext) Done() <-chan struct{} {
	if !c.watched.Load() {
		c.watched.Store(true)
	}
	return c.Context.Done()
}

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
