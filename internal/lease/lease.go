// Package lease is the life of a lease: of what a Locker holds in Redis, for one grant after another. It decides until when a
// lease may be trusted, when it is to be renewed, whether it can be handed on, and what is told of its end. It does no I/O and
// starts no goroutine.
//
// A lease never reaches the Lock of a caller, nor a context that knows the Lock: else a Lock that was forgotten could never be
// collected.
package lease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
)

// How a lease ends. A lease that has run out without a word of the server ends with an error of its own: see unconfirmedLocked.
var (
	// ErrReleased: its holder has given it up.
	ErrReleased = errwrap.Sentinel("lock released")

	// errGone: the server has said so.
	errGone = fmt.Errorf("%w: the key is gone or another's", driver.ErrLost)

	// errForgotten: nobody can release it any more.
	errForgotten = fmt.Errorf("%w: the Lock was dropped without Release", driver.ErrLost)
)

// errRanOut matches driver.ErrUnknown, as the key may be there yet.
var errRanOut error = ranOut{}

type ranOut struct{}

func (ranOut) Error() string { return "the lease ran out before a renewal was confirmed" }

func (ranOut) Unwrap() error { return driver.ErrUnknown }

// Terms are what a lease and a waiter must have in common for the lease to be handed to the waiter.
type Terms struct {
	Name     string // what callers lock; two names may have one key
	TTL      time.Duration
	Handoffs int32 // how many times in a row a lease may be handed on while other processes wait
	Fence    driver.FenceMode
	Owner    string // what others are told of who holds the lease; empty: nothing
}

// Schedule is where leases are kept an eye on. It belongs to the watchdog, and is shared by the leases of a Locker and its variants.
type Schedule struct {
	Renewals *sched.TimerQueue[*Lease] // by the time of the next renewal
	Alarms   *sched.TimerQueue[*Lease] // by deadline
	Busy     sched.Counter             // held leases, those who wait for one, and commands under way
}

// Observer receives the events of one acquisition that happen outside the
// acquiring call. It must not block, or refer to the caller's context.
type Observer interface {
	// Renewed reports the result of a renewal, and how much of the lease was left.
	Renewed(sent time.Time, left time.Duration, err error)
	// Ended reports the release or the loss. Only the first call counts.
	Ended(ctx context.Context, err error)
	// FellBack reports that Redis refused something that waiting relies on.
	FellBack(cause error)
	// CleanedUp reports the end of a background delete.
	CleanedUp(took time.Duration, err error)
}

// Acquired is what an acquire has brought.
type Acquired struct {
	Key        driver.Key
	Token      string
	Terms      Terms
	Sent       Instant       // when the command was sent that took the key
	InitialTTL time.Duration // how long the key was set for, if a release has given it to one who waited; zero: for the TTL
	Fence      int64         // the last fence that belongs to the lease
	FromQueue  bool          // see Lease
	Reserved   int64         // how many of the fences are for later grants
	InDoubt    InDoubt       // earlier sends of the token

	StreakLimit int // how many times in a row it may be handed on, if that is known to be more than Terms say
	Yields      int // how often in a row others were let go first before, and did not come
}

// Lease is one token in Redis. The fields in front never change; Beside is set before Begin.
type Lease struct {
	Key       driver.Key
	Token     string
	Terms     Terms
	InDoubt   InDoubt
	FromQueue bool // a release of another process has given it to one who waited
	Barged    bool // the turn is somebody else's: it was taken beside a line of waiters, or is of a semaphore

	watch   *Schedule
	renewal sched.TimerItem[*Lease] // its place in watch.Renewals
	alarm   sched.TimerItem[*Lease] // its place in watch.Alarms

	// mu guards the fields below, and those of the grants. Lock order: the mutex of queue.Queue, then this, then those inside
	// watch. Nothing is sent, logged, cancelled or waited for with it. unlock unlocks it.
	mu     sync.Mutex
	first  Grant  // in here, as most leases have one
	holder *Grant // the current grant, or the last
	row    row

	ended      error         // nil while held; then how it has ended
	over       *Grant        // its context ends when mu is unlocked; nil: none does
	unreported bool          // it is lost, and that was not logged yet
	confirmed  time.Time     // when the last command left that the server has confirmed
	lasts      time.Duration // how long the key was set for; the TTL, once the lease was renewed
	deadline   time.Time     // from then on the lease must not be trusted
	suspended  time.Duration // how long the machine had been suspended when the command left that the deadline counts from
	extended   bool          // Extend was called: the key may last longer than Terms say
	lastsUntil time.Time     // when the key ends at the latest, whatever became of the commands sent for it

	failure    error // of the last renewal; nil after one that worked
	failures   uint8 // how many renewals have failed since the last that worked
	unanswered int   // how many commands in a row got no answer

	deletes ends
}

