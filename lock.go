// Package lock is a distributed lock on Redis: of all processes that share a Redis, one at a time runs a critical section.
//
//	locker := lock.New(rdb)
//	err := locker.Do(ctx, "account:42", func(ctx context.Context) error {
//		return transfer(ctx)
//	})
//
// [New] makes a [Locker] on a go-redis client. [Locker.Do] waits for a lock, runs a function under it and releases it;
// [Locker.TryDo] does not wait. [Locker.Acquire] and [Locker.TryAcquire] return a [Lock] that outlives the call. The
// package-level [Do] and [TryDo] use the Locker given to [SetDefault]. [WithFencing] adds a [Fence].
//
// # Which one
//
//   - wait, and then work alone: [Locker.Do]; now or not at all: [Locker.TryDo]
//   - work that is to succeed once, however often it is asked for: [Locker.Once]
//   - several names, without deadlocks: [Locker.DoAll]
//   - lock here, release elsewhere in the program: [Locker.Acquire]; in another process: [Lock.Handover]
//   - up to n at a time: package semaphore
//   - a job once a period: [Locker.TryDo] and [WithMinHold]; one process that leads: package leader
//   - who has it, and how to open it: [Locker.Inspect], [Locker.List], [Locker.Break]
//   - tests without a Redis: package locktest
//
// # Protocol
//
// A lease is a key with a random token and a TTL. It is taken by SET NX PX; renewed by a script that compares the
// token and raises the TTL, three times in a TTL; and ended by a script that compares the token and deletes the key. No
// command for a live token ever lowers its TTL, and a token that a delete was sent for is never used again.
//
// The holder trusts its lease up to a deadline,
//
//	sent + TTL - drift
//
// where sent is the instant before the last confirmed command that set the TTL left the process, on the monotonic clock, and
// drift is 1 % of the TTL and 2 ms. At the deadline the context of the lock is cancelled with a cause that matches
// [ErrLost]. A timer does that: no answer, no connection and no running goroutine is needed.
//
//	free ── granted ──> held ── Release ──────────────────────────────> released
//	                     │  ↺ renewed                                     (ErrReleased)
//	                     └── deadline, or the key is gone or another's ──> lost
//	                                                                      (ErrLost)
//
// # Promise
//
// At most one holder of a name is valid at a time, where a holder is valid only before its deadline, as long as
//
//   - one Redis primary serves the key for the whole lease, or hands it over without loss: no failover to a replica
//     that had not heard of it, no FLUSHALL, no eviction, no restart that loses data;
//   - the clock of the server gains no more than the drift on the client's within a lease. A clock that jumps forward
//     breaks this.
//
// And the holder hears of a loss before anyone else can get in. Hearing is not stopping: a process that is paused between
// its last check and its effect acts too late, under any lock. Where that matters let the protected resource check a
// [Fence].
//
// # Outcomes
//
// A command that was sent and not answered may have had its effect, or have it later. This is reported as [ErrUnknown], and never
// as [ErrHeld], [ErrLost] or success. What an acquire of unknown outcome may leave behind is deleted in the background, by its
// token, for at most one TTL; [Locker.Wait] waits for that.
//
// If you cancel your own context with a cause, errors.Is finds it in the error, unless it is an error of this package: the loss of
// another lock says nothing of this one.
//
// Contexts are obeyed although go-redis does not do so by default. A waiting
// caller returns at once. While a command is in flight, a deadline is obeyed
// within 20 ms and a cancellation within a second. Without
// ContextTimeoutEnabled, a command that has to replace a stale connection on a
// slow network can overrun by the time of the handshake.
//
// # Waiting
//
// Waiters don't poll. A process that finds the lock held joins a queue in Redis. The script that releases the lock gives it to the first in the
// queue, and notifies that process. Within a process goroutines are served in the order in which they came, and only the first of them asks
// Redis. A process that was cut off for a while loses its place.
//
// Such a grant lasts for 1.6 s at first, or for the TTL if that is shorter, and is renewed to the TTL after 10 ms. Only
// an outage that begins before that renewal is answered can end the lock earlier than a free one.
// A process that dies while it waits holds the others up for at most 1.6 s, and mostly for nothing, as the server notices.
//
// Within a process a release hands the lock to the next waiter without a round trip: the lease goes on, with a new context and, with
// fencing, a higher fence. While other processes wait, handoffs stop after 16 in a row ([WithMaxHandoffs]), or after 20 ms; it can take 50 ms to
// notice those processes. Otherwise they stop after a second.
//
// Other libraries poll. So that their clients have a chance, the lock is left free for up to 40 ms in each two seconds, or in each second
// where one of them was seen. Other libraries do not announce a release either, so a waiter behind one of them checks the key up to 20 times a
// second. A deletion by hand is noticed within a second.
//
// # Limits
//
// A name has at most 64 KiB, a key with its prefix 128 KiB, and one call takes at most
// 100 000 names. More is refused before anything is sent.
//
// # What a server must allow
//
// SET, GET, PTTL, PEXPIRE, DEL, EVALSHA and EVAL on the lock keys; with fencing INCRBY, GET, SET and, for [WithClockFencing], TIME
// on the fence keys; for turns between processes RPUSH, LPUSH, LPOP, LPOS, LREM, LLEN and PEXPIRE on the queue keys; and to
// wake waiters SPUBLISH, SSUBSCRIBE, SUNSUBSCRIBE, PUBSUB SHARDNUMSUB and PING, before Redis 7 those without the S, on channels whose
// names begin as those of the lock keys do. Without the queue a release wakes everybody, and one gets the lock; without the channels
// waiters ask a few times a second. docs/clients.md lists the optional commands and the fallbacks.
//
// A name N with prefix P is at the key P+"lock:"+N. A lock of redis-py with that key as its name is the same lock. In the same cluster slot
// its fence counter is at a key that begins with P+"fence:", and those who wait for it are at one that begins with P+"queue:".
package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/contend"
	"github.com/lock/lock/internal/foreign"
	"github.com/lock/lock/internal/gate"
	"github.com/lock/lock/internal/holder"
	"github.com/lock/lock/internal/idle"
	"github.com/lock/lock/internal/keys"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/logs"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/room"
	"github.com/lock/lock/internal/scope"
	"github.com/lock/lock/internal/several"
)

