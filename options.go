package lock

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/schema"
)

const (
	defaultTTL = 10 * time.Second
	minTTL     = 10 * time.Millisecond
	maxTTL     = 10 * 365 * 24 * time.Hour // ample, and far from overflowing a Duration

	defaultHandoffs = 16
	maxHandoffs     = 1024

	maxName  = 64 << 10 // bytes
	maxKey   = 2 * maxName
	maxNames = 100_000 // per call
)

// options are the settings of a Locker.
type options struct {
	wantTTL time.Duration // see ttl
	prefix  string
	key     func(name string) string // nil: the prefix, "lock:" and the name
	fence   driver.FenceMode
	logger  *slog.Logger // nil: slog.Default()
	maxWait time.Duration
	maxHold time.Duration
	minHold time.Duration
	linger  time.Duration

	handoffs    int
	polled      bool
	exclusive   bool
	once        bool   // see Once
	resumeToken string // the token of a ticket: see Resume
	owner       string
	observer    *observe.Dispatcher[Event] // nil without WithObserver
	grace       time.Duration
	replicas    int

	// Locker.With derives these fields from the others.
	ttl        time.Duration      // wantTTL, capped by the grace period
	durability *driver.Durability // nil without a grace period or replicas
}

func (o *options) check() error {
	for _, d := range []struct {
		option string
		value  time.Duration
	}{{"WithMaxWait", o.maxWait}, {"WithMaxHold", o.maxHold}, {"WithMinHold", o.minHold}, {"WithLinger", o.linger}} {
		if d.value < 0 || d.value > maxTTL {
			return fmt.Errorf("%s: %v is not between 0 and %v", d.option, d.value, maxTTL)
		}
	}
	if o.handoffs < 0 || o.handoffs > maxHandoffs {
		return fmt.Errorf("WithMaxHandoffs: %d is not between 0 and %d", o.handoffs, maxHandoffs)
	}
	if err := schema.CheckText(o.owner); err != nil {
		return fmt.Errorf("WithOwner: %w", err)
	}
	if err := schema.CheckPrefix(o.prefix); err != nil {
		return fmt.Errorf("WithPrefix: %w", err)
	}
	if err := checkTTL(o.wantTTL); err != nil {
		return fmt.Errorf("WithTTL: %w", err)
	}
	if o.grace != 0 && checkTTL(o.grace) != nil {
		return fmt.Errorf("WithGracePeriod: %v is not between %v and %v", o.grace, minTTL, maxTTL)
	}
	if o.replicas < 0 {
		return fmt.Errorf("WithReplicas: %d is negative", o.replicas)
	}
	return nil
}

// leaseHandoffs returns the limit on handoffs. A lease that may linger reserves that
// many fences even if it uses none, which must not outrun the server's clock.
func (o *options) leaseHandoffs() int32 {
	if o.linger > 0 && o.fence == driver.FenceClock {
		return int32(min(o.handoffs, defaultHandoffs))
	}
	return int32(o.handoffs)
}

// checkSharing returns an error for an option that does not work with several
// holders, as on a semaphore or a read-write lock.
func (c *core) checkSharing(o *options) error {
	switch {
	case o.exclusive && c.kind == schema.ReadSide:
		return fmt.Errorf("%w: a read lock is not exclusive", errors.ErrUnsupported)
	case o.exclusive && c.permits > 1:
		return errNotExclusive
	case o.linger > 0 && c.kind.ReadWrite():
		return fmt.Errorf("%w: WithLinger: a read-write lock has no handoffs", errors.ErrUnsupported)
	case o.linger > 0 && c.kind == schema.Semaphore:
		return fmt.Errorf("%w: WithLinger: a semaphore has no handoffs", errors.ErrUnsupported)
	}
	return nil
}

// checkTTL is the one place where a TTL is checked.
func checkTTL(ttl time.Duration) error {
	if ttl < minTTL || ttl > maxTTL {
		return fmt.Errorf("a TTL of %v is not between %v and %v", ttl, minTTL, maxTTL)
	}
	return nil
}