// New makes a lease, which is not under watch before Begin.
func New(w *Schedule, t *Acquired) *Lease {
	l := &Lease{Key: t.Key, Token: t.Token, Terms: t.Terms, InDoubt: t.InDoubt, FromQueue: t.FromQueue, watch: w}
	l.renewal.Value, l.alarm.Value = l, l
	l.confirmed, l.suspended = t.Sent.Time, t.Sent.Suspended
	l.lasts = t.Terms.TTL
	if t.InitialTTL > 0 {
		l.lasts = t.InitialTTL
	}
	l.deadline = t.Sent.Time.Add(l.lasts - Drift(l.lasts))
	l.lastsUntil = time.Now().Add(t.Terms.TTL) // the command may have waited in the network
	l.first = Grant{Lease: l, Fence: t.Fence - t.Reserved}
	l.holder = &l.first
	l.row = newRow(t)
	return l
}

// First returns the first grant of the lease.
func (l *Lease) First() *Grant { return &l.first }

// Begin puts the lease under watch.
func (l *Lease) Begin() {
	l.mu.Lock()
	defer l.unlock()
	if l.ended == nil { // a waiter may have called Held before, and found the deadline passed
		l.watch.Alarms.Put(&l.alarm, l.deadline)
		l.planLocked(l.renewAt(l.confirmed))
	}
}

// Logger returns where the holder wants to be told; nil is slog.Default().
func (l *Lease) Logger() *slog.Logger {
	l.mu.Lock()
	defer l.unlock()
	return l.holder.Logger
}

// Observer returns what tells an observer of the current grant, and how much is left of the lease; nil: nothing does.
func (l *Lease) Observer() (by Observer, left time.Duration) {
	l.mu.Lock()
	defer l.unlock()
	if l.holder.Observer != nil {
		left = time.Until(l.deadline)
	}
	return l.holder.Observer, left
}

// Held tells whether the lease is held. It looks at the clock.
func (l *Lease) Held() bool {
	suspended := SuspendedAtMost()
	l.mu.Lock()
	defer l.unlock()
	l.checkLocked(suspended)
	return l.ended == nil
}

// HeldError is what one is told who finds the lease held in this process.
func (l *Lease) HeldError() error {
	l.mu.Lock()
	defer l.unlock()
	return schema.WithHolder(driver.ErrHeld, &driver.AcquireReply{Owner: l.Terms.Owner, Since: l.row.began, Remaining: time.Until(l.deadline)})
}

// Active tells whether the lease has not ended, as far as is known: a Store may ask while it renews, as Release may have come
// meanwhile.
func (l *Lease) Active() bool {
	l.mu.Lock()
	defer l.unlock()
	return l.ended == nil
}

// Check ends the lease if its time is over. suspended is what clock.AtMost says.
func (l *Lease) Check(suspended time.Duration) {
	l.mu.Lock()
	defer l.unlock()
	l.checkLocked(suspended)
}

// checkLocked loses the lease if its time is over. The monotonic clock does not count the time in which the machine was suspended,
// so that is added: what has come since the lease was confirmed.
func (l *Lease) checkLocked(suspended time.Duration) {
	if l.ended == nil && time.Until(l.deadline) <= suspended-l.suspended {
		l.loseLocked(l.unconfirmedLocked())
	}
}

// checkAnsweredLocked is checkLocked where the server's word has just come, on which a suspension has no bearing, or where
// suspensions have just been counted. It spares system calls.
func (l *Lease) checkAnsweredLocked() { l.checkLocked(l.suspended) }