// A Locker takes locks. It is made by New, and safe for concurrent use; a process needs one for each Redis. It runs
// nothing while no lock is held, so there is nothing to close.
type Locker struct {
	core *core
	opts options
}

// core is what a Locker shares with its variants.
type core struct {
	store  driver.Store
	dog    *watchdog
	room   *room.Room
	events idle.Counter // not yet delivered to an observer
	turns  bool         // those who wait in several processes take turns
	kind   string       // goes behind the prefix of keys: a semaphore has others than a lock
}

// New returns a Locker on one Redis: a single server, the primary that Sentinel names, or a Cluster. It does no I/O.
//
// Any client works as it is, but ContextTimeoutEnabled makes commands cheaper.
// Without it, each command runs on a WithTimeout clone or in its own goroutine.
// New logs a warning if PipelinePoolSize is negative, because renewals use the
// pipeline pool when the main pool is exhausted.
//
// New panics if rdb can't carry a lock (nil, a redis.Ring, a redis.AutoPipeliner, or a struct that embeds one) or if an option is
// invalid.
func New(rdb redis.UniversalClient, opts ...Option) *Locker {
	return NewWithStore(NewStore(rdb), opts...)
}

// NewWithStore returns a Locker on a Store. It is experimental until v1. Lockers on equal Stores are taken to
// share their keys. It panics if s is nil or not comparable, or if an option is invalid.
func NewWithStore(s Store, opts ...Option) *Locker {
	if v := reflect.ValueOf(s); s == nil || v.Kind() == reflect.Pointer && v.IsNil() {
		panic("lock: nil Store")
	}
	if !reflect.ValueOf(s).Comparable() {
		panic("lock: a Store must be comparable; use a pointer")
	}
	dog := newWatchdog(s)
	c := &core{store: s, dog: dog, room: room.New(s, &dog.Watch, &dog.panics)}
	dog.lost = c.room.Lost
	_, c.turns = s.(driver.Queuer)
	if _, ok := s.(driver.Semaphore); ok {
		c.kind = "semaphore:"
	}
	l := &Locker{core: c, opts: options{ttl: defaultTTL, handoffs: defaultHandoffs}}
	l = l.With(opts...)
	if p, ok := s.(interface{ PipelinePoolDisabled() bool }); ok && p.PipelinePoolDisabled() {
		logs.Warn(l.opts.logger, "lock: locks are lost if the client's pool stays exhausted; "+
			"leave PipelinePoolSize at its default, or use a dedicated client")
	}
	return l
}

// With returns a variant of l with other options. The two share the watchdog and the waiting room, and exclude each other
// as any two Lockers on one Redis do. With panics if an option is invalid.
func (l *Locker) With(opts ...Option) *Locker {
	v := &Locker{core: l.core, opts: l.opts}
	for _, opt := range opts {
		if opt == nil {
			panic("lock: nil Option")
		}
		opt(&v.opts)
	}
	if err := v.opts.check(); err != nil {
		panic("lock: " + err.Error())
	}
	v.opts.ttl = v.opts.ttl.Truncate(time.Millisecond)
	return v
}

// Do waits for the lock, runs fn while holding it, and releases it when fn has returned, panicked or called
// runtime.Goexit. The lock is renewed until then, even if ctx has ended and fn does not listen.
//
// The context of fn has the values and the deadline of ctx, and ends with it. It ends too when the lock is lost, with a
// cause that matches ErrLost: fn should then stop at once. That is before the lease can expire. Where Redis has lost the key, or
// somebody has deleted it, it is within a third of the TTL, and another may be in already.
//
// Do returns fn's error. If the section may not have been exclusive up to fn's return, the error matches ErrLost too:
// test for that first. A release that fails is logged, not returned: fn's work was exclusive, and the lease ends by
// itself. If fn did not run, the error is one of Acquire's: an *Error whose Op is "acquire".
//
// If the lock is handed to another goroutine, nil means only that no loss was known:
// see WithMaxHandoffs.
func (l *Locker) Do(ctx context.Context, name string, fn func(ctx context.Context) error) error {
	return l.do(ctx, name, fn, false)
}