// An Option configures a Locker in [New] or [Locker.With].
type Option func(*options)

// WithTTL sets how long a lease lasts without renewal, and so how long a
// crashed holder blocks others. The default is 10 s and the minimum 10 ms; d is
// truncated to milliseconds. A lock is renewed three times per TTL. A holder
// that cannot reach Redis loses it shortly before the TTL elapses.
//
// Prefer a second or more. A busy process can delay a renewal by many 10 ms
// time slices: on two saturated cores, most 50 ms leases were lost within a
// second.
func WithTTL(d time.Duration) Option {
	return func(o *options) { o.wantTTL = d }
}

// WithPrefix sets the prefix of all keys, for example a tenant. Lockers with
// different prefixes are independent, unless one prefix starts with the other
// followed by "lock:", "fence:" or "queue:". A prefix with a hash tag puts all
// its names in one cluster slot. One with a brace but no complete tag is
// invalid.
func WithPrefix(prefix string) Option {
	return func(o *options) { o.prefix = prefix }
}

// WithKey maps names to Redis keys, for locks shared with other libraries or
// older code. For example, f might return "mutex/"+name. Different names need
// different keys. [WithPrefix] does not apply, and [Locker.List] is
// unsupported. The default, nil, uses prefix+"lock:"+name.
//
// The keys of the queue and the fence counter are in the same cluster slot, and
// start with the lock key followed by ":queue" or ":fence". A lock key of the
// default form keeps its default queue and counter.
//
// A key that has the form of another lock's counter or queue is refused, such
// as one that has a hash tag and ends in ":fence" or ":queue".
func WithKey(f func(name string) string) Option {
	return func(o *options) { o.key = f }
}

// WithLogger sets the logger for lost locks, failed releases and leaked locks.
// A loss that is first detected by Release or at the end of Do is returned
// instead of logged. The default, nil, uses slog.Default().
func WithLogger(logger *slog.Logger) Option {
	return func(o *options) { o.logger = logger }
}

// WithMaxWait limits how long Acquire and Do wait for the lock. Unlike a
// context deadline, it does not limit the work. The default, zero, sets no
// limit.
//
// One full attempt is always made, so a free lock is granted however short d
// is. So is one to confirm a lock that is granted just before d ends. If Redis
// does not reply, that attempt adds up to a second. Use a context deadline for
// an exact limit.
func WithMaxWait(d time.Duration) Option {
	return func(o *options) { o.maxWait = d }
}

// WithMaxHold keeps renewals from extending the lease beyond d after the grant.
// The lock is then lost, so a holder that hangs cannot block others forever.
// The initial lease lasts for the TTL even if d is shorter, and [Lock.Extend]
// is not limited. The default, zero, sets no limit.
func WithMaxHold(d time.Duration) Option {
	return func(o *options) { o.maxHold = d }
}

// WithMinHold keeps the name locked for at least d after the grant, even if it
// is released earlier. A short job that is scheduled on many machines then runs
// once per period, provided that d exceeds their clock skew. The default is
// zero. A ticket from [Lock.Handover] does not carry d.
//
// A lost lock is not kept. If Redis is unreachable for longer than the TTL,
// others can acquire the name before d has elapsed, and a warning is logged.
func WithMinHold(d time.Duration) Option {
	return func(o *options) { o.minHold = d }
}

// WithMaxHandoffs limits consecutive handoffs while other processes wait. In a
// handoff, a release passes the lease to a waiting goroutine without contacting
// Redis, with a new context and, with fencing, a higher fence. The default is
// 16, the maximum is 1024, and zero disables handoffs.
//
// While other processes wait, a streak of handoffs also ends after 20 ms;
// noticing them can take 50 ms. Otherwise a streak may exceed n, but ends after
// a second.
//
// A Do or Release that hands off returns nil even if the key has been deleted.
// The loss is reported to whoever holds the lock at the next renewal or release
// in Redis. With WithMaxHandoffs(0) and without [WithLinger], Redis checks every
// release before it returns.
func WithMaxHandoffs(n int) Option {
	return func(o *options) { o.handoffs = n }
}