// unconfirmedLocked is the loss that nobody tells of: the time is over, and no answer has prolonged it.
func (l *Lease) unconfirmedLocked() error {
	switch {
	case l.atMaxHoldLocked():
		return fmt.Errorf("%w: held for as long as WithMaxHold allows", driver.ErrLost)
	case l.failure == nil:
		return fmt.Errorf("%w: %w", driver.ErrLost, errRanOut)
	case errors.Is(l.failure, driver.ErrUnknown):
		return fmt.Errorf("%w: the lease ran out: %w", driver.ErrLost, l.failure)
	default:
		return fmt.Errorf("%w: %w: %w", driver.ErrLost, errRanOut, l.failure)
	}
}

// MarkLost ends the lease because the server has said that the key is gone or another's or, if err matches driver.ErrBroken, that somebody
// has broken the lock. Then the key is there until the holder releases it.
func (l *Lease) MarkLost(err error) {
	l.mu.Lock()
	defer l.unlock()
	switch {
	case l.ended != nil:
	case errors.Is(err, driver.ErrBroken):
		l.loseLocked(err)
	default:
		l.loseLocked(errGone)
	}
}

// loseLocked ends the lease, and sets off the watchdog's alarm at once, which passes the turn on and logs.
func (l *Lease) loseLocked(how error) {
	l.endLocked(how)
	l.unreported = true
	l.watch.Alarms.Put(&l.alarm, time.Now())
}

// unlock unlocks mu, and ends the context of a grant that is over. A context that ends calls into the one that it comes from; that may be
// of a type of the caller's, which may ask the Lock. Whoever comes next ends the context too: nobody may go on before it has ended.
func (l *Lease) unlock() {
	g := l.over
	if g == nil || g.cancel == nil || g.told.Load() {
		l.mu.Unlock()
		return
	}
	cancel, cause := g.cancel, g.cause
	l.mu.Unlock()
	cancel(cause)
	g.told.Store(true)
}

// endLocked stops everything that keeps the lease alive. unlock tells the holder.
func (l *Lease) endLocked(how error) {
	l.ended = how
	l.holder.endLocked(how)
	l.over = l.holder
	l.watch.Alarms.Remove(&l.alarm)
	l.watch.Renewals.Remove(&l.renewal)
	l.watch.Busy.Add(-1)
}

// Loss is what is logged of a lost lease.
type Loss struct {
	Logger   *slog.Logger // nil: slog.Default()
	Observer Observer     // see Grant
	Message  string
	Name     string // of the lock
	Err      error
}

// TakeLoss returns what to log if the lease is lost, once; ok is false if it is not, or was reported before.
func (l *Lease) TakeLoss() (loss Loss, ok bool) {
	l.mu.Lock()
	defer l.unlock()
	l.watch.Alarms.Remove(&l.alarm)
	if !l.unreported {
		if l.ended == nil { // a renewal has moved the deadline before the alarm came
			l.watch.Alarms.Put(&l.alarm, l.deadline)
		}
		return Loss{}, false
	}
	l.unreported = false
	message := "lock: lost"
	switch {
	case l.ended == errForgotten:
		message = "lock: no longer renewed"
	case time.Now().Before(l.holder.keep):
		message = "lock: lost, and not kept for as long as WithMinHold says"
	}
	return Loss{l.holder.Logger, l.holder.Observer, message, l.Terms.Name, l.ended}, true
}

// LatestExpiry returns when the key ends at the latest.
func (l *Lease) LatestExpiry() time.Time {
	l.mu.Lock()
	defer l.unlock()
	return l.lastsUntil
}

// MaxRemaining returns how long the key may last from now.
func (l *Lease) MaxRemaining() time.Duration {
	l.mu.Lock()
	defer l.unlock()
	if !l.extended {
		return l.Terms.TTL
	}
	return max(time.Until(l.lastsUntil), l.Terms.TTL)
}

// mayLastLocked accounts for a command that may make the key last for ttl from then.
func (l *Lease) mayLastLocked(at time.Time, ttl time.Duration) {
	if end := at.Add(ttl); end.After(l.lastsUntil) {
		l.lastsUntil = end
	}
}

// Suspend makes it seem, for tests, that the machine has been suspended for d since the lease was last confirmed.
func (l *Lease) Suspend(d time.Duration) {
	l.mu.Lock()
	defer l.unlock()
	l.suspended -= d
	l.deletes.counted -= d
}