// TryDo is Do, but does not wait: if another holds the lock it returns an error that matches ErrHeld at once. An fn
// that takes other locks should not return their ErrHeld as it is, if the caller is to tell the two apart.
func (l *Locker) TryDo(ctx context.Context, name string, fn func(ctx context.Context) error) error {
	return l.do(ctx, name, fn, true)
}

func (l *Locker) do(ctx context.Context, name string, fn func(context.Context) error, try bool) (err error) {
	if fn == nil {
		return &Error{Op: "do", Name: name, Err: errNoFunction}
	}
	lk, err := l.take(ctx, name, try, ctx)
	if err != nil {
		return err
	}
	defer func() { err = lk.conclude(ctx, err) }() // also if fn panics or ends the goroutine
	return fn(&lk.ctx)
}

// Once runs fn so that it succeeds once in all processes, and remembers that for
// the time keep. Use it for work that a message, a schedule or a request may ask for
// twice. Other callers wait while fn runs. If it fails, the next caller runs its own.
//
// The result is one of:
//
//   - nil: fn succeeded and the done mark is stored.
//   - ErrDone: the job of this name succeeded before, and fn did not run.
//   - ErrNotMarked: fn succeeded, but the mark is not confirmed, so the job may run
//     again. The error also matches the cause: ErrUnknown, ErrLost or ErrReleased.
//   - An error of Do. If fn itself returns ErrDone or ErrNotMarked, as from a nested
//     Once, the result keeps the text but matches neither.
//
// The mark keeps the name locked, so use a name of its own. Break removes it. A job
// also runs again if its process crashes before the mark is stored, or if Redis loses
// the mark: use a fence or an idempotent job where that matters.
func (l *Locker) Once(ctx context.Context, name string, keep time.Duration, fn func(ctx context.Context) error) error {
	return l.once(ctx, name, keep, fn, false)
}

// TryOnce is Once, but does not wait: while another runs its fn, it returns an error that matches ErrHeld and not ErrDone.
func (l *Locker) TryOnce(ctx context.Context, name string, keep time.Duration, fn func(ctx context.Context) error) error {
	return l.once(ctx, name, keep, fn, true)
}

func (l *Locker) once(ctx context.Context, name string, keep time.Duration, fn func(context.Context) error, try bool) (err error) {
	switch {
	case fn == nil:
		return &Error{Op: "once", Name: name, Err: errNoFunction}
	case l.core.places() > 1:
		return &Error{Op: "once", Name: name, Err: errNotExclusive}
	case keep < minTTL || keep > maxTTL:
		return &Error{Op: "once", Name: name, Err: fmt.Errorf("%v is not between %v and %v", keep, minTTL, maxTTL)}
	}
	v := &Locker{core: l.core, opts: l.opts}
	v.opts.once, v.opts.exclusive, v.opts.minHold = true, true, 0
	lk, err := v.take(ctx, name, try, ctx)
	if err != nil {
		return err
	}
	succeeded := false
	defer func() { // also if fn panics or ends the goroutine
		if succeeded {
			err = lk.markDone(ctx, keep)
		} else {
			err = lk.conclude(ctx, foreign.Hide(err, ErrDone, ErrNotMarked))
		}
	}()
	err = fn(&lk.ctx)
	succeeded = err == nil
	return err
}

// markDone replaces the lock with a done mark, and returns the result of Once.
func (lk *Lock) markDone(ctx context.Context, keep time.Duration) error {
	lk.grant.MarkDone(keep)
	early, wentOn := lk.grant.Ended() == ErrReleased, lk.grant.WentOn()
	cause := errors.Unwrap(lk.Release(ctx))
	switch {
	case errors.Is(cause, ErrLost):
	case wentOn:
		cause = fmt.Errorf("%w: %w", ErrReleased, errUnconfirmed)
	case early:
		cause = ErrReleased
	case lk.grant.Marked():
		return nil
	case cause == nil:
		cause = fmt.Errorf("%w: the key is gone", ErrUnknown)
	case !errors.Is(cause, ErrUnknown): // retries go on in the background
		cause = fmt.Errorf("%w: %w", ErrUnknown, cause)
	}
	return &Error{Op: "once", Name: lk.Name(), Err: fmt.Errorf("%w: %w", ErrNotMarked, cause)}
}

// DoAll is Do under several locks. The context of fn ends when one of them is lost, and its cause says which. See AcquireAll.
//
// Each name has a fence of its own, which FromContextByName finds: a write to what belongs to one name needs the fence of that name.
func (l *Locker) DoAll(ctx context.Context, names []string, fn func(ctx context.Context) error) (err error) {
	if fn == nil {
		return &Error{Op: "do", Name: strings.Join(names, ", "), Err: errNoFunction}
	}
	all, err := l.takeAll(ctx, names, ctx)
	if err != nil {
		return err
	}
	defer func() {
		wentOn := make([]bool, len(all))
		for i, lk := range all {
			wentOn[i] = lk.grant.WentOn()
		}
		losses := all.release(ctx)
		for i, lk := range all {
			if losses[i] = lk.concluded(wentOn[i], losses[i], nil); lk.lossIsIn(err) {
				losses[i] = nil
			}
		}
		err = withLoss(errors.Join(losses...), err)
	}()
	return fn(all.Context())
}

