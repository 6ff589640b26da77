package lock

import (
	"errors"
	"fmt"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
)

// WithGracePeriod keeps locks exclusive when Redis loses them in a flush, a
// restart or a failover. Once such an event is detected, no lock is granted for
// d, by which time every earlier lease has been restored or has ended. Holders
// restore their keys when they renew. The default, zero, disables this.
//
// During the period, Acquire and Do wait. The Try calls and Resume fail with
// [ErrGracePeriod]. The first use of a prefix on a server costs one period, as
// does attaching the first replica. The period starts when a command notices
// the event, perhaps hours later, so a scheduled job should wait for
// GracePeriodError.Remaining and try again.
//
// No lease may outlast d: a longer TTL is reduced to d, and a longer
// [Lock.Extend] fails. So set d to the TTL, or to the longest Extend. All
// processes that share a name need the same d and [WithPrefix], even with
// [WithKey]. On a cluster the prefix needs a hash tag.
//
// A lease that is still valid can be handed off within its process during the
// period: see [WithMaxHandoffs].
//
// If an old primary can stay reachable after a failover, add [WithReplicas].
// Fence counters are not restored, so fence with [WithClockFencing]. Until the
// period ends, a live holder may restore a key that [Locker.BreakNow] deleted.
// docs/guarantees.md lists what neither option covers.
//
// Acquiring fails with [errors.ErrUnsupported] if the server refuses INFO or
// TIME in scripts, and on a semaphore or Redlock.
func WithGracePeriod(d time.Duration) Option {
	return func(o *options) { o.grace = d }
}

// WithReplicas keeps locks exclusive across a failover. A grant, a renewal or a
// fence reservation counts only after WAIT reports that n replicas have it, so a
// holder that is cut off with an old primary loses its lock at its deadline.
// n must be the number of replicas attached to the primary, or a failover may
// promote one that lacks the key. All processes that share a name need the
// option. The default, zero, sends no WAIT.
//
// If fewer replicas reply within half a second, the key is deleted again. The
// Try calls and Resume then fail with [ErrNotReplicated], and Acquire and Do
// keep trying. So no lock is available while a replica is down.
//
// Replicas copy the primary's losses in a flush or restart; only
// [WithGracePeriod] covers those. Releases, done marks, RaiseFence and slot
// migrations do not wait for replicas.
//
// Acquiring fails with [errors.ErrUnsupported] if the server refuses WAIT, and
// on Redlock.
func WithReplicas(n int) Option {
	return func(o *options) { o.replicas = n }
}

// leaseTTL returns ttl, capped by the grace period.
func leaseTTL(ttl time.Duration, d *driver.Durability) time.Duration {
	if d != nil && d.Grace > 0 {
		return min(ttl, d.Grace)
	}
	return ttl
}

// newDurability returns what the options ask for, or nil.
func (o *options) newDurability() *driver.Durability {
	if o.grace == 0 && o.replicas == 0 {
		return nil
	}
	d := &driver.Durability{Grace: o.grace.Truncate(time.Millisecond), Replicas: o.replicas}
	if d.Grace > 0 {
		d.Epoch = schema.EpochKey(o.prefix)
	}
	return d
}

// checkDurability returns an error if the store cannot protect key as asked.
func (c *core) checkDurability(key *driver.Key) error {
	store, ok := c.store.(driver.Durable)
	switch {
	case key.Durability == nil:
		return nil
	case !ok:
		return fmt.Errorf("%w: this Store supports neither WithGracePeriod nor WithReplicas",
			errors.ErrUnsupported)
	case key.Lock == key.Durability.Epoch:
		return errors.New("WithKey maps the name to the epoch key of WithGracePeriod")
	}
	return store.CheckDurability(*key.Durability)
}
