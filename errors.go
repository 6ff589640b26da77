package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/lease"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// What can go wrong, for errors.Is. These errors come wrapped in an *Error. Any other error is that of your
// function, of a wrong argument or of the client: Redis could not be reached, or refused. If it came from acquiring, the lock was
// not taken.
//
// Only this package returns these errors: an error from outside, such as the cause of your context, never matches one of them, although
// its text is kept.
var (
	// ErrHeld: another holds the lock.
	ErrHeld = driver.ErrHeld

	// ErrDone: a job of Locker.Once has succeeded under this name. It matches ErrHeld too.
	ErrDone = driver.ErrDone

	// ErrNotMarked: the job of Locker.Once succeeded, but Redis has not confirmed the
	// done mark, so a later call may run it again.
	ErrNotMarked = errwrap.Sentinel("the job ran, but its done mark is not confirmed")

	// ErrLost: the lease ended while the lock was still in use, so the critical section may not have been exclusive to its end.
	// With ErrUnknown beside it, the lease ran out because no renewal was confirmed in time. Without it, the server said that the
	// key is gone or another's, or WithMaxHold has ended the lease.
	ErrLost = driver.ErrLost

	// ErrBroken: somebody has broken the lock by Locker.Break. It matches ErrLost too, and the reason is in the text.
	ErrBroken = driver.ErrBroken

	// ErrNotHeld: there is nothing to break, as nobody holds the lock.
	ErrNotHeld = driver.ErrNotHeld

	// ErrReleased: the lock was released before. It is also the cause of a released lock's context.
	ErrReleased = lease.ErrReleased

	// ErrUnknown: a command was sent and no answer came, so it may have had its effect, or have it later. What an acquire of
	// unknown outcome may leave behind is cleaned up in the background.
	ErrUnknown = driver.ErrUnknown

	// ErrReentrant: the context belongs to a holder of the same lock, which would wait for itself.
	ErrReentrant = errwrap.Sentinel("lock already held by the caller")

	// ErrStale: a write was refused because a newer holder has written before.
	ErrStale = errwrap.Sentinel("stale fence")

	// ErrNoFence: the lock was taken without fencing.
	ErrNoFence = errwrap.Sentinel("no fence")

	// ErrNoDefault: the package-level functions need SetDefault first.
	ErrNoDefault = errwrap.Sentinel("no default Locker; call SetDefault first")
)

// Error is the error of an operation on a lock, in the shape of fs.PathError.
type Error struct {
	Op     string  // "acquire", "hold", "extend", "release", "do", "once", "hand over", "resume", "write", "raise fence", "inspect", "list" or "break"
	Name   string  // of the lock; for "write" the key; for "list" the pattern
	Err    error   // why
	Holder *Holder // with ErrHeld, if the holder uses WithOwner and has told: who it is; else nil
}

// Holder is what a holder tells of itself by WithOwner: its Owner, Since when it has the lock, and the time Remaining of its lease.
type Holder = driver.Holder

var (
	errEmptyName    = errors.New("empty name")
	errNoFunction   = errors.New("nil function")
	errNoMover      = fmt.Errorf("%w by this Store: a quorum hands over no lock", errors.ErrUnsupported)
	errNotExclusive = errwrap.Narrower("a semaphore with several permits is not exclusive", driver.ErrPlaces)
	errNoTicket     = errors.New("not a ticket of Lock.Handover")
)

// failed returns err as that of an operation; nil stays nil, and the panic of a hook goes on.
func failed(op, name string, err error) error {
	repanic(err)
	if err == nil {
		return nil
	}
	return &Error{Op: op, Name: name, Err: err}
}

// refused is the error of one who has not got a lock.
func refused(name string, err error) *Error {
	e := &Error{Op: "acquire", Name: name, Err: err}
	var held *schema.HeldError
	if errors.As(err, &held) {
		e.Holder = &held.Holder
	}
	return e
}

// Error returns the text, with the name quoted and, if it is very long, cut.
func (e *Error) Error() string {
	name := e.Name
	if len(name) > 100 {
		name = name[:100] + "..."
	}
	return "lock: " + e.Op + " " + strconv.Quote(name) + ": " + e.Err.Error()
}

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }

// repanic lets the panic of a client's hook go on to the caller, once everything is in order: the command counts as one without an
// answer. A loss may tell of a panic too, but of one in a renewal, which was no command of the caller's.
func repanic(err error) {
	if value, ok := transport.Panicked(err); ok && !errors.Is(err, ErrLost) {
		panic(value)
	}
}

// ending is the cause that the Lock's context ends with, unless the lease was handed on: then it is ErrReleased itself. It says what is known when it is asked: the context ends before the key is deleted,
// and the answer to the delete may be that the lock was lost before.
type ending lease.Grant

// Error returns the text of the end.
func (e *ending) Error() string { return e.Unwrap().Error() }

// Unwrap returns ErrReleased, or the loss as an *Error.
func (e *ending) Unwrap() error {
	g := (*lease.Grant)(e)
	if how := g.Ended(); how != ErrReleased {
		return &Error{Op: "hold", Name: g.Lease.Terms.Name, Err: how}
	}
	return ErrReleased
}

// errUnconfirmed is the loss of one who has gone on after an early release that nobody has confirmed.
var errUnconfirmed = fmt.Errorf("%w: %w: the early release was not confirmed, and the lease ran out", ErrLost, ErrUnknown)

// doing says of Do what the release has found out.
func (lk *Lock) doing(loss error) error {
	if e := (*Error)(nil); errors.As(loss, &e) {
		loss = e.Err
	}
	return &Error{Op: "do", Name: lk.Name(), Err: loss}
}

// lossIsIn tells whether the error of fn says already that this lock was lost.
func (lk *Lock) lossIsIn(err error) bool {
	cause := context.Cause(&lk.ctx)
	return cause == error((*ending)(lk.grant)) && errors.Is(err, cause) && errors.Is(err, ErrLost)
}

// withLoss joins a loss, if there is one, with the error of fn.
func withLoss(loss, err error) error {
	if loss == nil || err == nil {
		return cmp.Or(loss, err)
	}
	return fmt.Errorf("%w; the function: %w", loss, err)
}

// withoutStep is err without the end of a step's own time, which the caller does not know of.
func withoutStep(ctx, step context.Context, err error) error {
	_, panicked := transport.Panicked(err)
	switch {
	case panicked || transport.Expired(ctx) || !transport.Expired(step) || !errors.Is(err, context.DeadlineExceeded):
		return err
	case errors.Is(err, ErrUnknown):
		return fmt.Errorf("%w: no answer within %v", ErrUnknown, transport.Timeout)
	default:
		return fmt.Errorf("nothing was sent within %v", transport.Timeout)
	}
}