// AcquireAll waits until it holds the locks of all names, in whatever order they are given, and however often. Those that are free are taken in one
// round trip; in a Cluster that needs names in one slot. If others take several of these locks too, also by AcquireAll
// or DoAll, nobody waits in a circle. If it fails, none is held. Should one be lost while it waits for the others, it gives all back and begins
// again, with what is left of WithMaxWait. WithMaxHold and WithMinHold count from the
// last grant.
//
// The error is that of the first lock that was not granted: see Acquire. WithMaxWait bounds the waiting for each; on a Redis that does not answer
// it takes as long again to give others back. An Observer is told of each attempt, also of those before the waiting.
func (l *Locker) AcquireAll(ctx context.Context, names []string) (Locks, error) {
	return l.takeAll(ctx, names, context.Background())
}

func (l *Locker) takeAll(ctx context.Context, names []string, parent context.Context) (Locks, error) {
	if len(names) == 0 {
		return nil, &Error{Op: "acquire", Err: errors.New("no names")}
	}
	if len(names) > maxNames {
		err := fmt.Errorf("%d names are over the limit of %d", len(names), maxNames)
		return nil, &Error{Op: "acquire", Name: names[0], Err: err}
	}
	ws := make([]room.Want, len(names))
	for i, name := range names {
		var err error
		if ws[i], err = l.want(ctx, name); err != nil {
			return nil, &Error{Op: "acquire", Name: name, Err: err}
		}
		ws[i].Hold.Max, ws[i].Hold.Min = 0, 0 // applied once all are held
	}
	slices.SortFunc(ws, func(a, b room.Want) int { return strings.Compare(a.Key.Lock, b.Key.Lock) })
	ws = slices.CompactFunc(ws, func(a, b room.Want) bool { return a.Key.Lock == b.Key.Lock })
	defer func() {
		for i := range ws {
			l.core.room.GiveUp(&ws[i])
		}
	}()
	try := func(first, end int, got func(int, *lease.Grant)) {
		l.takeFree(ctx, ws[first:end], func(i int, g *lease.Grant) { got(first+i, g) })
	}
	failed := false
	wait := func(i int) (*lease.Grant, error) {
		ws[i].Try = false
		g, err := l.ask(ctx, ws[i])
		failed = err != nil
		return g, err
	}
	giveBack := func(grants []*lease.Grant) {
		soon, cancel := contend.Briefly(ctx, l.opts.maxWait, failed)
		defer cancel()
		_ = newLocks(l.core, grants, ctx, ctx).release(soon)
	}
	for start := time.Now(); ; {
		grants, err := several.Take(len(ws), try, wait, giveBack)
		if err != nil {
			return nil, err
		}
		if lease.AllHeld(grants) {
			lease.LimitAll(grants, lease.Hold{Max: l.opts.maxHold, Min: l.opts.minHold})
			return newLocks(l.core, grants, ctx, parent), nil
		}
		lost := grants[slices.IndexFunc(grants, func(g *lease.Grant) bool { return g.Ended() != nil })]
		failed = l.opts.maxWait > 0 && time.Since(start) >= l.opts.maxWait
		giveBack(grants)
		if failed {
			err = fmt.Errorf("%w: WithMaxWait is over; %v", ErrHeld, lost.Ended())
			return nil, &Error{Op: "acquire", Name: lost.Lease.Terms.Name, Err: err}
		}
		for i := range ws {
			if l.opts.maxWait > 0 {
				ws[i].MaxWait = max(l.opts.maxWait-time.Since(start), 1)
			}
		}
	}
}

// newLocks makes the Locks of several grants. The context of the last ends with the first of them that does.
func newLocks(c *core, grants []*lease.Grant, ctx, parent context.Context) Locks {
	all, cancels := make(Locks, len(grants)), make([]context.CancelCauseFunc, len(grants))
	group := &group{}
	for i, g := range grants {
		all[i], cancels[i] = newLock(c, g, ctx, parent)
		all[i].group = group
	}
	group.locks = slices.Clone(all) // the caller may change its slice
	last := len(all) - 1
	for i, lk := range all[:last] {
		lk.joint = true
		lk.attach(func(cause error) {
			cancels[i](cause)
			cancels[last](cause)
		})
	}
	all[last].attach(cancels[last])
	return all
}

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

// Locks are several locks that were acquired together, in the order of their keys.
type Locks []*Lock

// Context returns a context that ends when one of the locks is lost or released: see Lock.Context. It is that of the last lock; those of the
// others end only with their own. For no locks it has already ended, with the cause ErrReleased.
func (all Locks) Context() context.Context {
	if len(all) == 0 {
		ctx, cancel := context.WithCancelCause(context.Background())
		cancel(ErrReleased)
		return ctx
	}
	return all[len(all)-1].Context()
}

// Release gives up all locks at the same time, and returns the errors of those that have failed: see Lock.Release.
func (all Locks) Release(ctx context.Context) error {
	return errors.Join(all.release(ctx)...)
}

