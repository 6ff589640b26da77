package lock

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/coordinator"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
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
	room   *coordinator.Coordinator
	events sched.Counter // not yet delivered to an observer
	turns  bool          // those who wait in several processes take turns
	kind   string        // goes behind the prefix of keys: a semaphore has others than a lock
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
	c := &core{store: s, dog: dog, room: coordinator.New(s, &dog.Schedule, &dog.panics)}
	dog.lost = c.room.LeaseLost
	_, c.turns = s.(driver.Queuer)
	if _, ok := s.(driver.Semaphore); ok {
		c.kind = "semaphore:"
	}
	l := &Locker{core: c, opts: options{ttl: defaultTTL, handoffs: defaultHandoffs}}
	l = l.With(opts...)
	if p, ok := s.(interface{ PipelinePoolDisabled() bool }); ok && p.PipelinePoolDisabled() {
		observe.Warn(l.opts.logger, "lock: locks are lost if the client's pool stays exhausted; "+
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

// conclude releases the lock after fn has ended with err, and returns what Do does.
func (lk *Lock) conclude(ctx context.Context, err error) error {
	return lk.concluded(lk.grant.Overran(), lk.Release(ctx), err)
}

// concluded returns what Do does of a lock that was released, after fn has ended with err. wentOn tells that fn had released it before, without
// an answer, and gone on beyond the lease.
func (lk *Lock) concluded(wentOn bool, released, err error) error {
	switch {
	case errors.Is(released, ErrLost):
	case wentOn:
		released = errUnconfirmed
	case released != nil:
		observe.Warn(lk.grant.Logger, "lock: release failed; the lease ends by itself", "name", lk.Name(), "error", released)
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
func (l *Locker) ask(ctx context.Context, w coordinator.Request) (*lease.Grant, error) {
	seen := l.newSection(w.Name)
	if seen != nil {
		w.OnWait, w.Observer, w.Hold.Observer = func() { seen.waiting(ctx) }, seen, seen
	}
	g, err := l.core.room.Acquire(ctx, w)
	if seen != nil {
		seen.asked(ctx, g, err)
	}
	if err != nil {
		repanic(err)
		return nil, refused(w.Name, err)
	}
	return g, nil
}

// want returns what to ask for, or an error if it is clear without asking that it can't succeed.
func (l *Locker) want(ctx context.Context, name string) (w coordinator.Request, err error) {
	key, err := l.checkedKey(name)
	if err != nil {
		return w, err
	}
	reentrant := l.isHeldBy(ctx, key.Lock) // this may find an outer lock over, and end ctx
	switch {
	case ctx.Err() != nil:
		return w, errwrap.Context(ctx)
	case reentrant:
		return w, ErrReentrant
	case l.opts.exclusive && l.core.places() > 1:
		return w, errNotExclusive
	}
	if l.opts.fence == driver.FenceOff {
		key.Fence = ""
	} else if key.Fence == "" {
		key.Fence = schema.FenceKey(l.prefix(), name)
	}
	w.Name, w.Key, w.Logger, w.Once = name, key, l.opts.logger, l.opts.once
	w.From = l.opts.from
	w.Terms = lease.Terms{Name: name, TTL: l.opts.ttl, Handoffs: int32(l.opts.handoffs), Fence: l.opts.fence, Owner: l.opts.owner}
	if l.core.kind != "" {
		w.Terms.Handoffs = 0 // each takes a place of its own
		w.Exclusive = l.opts.exclusive
	}
	w.Hold = lease.HoldOptions{Max: l.opts.maxHold, Min: l.opts.minHold, Logger: l.opts.logger}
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

// Wait returns nil when no lease of l and its variants is held, nobody waits for one, and no clean-up, subscription or event
// is left, or ctx's error. Call it before the process exits, so that deletes in the background are not cut off; and at
// the end of tests.
func (l *Locker) Wait(ctx context.Context) error {
	busy := &l.core.dog.Busy
	for {
		for _, wait := range []func(context.Context) error{busy.Wait, l.core.room.WaitForCleanup, l.core.store.Wait} {
			if err := wait(ctx); err != nil {
				return err
			}
		}
		if busy.Count() == 0 && l.core.room.PendingCleanups() == 0 { // still, or again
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
	ctx    lockContext
	handle *lease.Handle // keeps the lease renewed; nil once the outcome of the release is definite
	group  *group        // nil unless it was acquired with others
	joint  bool          // its end is also that of another's context
	gate   gate          // one Release at a time; it guards handle and ending
	ending coordinator.Releaser
}

// newLock makes the Lock of a grant, and returns what ends its context, for attach. The context has the values of ctx, and ends with parent.
func newLock(c *core, g *lease.Grant, ctx, parent context.Context) (*Lock, context.CancelCauseFunc) {
	lk := &Lock{core: c, grant: g, ending: c.room.NewReleaser(g)}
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
		return &Error{Op: "release", Name: lk.Name(), Err: fmt.Errorf("%w: %w", ErrUnknown, errwrap.Context(budget))}
	}
	return lk.releaseOnce(ctx, budget, outlives)
}

// budget returns the context in which to release locks, and tells whether it outlives ctx.
func budget(ctx context.Context, all ...*Lock) (budget context.Context, outlives bool, cancel context.CancelFunc) {
	outlives = ctx.Err() != nil
	mayEndIt := func(lk *Lock) bool { return lk.joint || lk.ctx.Heard() } // the end of the lock's own context
	switch {
	case outlives:
		budget, cancel = coordinator.DetachedContext(ctx)
	case ctx.Done() != nil && slices.ContainsFunc(all, mayEndIt): // in this order: ctx may be the lock's own
		budget, cancel = coordinator.ReleaseContext(ctx)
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
	told, settled := lk.ending.Release(budget)
	final = settled
	if told != nil && !final && outlives { // the end of the budget is nobody's but ours
		told = errwrap.WithContext(ctx, errwrap.Background(told))
	}
	if told != nil {
		err = &Error{Op: "release", Name: lk.Name(), Err: told}
	}
	if o := lk.grant.Observer; o != nil {
		o.Ended(lk.ctx.Outer(), told)
	}
	repanic(told)
	return err
}