// WithLinger lets Release and Do return without waiting for Redis. The process
// keeps the lease for up to d, and a caller of this Locker or its variants that
// arrives in that time gets it by handoff. Otherwise it is released in the
// background. A caller thus waits for one round trip instead of two, or for none if
// the name is locked again. The default, zero, disables lingering. A few milliseconds
// are usually enough; a nanosecond only moves the release to the background.
//
// The costs are:
//
//   - Other processes find the lock held for up to d after the release, plus the
//     round trip that frees it. One that starts to wait does not shorten that,
//     and one that only polls may need [WithPollers] to get a turn.
//   - A process that exits or closes its client without [Locker.Wait] leaves the
//     key for its TTL.
//   - As after any handoff, nil means only that no loss was known, and a call may
//     start although the key is gone. A loss that is found between two holders is
//     logged, and emitted as [LostAfterRelease].
//
// The limits of [WithMaxHandoffs] apply, so a lease lingers only during its first
// second. With [WithClockFencing], that option is capped at its default. A local
// call that cannot use the lease, as with another TTL or limit, has it released
// first. On a semaphore, acquiring fails with [errors.ErrUnsupported].
//
// Release still waits for Redis if the lease is lost, extended or close to its
// deadline, or leaves a mark (Once, WithMinHold). It also does if 1024 others linger,
// during a fairness window, and if a Try call has overtaken local waiters.
func WithLinger(d time.Duration) Option {
	return func(o *options) { o.linger = d }
}

// WithExclusive makes acquiring fail with semaphore.ErrPlaces if the name may
// have more than one holder: on a semaphore with several permits, even after a
// resize. On a read lock the error matches [errors.ErrUnsupported]. It is for code
// that is given a Locker and must run alone. Once and leader.Run set it.
func WithExclusive() Option {
	return func(o *options) { o.exclusive = true }
}

// WithPollers declares that other clients poll for the same locks instead of
// queueing, as most other libraries do. A contended lock is then left free for
// 0.3 s every five seconds, enough for a client that polls four times a second.
//
// Without this option, that fairness window applies only for a minute after
// such a client's value was seen at the key. At other times the window is 40 ms
// every two seconds.
func WithPollers() Option {
	return func(o *options) { o.polled = true }
}

// WithObserver calls f with each [Event], for metrics and traces. A single
// goroutine calls f, about 10 ms after the event. The events of one acquisition
// arrive in order, but the next grant may arrive before the previous release.
//
// f never delays a lock. If it hangs or panics, it misses events and a warning
// is logged. [Locker.Wait] waits for pending events. The default, nil, disables
// events.
func WithObserver(f func(Event)) Option {
	var observer *observe.Dispatcher[Event]
	if f != nil {
		observer = observe.NewDispatcher(f)
	}
	return func(o *options) { o.observer = observer }
}

// WithOwner sets a text that identifies the holder, such as [ProcessOwner]: up
// to 200 printable bytes, empty by default. It is stored in the key's value,
// and appears in [Locker.Inspect] and in the errors of callers that find the
// lock held. It costs no extra command, except that a refused TryAcquire sends
// one to identify the holder.
func WithOwner(text string) Option {
	return func(o *options) { o.owner = text }
}

// ProcessOwner returns a text for [WithOwner]: the host name, the process ID
// and, if known, the version of the main module.
func ProcessOwner() string { return schema.ProcessOwner() }

// WithFencing gives every grant a [Fence] from a counter in Redis. The counter
// is one small key per name, which never expires and must not be deleted. If
// Redis loses it, fences restart at 1.
func WithFencing() Option {
	return func(o *options) { o.fence = driver.FenceCounter }
}

// WithClockFencing is like [WithFencing], but each fence is at least the
// server's time in microseconds. Fences therefore keep increasing after Redis
// loses its data, provided that the new server's clock is not behind the old
// one's, and that the name had under 50,000 grants a second. Idle
// counters can be deleted: see docs/fencing.md.
func WithClockFencing() Option {
	return func(o *options) { o.fence = driver.FenceClock }
}