// release gives up all locks, mostly in one round trip, and returns how that has ended for each.
func (all Locks) release(ctx context.Context) []error {
	errs := make([]error, len(all))
	if len(all) == 0 {
		return errs
	}
	budget, outlives, cancel := budget(ctx, all...)
	defer cancel()
	mine := make([]bool, len(all)) // whose gate is passed
	defer func() {                 // also if something has panicked
		var now, slowly []int
		for i, lk := range all {
			if mine[i] && lk.ending.Settled() {
				now = append(now, i)
			} else {
				slowly = append(slowly, i)
			}
		}
		end := func(i int) {
			if mine[i] {
				errs[i] = all[i].releaseOnce(ctx, budget, outlives)
			} else {
				errs[i] = all[i].Release(ctx)
			}
		}
		defer several.Each(len(slowly), func(k int) { end(slowly[k]) })
		several.InTurn(len(now), func(k int) { end(now[k]) })
	}()
	endings := make([]*room.Ending, 0, len(all))
	for i, lk := range all {
		if mine[i] = lk.core == all[0].core && lk.gate.TryEnter(); mine[i] { // else it is another Locker's, or somebody releases it, or has
			endings = append(endings, &lk.ending)
		}
	}
	all[0].core.room.BeginEach(budget, endings)
	return errs
}

// conclude releases the lock after fn has ended with err, and returns what Do does.
func (lk *Lock) conclude(ctx context.Context, err error) error {
	return lk.concluded(lk.grant.WentOn(), lk.Release(ctx), err)
}

// concluded returns what Do does of a lock that was released, after fn has ended with err. wentOn tells that fn had released it before, without
// an answer, and gone on beyond the lease.
func (lk *Lock) concluded(wentOn bool, released, err error) error {
	switch {
	case errors.Is(released, ErrLost):
	case wentOn:
		released = errUnconfirmed
	case released != nil:
		logs.Warn(lk.grant.Logger, "lock: release failed; the lease ends by itself", "name", lk.Name(), "error", released)
		return err
	default:
		return err
	}
	if lk.lossIsIn(err) {
		return err
	}
	return withLoss(lk.doing(released), err)
}

// Acquire waits until it holds the lock, or ctx or WithMaxWait ends the waiting. The lock is renewed until it is
// released: the end of ctx does not end it. Use Do where you can; use Acquire where a lock has to outlive a function.
//
// A grant that comes too late to be of use, with a quarter of the TTL or less left, is not returned but renewed first.
//
// The error is an *Error. It matches ErrHeld if another held the lock up to the end, and ctx's error if that was the
// end; ErrUnknown if the last command got no answer; ErrReentrant at once if ctx comes from a holder of the lock.
// Otherwise it carries the client's error: Redis could not be reached, or refused. What time may heal is tried again,
// with growing pauses, for as long as ctx and WithMaxWait let it; what it does not heal, such as missing permissions,
// is returned at once.
func (l *Locker) Acquire(ctx context.Context, name string) (*Lock, error) {
	return l.take(ctx, name, false, context.Background())
}

// TryAcquire is Acquire, but makes one attempt, also if others wait: if another holds the lock, its error matches
// ErrHeld. An attempt whose outcome is unknown is asked about once more.
func (l *Locker) TryAcquire(ctx context.Context, name string) (*Lock, error) {
	return l.take(ctx, name, true, context.Background())
}

// take is Acquire or, with try, TryAcquire. The lock's context ends with parent.
func (l *Locker) take(ctx context.Context, name string, try bool, parent context.Context) (*Lock, error) {
	g, err := l.grant(ctx, name, try)
	if err != nil {
		return nil, err
	}
	lk, cancel := newLock(l.core, g, ctx, parent)
	lk.attach(cancel)
	return lk, nil
}

// grant waits for a lock or, with try, does not.
func (l *Locker) grant(ctx context.Context, name string, try bool) (*lease.Grant, error) {
	w, err := l.want(ctx, name)
	if err != nil {
		return nil, &Error{Op: "acquire", Name: name, Err: err}
	}
	w.Try = try
	return l.ask(ctx, w)
}

// ask waits for a lock or, with w.Try, does not.
func (l *Locker) ask(ctx context.Context, w room.Want) (*lease.Grant, error) {
	seen := l.newSection(w.Name)
	if seen != nil {
		w.Waits, w.Seen, w.Hold.Seen = func() { seen.waiting(ctx) }, seen, seen
	}
	g, err := l.core.room.Take(ctx, w)
	if seen != nil {
		seen.asked(ctx, g, err)
	}
	if err != nil {
		repanic(err)
		return nil, refused(w.Name, err)
	}
	return g, nil
}

// takeFree takes those locks that are free, and calls got for each.
func (l *Locker) takeFree(ctx context.Context, ws []room.Want, got func(i int, g *lease.Grant)) {
	errs := make([]error, len(ws))
	for i := range ws {
		ws[i].Seen, ws[i].Hold.Seen = nil, nil
		if seen := l.newSection(ws[i].Name); seen != nil {
			ws[i].Seen, ws[i].Hold.Seen = seen, seen
		}
	}
	l.core.room.TakeFree(ctx, ws, func(i int, g *lease.Grant, err error) {
		if seen, ok := ws[i].Seen.(*section); ok {
			seen.asked(ctx, g, err)
		}
		if errs[i] = err; err == nil {
			got(i, g)
		}
	})
	for _, err := range errs {
		repanic(err)
	}
}

