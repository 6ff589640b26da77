package lock

import (
	"context"
	"sort"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/lock/lock/driver"
)

// group indexes locks that were acquired together. The context of each also belongs
// to those with lower keys.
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
		if i, ok := sort.Find(len(g.locks), func(i int) int { return strings.Compare(key, g.locks[i].key()) }); ok {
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

// isHeldBy tells whether ctx comes from a holder of the key, who would wait for itself.
func (l *Locker) isHeldBy(ctx context.Context, key string) bool {
	for lk, ok := FromContext(ctx); ok; lk, ok = FromContext(lk.ctx.Outer()) {
		_ = lk.grant.Check() // ends the context of an expired lock: nothing new is to begin under it
		if same := lk.byKey(key); same != nil && same.Valid() && driver.SharesKeys(lk.core.store, l.core.store) {
			return true
		}
	}
	return false
}

// FromContext returns the innermost lock that ctx belongs to: inside the fn of Do, the one that fn holds. Where that holds several see
// FromContextByName.
func FromContext(ctx context.Context) (*Lock, bool) {
	lk, ok := contextOwner(ctx).(*Lock)
	return lk, ok
}

// FromContextByName returns the innermost lock with that name of all that ctx belongs to: inside the fn of DoAll, or of a Do within a Do.
func FromContextByName(ctx context.Context, name string) (*Lock, bool) {
	for lk, ok := FromContext(ctx); ok; lk, ok = FromContext(lk.ctx.Outer()) {
		if found := lk.byName(name); found != nil {
			return found, true
		}
	}
	return nil, false
}

// lockContext is the context of a lock. It embeds a standard cancel context, as contexts derived from any other cost a goroutine each.
type lockContext struct {
	context.Context
	outer   context.Context // the one that the lock was acquired with, which has the values
	follows bool            // the embedded context comes from outer, and so has its values
	owner   any
	heard   atomic.Bool // somebody waits for its end, or has derived another from it
}

type ownerKey struct{}

// Begin makes c the context of owner, with the values of outer, and returns what ends it. It ends with parent too, which is outer or
// the background.
func (c *lockContext) Begin(owner any, outer, parent context.Context) context.CancelCauseFunc {
	var cancel context.CancelCauseFunc
	c.Context, cancel = context.WithCancelCause(parent)
	c.outer, c.owner, c.follows = outer, owner, parent != context.Background()
	return cancel
}

// String returns a name. Without it, whoever prints a context would read fields that others write.
func (c *lockContext) String() string { return "lock.Context" }

// Outer returns the context that the lock was acquired with.
func (c *lockContext) Outer() context.Context { return c.outer }

// Heard tells whether somebody may wait for the end of c.
func (c *lockContext) Heard() bool { return c.heard.Load() }

// Done returns what is closed when c has ended.
func (c *lockContext) Done() <-chan struct{} {
	if !c.heard.Load() {
		c.heard.Store(true)
	}
	return c.Context.Done()
}

// Value returns the owner for the package's own key, else what outer has.
func (c *lockContext) Value(key any) any {
	if key == (ownerKey{}) {
		return c.owner
	}
	if v := c.Context.Value(key); v != nil || c.follows { // to look into outer again would double the work with each Do in a Do
		return v
	}
	return c.outer.Value(key)
}

// contextOwner returns the owner of the innermost Context that ctx comes from, or nil.
func contextOwner(ctx context.Context) any { return ctx.Value(ownerKey{}) }
