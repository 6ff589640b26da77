package lock

import (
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
	maxTTL     = 10 * 365 * 24 * time.Hour // more than any lease means, and far from where durations overflow

	defaultHandoffs = 16
	maxHandoffs     = 1024

	maxName  = 64 << 10 // bytes
	maxKey   = 2 * maxName
	maxNames = 100_000 // per call
)

// options are the settings of a Locker.
type options struct {
	ttl     time.Duration
	prefix  string
	key     func(name string) string // nil: the prefix, "lock:" and the name
	fence   driver.FenceMode
	logger  *slog.Logger // nil: slog.Default()
	maxWait time.Duration
	maxHold time.Duration
	minHold time.Duration

	handoffs  int
	polled    bool
	exclusive bool
	once      bool   // see Once
	from      string // the token of a ticket: see Resume
	owner     string
	observer  *observe.Dispatcher[Event] // nil: there is none
}

func (o *options) check() error {
	for _, d := range []struct {
		option string
		value  time.Duration
	}{{"WithMaxWait", o.maxWait}, {"WithMaxHold", o.maxHold}, {"WithMinHold", o.minHold}} {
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
	if err := checkTTL(o.ttl); err != nil {
		return fmt.Errorf("WithTTL: %w", err)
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

// An Option is a setting of New and With.
type Option func(*options)

// WithTTL sets how long a lease lasts unless it is renewed: 10 s by default, at least 10 ms, in whole milliseconds. A
// process whose cores are busy may give a goroutine its turn only after many time slices of 10 ms each, which is too late for
// a short lease: on two busy cores most leases of 50 ms were lost within a second. Prefer a second or more.
// Others wait that long for the lock of a process that has crashed. A held lock is renewed three times in a TTL; a holder
// that can't reach Redis is told of the loss shortly before that time is over.
func WithTTL(d time.Duration) Option {
	return func(o *options) { o.ttl = d }
}

// WithPrefix sets what all keys begin with, for example a tenant. Lockers with different prefixes do not exclude each
// other, unless one prefix begins with the other one followed by "lock:", "fence:" or "queue:". A prefix with a hash tag keeps all its names in one cluster slot; one
// with a brace but no complete tag is invalid.
func WithPrefix(prefix string) Option {
	return func(o *options) { o.prefix = prefix }
}

// WithKey sets at which key of Redis a name is locked, for locks that are shared with other libraries or older code: f might return
// "mutex/"+name. Different names need different keys. What else belongs to a lock is at keys that begin with that one and go on with ":queue" or
// ":fence", in its cluster slot, or where they are anyway if that is the key of a name under some prefix. WithPrefix has no bearing on these, and List can't find them. Nil, the default, is the prefix, "lock:" and the name.
//
// A key that has the form of another lock's counter or queue is refused, such as one
// with a hash tag that ends in ":fence" or ":queue".
func WithKey(f func(name string) string) Option {
	return func(o *options) { o.key = f }
}

// WithLogger sets where losses, failed releases and forgotten locks are reported. A loss that only Release or the end of Do finds
// out is returned, and not logged. The default, also for nil, is
// slog.Default().
func WithLogger(logger *slog.Logger) Option {
	return func(o *options) { o.logger = logger }
}

// WithMaxWait bounds how long Acquire and Do wait for the lock, where ctx bounds the work too. Zero, the default, does
// not. It always allows one whole attempt, so a free lock is granted however short d is.
// If Redis does not answer, that attempt adds up to a second to d; a deadline of ctx is exact.
func WithMaxWait(d time.Duration) Option {
	return func(o *options) { o.maxWait = d }
}

// WithMaxHold ends renewal so that no renewal carries the lease beyond d after the grant: then the lock is lost, and a
// section that hangs does not block others for ever. The first lease lasts for the TTL, also if d is shorter. Zero, the
// default, sets no end. Extend is not bound by it.
func WithMaxHold(d time.Duration) Option {
	return func(o *options) { o.maxHold = d }
}

// WithMinHold keeps the name locked for at least d after the grant, also if it is released earlier: then nobody holds
// it, and nobody can take it until then. A job that takes 5 ms runs once a period on a fleet of skewed clocks if d is
// longer than the skew. Zero, the default, keeps nothing. A lock that is lost is not kept: if Redis can't be reached for longer than the TTL, others
// can take the name before d is over, and the log says so.
func WithMinHold(d time.Duration) Option {
	return func(o *options) { o.minHold = d }
}

// WithMaxHandoffs sets how often in a row a lock may be passed from one waiter of the process to the next without asking
// Redis while other processes wait: 16 times by default, and for 20 ms at most. While none does, more than n may follow, but for
// one second at most. Zero turns passing off: then each release is one in Redis. At most 1024.
//
// A handoff asks Redis nothing, so its Do or Release returns nil even if the key was
// deleted meanwhile. The loss goes to whoever holds the lock at the next renewal or
// release. With WithMaxHandoffs(0), Redis checks every release.
func WithMaxHandoffs(n int) Option {
	return func(o *options) { o.handoffs = n }
}

// WithExclusive makes acquiring fail with semaphore.ErrPlaces if the name may have
// more than one holder: on a semaphore with several permits, also after a resize. It
// is for code that is given a Locker and must run alone. Once and leader.Run set it.
func WithExclusive() Option {
	return func(o *options) { o.exclusive = true }
}

// WithPollers tells the library that other clients poll for the same locks instead of queueing, as most other libraries do. A lock that is taken
// again and again is left free for 0.3 s every five seconds, so a client that asks four times a second gets in. Without this option that
// happens only for a minute after the library has seen such a client's value at the key; at other times the lock is left free for 40 ms every
// two seconds.
func WithPollers() Option {
	return func(o *options) { o.polled = true }
}

// WithObserver calls f with what happens to locks, for metrics and traces. One goroutine calls f, about 10 ms after the event. The
// events of one caller are in order. Those of two may not be: you may see the next grant before the release. The calls hold up no lock,
// whatever f does: if it hangs or panics, it misses events, and that is logged. Locker.Wait waits for them. Nil, the default,
// observes nothing.
func WithObserver(f func(Event)) Option {
	var observer *observe.Dispatcher[Event]
	if f != nil {
		observer = observe.NewDispatcher(f)
	}
	return func(o *options) { o.observer = observer }
}

// WithOwner sets a text that tells others who holds a lock. Inspect has it, the errors of those who find the lock held, and the key. It
// is up to 200 bytes of printable text; ProcessOwner has one that says which process it is. It costs no command, but a refused
// TryAcquire sends a second one to learn who holds the lock. An empty text, the default, tells nothing.
func WithOwner(text string) Option {
	return func(o *options) { o.owner = text }
}

// ProcessOwner returns a text for WithOwner: the host's name, the process id and, if it is known, the version of the program's module.
func ProcessOwner() string { return schema.ProcessOwner() }

// WithFencing gives every grant a Fence, from a counter that Redis keeps for each name: one small key, which must not
// be deleted and does not expire. Numbers are as durable as Redis's data; a server that loses it starts again from 1.
func WithFencing() Option {
	return func(o *options) { o.fence = driver.FenceCounter }
}

// WithClockFencing is WithFencing, with numbers that go on rising when Redis has lost its data: each is at least the
// server's clock in microseconds. That holds as far as the clock of the server that takes over is not behind that of
// the one before.
func WithClockFencing() Option {
	return func(o *options) { o.fence = driver.FenceClock }
}