// want returns what to ask for, or an error if it is clear without asking that it can't succeed.
func (l *Locker) want(ctx context.Context, name string) (w room.Want, err error) {
	key, err := l.checkedKey(name)
	if err != nil {
		return w, err
	}
	reentrant := l.isHeldBy(ctx, key.Lock) // this may find an outer lock over, and end ctx
	switch {
	case ctx.Err() != nil:
		return w, foreign.Context(ctx)
	case reentrant:
		return w, ErrReentrant
	case l.opts.exclusive && l.core.places() > 1:
		return w, errNotExclusive
	}
	if l.opts.fence == driver.FenceOff {
		key.Fence = ""
	} else if key.Fence == "" {
		key.Fence = keys.Fence(l.prefix(), name)
	}
	w.Name, w.Key, w.Logger, w.Once = name, key, l.opts.logger, l.opts.once
	w.From = l.opts.from
	w.Terms = lease.Terms{Name: name, TTL: l.opts.ttl, Handoffs: int32(l.opts.handoffs), Fence: l.opts.fence, Owner: l.opts.owner}
	if l.core.kind != "" {
		w.Terms.Handoffs = 0 // each takes a place of its own
		w.Exclusive = l.opts.exclusive
	}
	w.Hold = lease.Hold{Max: l.opts.maxHold, Min: l.opts.minHold, Logger: l.opts.logger}
	if w.MaxWait = l.opts.maxWait; w.MaxWait > 0 {
		w.Caller = ctx
	}
	return w, nil
}

func (c *core) places() int {
	if s, ok := c.store.(driver.Semaphore); ok {
		return s.Places()
	}
	return 1
}

// Key returns the key of Redis at which a name is locked.
func (l *Locker) Key(name string) string { return l.key(name).Lock }

// prefix goes before the names of all keys.
func (l *Locker) prefix() string { return l.opts.prefix + l.core.kind }

// checkedKey is key, with an error for a name that can't be locked.
func (l *Locker) checkedKey(name string) (k driver.Key, err error) {
	if name == "" {
		return k, errEmptyName
	}
	if err := checkLength("name", name, maxName); err != nil {
		return k, err
	}
	switch k = l.key(name); {
	case k.Lock == "":
		return k, errors.New("WithKey has no key for it")
	case l.opts.key != nil && len(k.Lock) <= maxKey && keys.Reserved(k.Lock):
		return k, errors.New("WithKey maps it to the fence counter or queue of another lock")
	}
	return k, checkLength("key", k.Lock, maxKey)
}

func checkLength(what, text string, limit int) error {
	if len(text) > limit {
		return fmt.Errorf("%s of %d bytes is over the limit of %d", what, len(text), limit)
	}
	return nil
}

// key says where a name is in Redis, but for its fence.
func (l *Locker) key(name string) (k driver.Key) {
	if l.opts.key != nil {
		k = l.wholeKey(name)
		k.Polled = l.opts.polled
	} else if l.core.turns {
		k.Lock, k.Queue = keys.Turns(l.prefix(), name)
		k.Polled = l.opts.polled
	} else {
		k.Lock = keys.Lock(l.prefix(), name)
	}
	return k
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

// Wait returns nil when no lease of l and its variants is held, nobody waits for one, and no clean-up, subscription or event
// is left, or ctx's error. Call it before the process exits, so that deletes in the background are not cut off; and at
// the end of tests.
func (l *Locker) Wait(ctx context.Context) error {
	busy := &l.core.dog.Busy
	for {
		for _, wait := range []func(context.Context) error{busy.Wait, l.core.room.CleanedUp, l.core.store.Wait} {
			if err := wait(ctx); err != nil {
				return err
			}
		}
		if busy.Count() == 0 && l.core.room.CleanUps() == 0 { // still, or again
			return l.core.events.Wait(ctx)
		}
	}
}

// A Lock is one grant of a name. It is made by Acquire and TryAcquire, or reached through FromContext, and is safe for
// concurrent use. Most callers need Context, to stop when the lock is lost, and Release. A Lock that is dropped without
// Release is no longer renewed once it has been garbage-collected.
type Lock struct {
	core   *core
	grant  *lease.Grant
	ctx    scope.Context
	handle *lease.Handle // keeps the lease renewed; nil once the outcome of the release is definite
	group  *group        // nil unless it was acquired with others
	joint  bool          // its end is also that of another's context
	gate   gate.Gate     // one Release at a time; it guards handle and ending
	ending room.Ending
}

// newLock makes the Lock of a grant, and returns what ends its context, for attach. The context has the values of ctx, and ends with parent.
func newLock(c *core, g *lease.Grant, ctx, parent context.Context) (*Lock, context.CancelCauseFunc) {
	lk := &Lock{core: c, grant: g, ending: c.room.Ending(g)}
	return lk, lk.ctx.Begin(lk, ctx, parent)
}

// attach has the end of the grant call cancel, and keeps the lease renewed.
func (lk *Lock) attach(cancel context.CancelCauseFunc) {
	lk.handle = lk.grant.Attach(cancel, (*ending)(lk.grant))
}

// Do runs fn under a lock that was acquired before, and releases it after that, by the rules of Locker.Do: so its result says whether the lock
// was lost. The context of fn is that of the lock.
func (lk *Lock) Do(fn func(ctx context.Context) error) (err error) {
	if fn == nil {
		return &Error{Op: "do", Name: lk.Name(), Err: errNoFunction}
	}
	if err := lk.grant.Check(); err != nil {
		_ = lk.Release(lk.ctx.Outer()) // a lock that was broken is the next one's as soon as it is released
		return &Error{Op: "do", Name: lk.Name(), Err: err}
	}
	defer func() { err = lk.conclude(context.WithoutCancel(lk.ctx.Outer()), err) }()
	return fn(&lk.ctx)
}

// Handover gives the lock to whoever calls Locker.Resume with the ticket, here or in another process: a request may take a lock, and a worker go on
// under it. Nobody else gets in between, if that is soon: the ticket is good for the TTL from now on, or for as long as an Extend before has
// asked for, and for one Resume. This Lock is then released, and its Release does nothing.
//
// After an error the lock is held as before, unless the error matches ErrLost or ErrReleased. A ticket is as good as the lock: don't show it.
func (lk *Lock) Handover(ctx context.Context) (ticket string, err error) {
	left := false
	switch final, err := lk.gate.Enter(ctx); {
	case final:
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: cmp.Or(err, ErrReleased)}
	case err != nil:
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: foreign.Context(ctx)}
	}
	defer func() {
		if left {
			lk.handle.Free()
			lk.handle = nil
		}
		lk.gate.Leave(nil, left)
	}()
	l := lk.grant.Lease
	if _, ok := lk.core.store.(driver.Mover); !ok {
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: errNoMover}
	}
	if err := lk.Extend(ctx, l.Terms.TTL); err != nil {
		return "", err
	}
	if err := lk.ending.Leave(); err != nil {
		return "", &Error{Op: "hand over", Name: lk.Name(), Err: err}
	}
	left = true
	if s, ok := lk.grant.Seen.(*section); ok {
		s.ended(lk.ctx.Outer(), nil)
	}
	return l.Token + ":" + lk.Name(), nil
}

// Resume takes over the lock of a ticket: see Lock.Handover. The Lock has a fence above the last. Of several who call it with one ticket one
// gets the lock; the error of the others matches ErrLost, as it does when the ticket has run out. After an error that matches
// ErrUnknown the lock is given up. If the lock was broken meanwhile, Resume frees it
// and the error matches ErrBroken. The Lock has the options of l, not of its last holder.
func (l *Locker) Resume(ctx context.Context, ticket string) (*Lock, error) {
	token, name, ok := strings.Cut(ticket, ":")
	if !ok || token == "" {
		return nil, &Error{Op: "resume", Name: name, Err: errNoTicket}
	}
	if _, ok := l.core.store.(driver.Mover); !ok {
		return nil, &Error{Op: "resume", Name: name, Err: errNoMover}
	}
	if ctx.Err() != nil {
		return nil, &Error{Op: "resume", Name: name, Err: foreign.Context(ctx)}
	}
	v := &Locker{core: l.core, opts: l.opts}
	v.opts.from, v.opts.maxWait = token, 0 // it does not wait
	lk, err := v.TryAcquire(ctx, name)
	switch {
	case errors.Is(err, ErrHeld):
		err = &Error{Op: "resume", Name: name, Err: l.discard(ctx, name, token)}
	case err != nil && ctx.Err() != nil && !errors.Is(err, ErrUnknown): // the lock may have come too late
		err = &Error{Op: "resume", Name: name, Err: fmt.Errorf("%w: %w", ErrUnknown, err)}
	}
	return lk, err
}

// discard releases the token of a ticket that Redis has refused, and returns why it
// was refused. Only a broken lock still has that token, and nobody else would free it.
func (l *Locker) discard(ctx context.Context, name, token string) error {
	r := driver.ReleaseRequest{Key: l.key(name), Token: token, TTL: l.opts.ttl}
	err := contend.Persist(ctx, func(unanswered int) error {
		r.Unanswered = unanswered
		_, err := l.core.store.Release(ctx, r)
		return err
	})
	repanic(err)
	switch {
	case err == nil:
		return ErrBroken
	case errors.Is(err, ErrLost):
		return fmt.Errorf("%w: the ticket was used, or has run out", ErrLost)
	default:
		return fmt.Errorf("%w: the ticket is void, and its key may remain: %w", ErrLost, err)
	}
}

// ReleaseTicket gives up the lock of a ticket that nobody will use. The error matches ErrLost if it was used, or has run out.
func (l *Locker) ReleaseTicket(ctx context.Context, ticket string) error {
	lk, err := l.Resume(ctx, ticket)
	if errors.Is(err, ErrBroken) {
		return nil
	}
	if err != nil {
		return err
	}
	return lk.Release(ctx)
}

// Name returns the name that is locked.
func (lk *Lock) Name() string { return lk.grant.Lease.Terms.Name }

// Fence returns the fencing token of this grant, or zero without WithFencing or WithClockFencing.
func (lk *Lock) Fence() Fence { return Fence(lk.grant.Fence) }

// Context returns a context that ends when the lock is lost or released. Its cause then is an *Error that matches
// ErrLost, or ErrReleased. It has the values of the context that the lock was acquired with; inside Do it ends with
// that context too, but a Lock of Acquire does not: work that is to stop with the acquiring context has to look at both,
// or use Do. A context derived from it keeps the Lock from being garbage-collected until it ends.
func (lk *Lock) Context() context.Context { return &lk.ctx }

// Deadline returns when the lease ends unless it is renewed before. It moves with every renewal.
func (lk *Lock) Deadline() time.Time { return lk.grant.Deadline() }

// Valid tells whether the lock is held and its deadline has not passed. It reads the clock, so it is right at once
// after the process was stopped and goes on; on Linux it counts the time of a suspended machine too. It asks nobody.
func (lk *Lock) Valid() bool { return lk.grant.Check() == nil }

// Release gives the lock up. The lock's context ends first, with the cause ErrReleased; then the key is deleted.
//
// It works even if ctx has ended, and then tries for about a second, so defer lk.Release(ctx) is safe. If ctx ends meanwhile it
// returns soon, and the delete goes on in the background for as long as the lease may last. On a Redis that does not
// answer it takes two seconds.
//
// If others of the process wait the lock may be passed on to the first of them, without anything being sent.
//
// It returns nil if the lock was released, also by an earlier call, and an *Error that matches ErrLost if the lock was
// lost before. These outcomes are final. Otherwise Redis could not be reached, or, if it matches ErrUnknown, did not
// answer; a further call tries again. Concurrent calls wait for the one under way.
func (lk *Lock) Release(ctx context.Context) error {
	budget, outlives, cancel := budget(ctx, lk)
	defer cancel()
	final, err := lk.gate.Enter(budget)
	switch {
	case final:
		return err
	case err != nil:
		return &Error{Op: "release", Name: lk.Name(), Err: fmt.Errorf("%w: %w", ErrUnknown, foreign.Context(budget))}
	}
	return lk.releaseOnce(ctx, budget, outlives)
}

// budget returns the context in which to release locks, and tells whether it outlives ctx.
func budget(ctx context.Context, all ...*Lock) (budget context.Context, outlives bool, cancel context.CancelFunc) {
	outlives = ctx.Err() != nil
	mayEndIt := func(lk *Lock) bool { return lk.joint || lk.ctx.Heard() } // the end of the lock's own context
	switch {
	case outlives:
		budget, cancel = contend.Outlive(ctx)
	case ctx.Done() != nil && slices.ContainsFunc(all, mayEndIt): // in this order: ctx may be the lock's own
		budget, cancel = contend.Unlink(ctx)
	default:
		budget, cancel = ctx, func() {}
	}
	return budget, outlives, cancel
}

// releaseOnce is Release for the one whose turn it is, within budget. outlives tells that ctx had ended before.
func (lk *Lock) releaseOnce(ctx, budget context.Context, outlives bool) (err error) {
	var final bool
	defer func() {
		if final {
			lk.handle.Free()
			lk.handle = nil
		}
		lk.gate.Leave(err, final)
	}()
	told, settled := lk.ending.Try(budget)
	final = settled
	if told != nil && !final && outlives { // the end of the budget is nobody's but ours
		told = foreign.WithContext(ctx, foreign.Background(told))
	}
	if told != nil {
		err = &Error{Op: "release", Name: lk.Name(), Err: told}
	}
	if s, ok := lk.grant.Seen.(*section); ok {
		s.ended(lk.ctx.Outer(), told)
	}
	repanic(told)
	return err
}

// FromContext returns the innermost lock that ctx belongs to: inside the fn of Do, the one that fn holds. Where that holds several see
// FromContextByName.
func FromContext(ctx context.Context) (*Lock, bool) {
	lk, ok := scope.Owner(ctx).(*Lock)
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

// noDefault is the Store behind Default before SetDefault: it fails closed.
type noDefault struct{ Store }

func (noDefault) Acquire(context.Context, driver.AcquireRequest) (r driver.AcquireReply, err error) {
	return r, driver.Permanent(ErrNoDefault)
}

func (noDefault) RaiseFence(context.Context, driver.RaiseRequest) error {
	return driver.Permanent(ErrNoDefault)
}

func (noDefault) Wait(context.Context) error { return nil }

var defaultLocker atomic.Pointer[Locker]

func init() { defaultLocker.Store(NewWithStore(noDefault{})) }

// SetDefault makes l the Locker of the package-level functions. It panics if l is nil.
func SetDefault(l *Locker) {
	if l == nil {
		panic("lock: SetDefault of a nil Locker")
	}
	defaultLocker.Store(l)
}

// Default returns the Locker of the package-level functions. Before SetDefault it is one whose calls fail with
// ErrNoDefault.
func Default() *Locker { return defaultLocker.Load() }

// Do calls Do of the default Locker.
func Do(ctx context.Context, name string, fn func(ctx context.Context) error) error {
	return Default().Do(ctx, name, fn)
}

// TryDo calls TryDo of the default Locker.
func TryDo(ctx context.Context, name string, fn func(ctx context.Context) error) error {
	return Default().TryDo(ctx, name, fn)
}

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
	observer  *observe.Teller[Event] // nil: there is none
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
	if err := holder.Check(o.owner); err != nil {
		return fmt.Errorf("WithOwner: %w", err)
	}
	if err := keys.CheckPrefix(o.prefix); err != nil {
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
