// Package driver defines the storage interface behind a lock.Locker, as
// database/sql/driver does for database/sql. You need it only to implement or
// wrap a [Store]. Its structs may gain fields, so use keyed literals.
//
// A lock is stored as a lease: a key that contains a token, which identifies
// the holder, and that expires after a time to live (TTL). The Locker derives
// the key, generates the token, schedules renewals, retries after failures, and
// cleans up after commands whose outcome is unknown. A Store only has to make
// one attempt per call. Package locktest has a conformance suite for Stores.
//
// The [glossary] defines the other terms that this package uses, such as claim,
// done mark, fence, grace period, grant, handoff and wait queue. A quorum is
// the Store of package redlock, which spans several servers, called nodes.
//
// # Optional interfaces
//
// Every interface other than Store is an optional capability, which the Locker
// detects with a type assertion. If you wrap a Store, the wrapper must
// therefore forward each of these interfaces that the Store implements.
// Otherwise the Locker treats the capability as missing, and does not always
// report an error. For example, a Locker whose Store does not forward [Queuer]
// still works, but without the wait queue.
//
// # Unusual names
//
// Some identifiers differ from the terms in the manual:
//
//   - Listen subscribes to the releases of a lock.
//   - Attend subscribes to grants from a lock's wait queue.
//   - Place is a waiter's entry in the wait queue.
//   - Places is the number of permits of a semaphore.
//   - Ajar is the length of a fairness window: a time in which a lock is left
//     free for clients that poll instead of queueing.
//   - Deaf means that the holder of a lock ignores the wait queue.
//   - Mute is the error with which the server refused to publish a release.
//
// [glossary]: https://github.com/lock/lock/blob/main/docs/glossary.md
package driver

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock/internal/errwrap"
)

// A Store reports these conditions with errors that match the following values
// under errors.Is. Any other error, except [ErrNotReplicated], tells the Locker
// that the attempt certainly had no effect. So a Store that cannot be sure of
// that must return ErrUnknown.
var (
	// ErrHeld means that another token holds the key.
	ErrHeld = errwrap.Sentinel("lock held by another")

	// ErrDone means that the key contains a done mark, which records that a job
	// has succeeded: see ReleaseRequest.Keep. ErrDone also matches ErrHeld.
	ErrDone = errwrap.Narrower("already done", ErrHeld)

	// ErrLost means that the key is gone or another token holds it.
	ErrLost = errwrap.Sentinel("lock lost")

	// ErrNotHeld means that no token holds the key.
	ErrNotHeld = errwrap.Sentinel("lock not held")

	// ErrBroken means that Break revoked the lease. It also matches ErrLost.
	ErrBroken = errwrap.Narrower("lock broken", ErrLost)

	// ErrUnknown means that the attempt may have taken effect, or may do so
	// later.
	ErrUnknown = errwrap.Sentinel("outcome unknown")
)

// A Store stores leases. Each call makes one attempt, and returns no later than
// when ctx ends. A Store must be comparable and safe for concurrent use.
type Store interface {
	// Acquire writes r.Token to the key with the TTL r.TTL, if the key is free.
	// If the key is taken, Acquire returns ErrHeld. If the key contains a done
	// mark and r.WantHolder is set, the error must be ErrDone.
	//
	// If the key already contains r.Token, as it may on a retry, Acquire
	// succeeds. It raises the key's TTL to r.TTL, sets AlreadyOurs in the
	// reply, and returns the same fence as before.
	Acquire(ctx context.Context, r AcquireRequest) (AcquireReply, error)

	// Renew raises the TTL of each lease in rs, and never lowers a TTL. It
	// calls done exactly once per request, with the request's index, as soon as
	// the result is known. It may call done from any goroutine, and it returns
	// after the last of these calls. The error for a lease that has ended is
	// ErrLost or ErrBroken.
	Renew(ctx context.Context, rs []RenewRequest, done func(i int, r RenewReply, err error))

	// Release deletes the key and notifies the subscribers of Listen. It
	// returns ErrLost if the key does not contain r.Token. If r.Keep is set,
	// Release ends the lease but leaves the key in place for that long.
	Release(ctx context.Context, r ReleaseRequest) (ReleaseReply, error)

	// Listen subscribes to releases of the key. After Listen has returned, the
	// Store calls wake for every release, with the release's
	// ReleaseRequest.From. Whenever the Store may have missed a release, it
	// calls wake with an empty string. Calling stop unsubscribes. Neither wake
	// nor stop may block.
	//
	// If Listen fails, the waiter polls. An error that matches
	// errors.ErrUnsupported means that an immediate retry would fail too.
	Listen(ctx context.Context, key Key, wake func(from string)) (stop func(), err error)

	// Wait blocks until the Store has no background work and no subscribers. It
	// returns ctx's error if ctx ends first. Wait also closes any idle
	// resources that the Store keeps for reuse.
	Wait(ctx context.Context) error
}

// A FenceRaiser is a Store whose fence counters can be raised.
// lock.Locker.RaiseFence requires it.
type FenceRaiser interface {
	// RaiseFence sets the counter r.Key.Fence to r.AtLeast, unless the counter
	// is already higher.
	RaiseFence(ctx context.Context, r RaiseRequest) error
}

// A KeySharer is a Store that can tell whether another Store uses the same
// keys. The Locker needs to know that to detect a holder that acquires its own
// lock again through another Locker. A Store that is not a KeySharer is assumed
// to share keys only with Stores that are equal to it.
type KeySharer interface {
	// SharesKeys reports whether a key is known to refer to the same lock in
	// this Store and in other.
	SharesKeys(other Store) bool
}

// SharesKeys reports whether a and b are known to use the same keys. It asks a
// if a is a [KeySharer], and otherwise compares a and b with ==.
func SharesKeys(a, b Store) bool {
	if sharer, ok := a.(KeySharer); ok {
		return sharer.SharesKeys(b)
	}
	return a == b
}

// A Mover is a Store whose Acquire can transfer a key from one token to
// another: see AcquireRequest.From. Handovers require a Mover, and so do claims
// whose token the caller chooses. A quorum is not a Mover, because two
// concurrent transfers could each win some of the nodes.
type Mover interface {
	// Moves does nothing. It only marks the Store as a Mover.
	Moves()
}

// A Semaphore is a Store that lets several tokens hold a key at once. Each
// token holds one permit. Where this package describes what happens to a key, a
// Semaphore does the same to one permit.
type Semaphore interface {
	// Places returns the number of permits per key.
	Places() int
}

// A ReadWriter is the read side or the write side of a read-write lock. It is a
// Semaphore whose holders also exclude the holders of the other side. The write
// side has one permit.
type ReadWriter interface {
	Semaphore

	// Reads reports whether this Store is the read side.
	Reads() bool
}

// ErrPlaces is returned by the Acquire method of a [Semaphore] if the key is in
// use with a different number of permits. See also AcquireRequest.Exclusive.
var ErrPlaces = errwrap.Sentinel("semaphore is in use with another number of places")

// A Grouper is a Store that can send several requests in one batch. The Locker
// uses it when one call acquires or releases several locks.
//
// Each method calls done exactly once per request, with the request's index.
// The calls of done must not overlap, and must finish before the method
// returns. If the Store cannot batch a request, it passes errors.ErrUnsupported
// to done without carrying out the request. The Locker then sends that request
// on its own. A batched request never has Wait or Place set.
type Grouper interface {
	// AcquireEach does what Store.Acquire does, for each request.
	AcquireEach(ctx context.Context, rs []AcquireRequest, done func(i int, r AcquireReply, err error))

	// ReleaseEach does what Store.Release does, for each request.
	ReleaseEach(ctx context.Context, rs []ReleaseRequest, done func(i int, r ReleaseReply, err error))
}

// A Queuer is a Store that has a wait queue for each key, which all processes
// share. An Acquire with AcquireRequest.Wait joins the queue if the key is
// held, and a Release grants the key to the first waiter in the queue.
type Queuer interface {
	// Attend subscribes to grants from the key's wait queue. After Attend has
	// returned, the Store calls notify for every grant to a waiter that joined
	// the queue through this Store. Whenever the Store may have missed a grant,
	// it calls notify with an empty Grant. Calling stop unsubscribes. Neither
	// notify nor stop may block.
	//
	// If ready is true, Attend must fail unless it can subscribe without
	// sending a command, for example by reusing a subscription.
	//
	// An error that matches errors.ErrUnsupported means that the key's queue is
	// currently unavailable. Waiters then use Store.Listen instead.
	Attend(ctx context.Context, key Key, ready bool, notify func(Grant)) (stop func(), err error)
}

// A Grant tells a queued waiter that a release has given it the key. The waiter
// may start its work without asking the Store again, so a Store must never
// revoke a Grant. A Grant without a Token only tells waiters to call Acquire
// again.
type Grant struct {
	// Token is the token of the waiter that now holds the key.
	Token string

	// Lasts is the TTL that the release gave the key. If Lasts is less than the
	// waiter's AcquireRequest.TTL, the waiter confirms the grant with another
	// Acquire before it starts its work. If Token is empty, Lasts is the time
	// after which waiters should call Acquire again.
	Lasts time.Duration

	// Fence has the same meaning as AcquireReply.Fence.
	Fence int64
}

// A Key contains the Redis keys of one lock, and the settings that apply to
// them. Where this package says "the key", it means Key.Lock.
type Key struct {
	// Lock is the key that contains the holder's token.
	Lock string

	// Fence is the key of the fence counter. It may be empty if the request
	// does not use fencing.
	Fence string

	// Queue is the key of the wait queue. It may be empty unless the Store is a
	// Queuer.
	Queue string

	// Polled means that other clients poll for this lock instead of joining the
	// wait queue. lock.WithPollers sets it. See ReleaseReply.Ajar.
	Polled bool

	// Durability protects the lock against data loss. It is nil without
	// lock.WithGracePeriod and lock.WithReplicas. A Store must not modify it.
	Durability *Durability
}

// FenceMode selects how fencing tokens are generated.
type FenceMode uint8

const (
	// FenceOff generates no fences.
	FenceOff FenceMode = iota

	// FenceCounter generates each fence by incrementing the lock's counter.
	FenceCounter

	// FenceClock is like FenceCounter, but a fence is also never less than the
	// server's Unix time in microseconds.
	FenceClock
)

// AcquireRequest holds the arguments of Store.Acquire.
type AcquireRequest struct {
	// Key identifies the lock.
	Key Key

	// Token is the value that identifies the new lease.
	Token string

	// From is set only for a Mover. If From is not empty, Acquire does not take
	// a free key. It replaces the token From with Token, and returns ErrHeld if
	// the key contains neither of the two.
	From string

	// TTL is how long the lease lasts. It is a whole number of milliseconds.
	TTL time.Duration

	// Fence selects how the Store generates the holder's fence.
	Fence FenceMode

	// Reserve is the number of fences to reserve in addition to the holder's
	// own. The Locker gives them to later holders that get the lease by
	// handoff.
	Reserve int

	// Resent means that an earlier request may have carried the same token, so
	// the key may already contain that token.
	Resent bool

	// WantHolder asks the Store to describe the current holder if the key is
	// taken: the Store fills in Remaining, Holder, Owner and Since in the
	// reply, and returns ErrDone for a done mark. Without WantHolder, the Store
	// may use a cheaper command that only succeeds or fails.
	WantHolder bool

	// Owner is the text of lock.WithOwner, and may be empty. The Store saves it
	// with the token, so that others can see who holds the lock.
	Owner string

	// Limit is the timeout of the command. If Limit is zero, the Store first
	// waits for a connection, and then waits one second for the reply.
	Limit time.Duration

	// Unanswered is the number of consecutive commands before this one that got
	// no reply. See the function [Unanswered].
	Unanswered int

	// Persistent means that the previous command got no reply, and that the
	// caller will retry until its context ends. While the server is silent, the
	// Store may therefore keep the request waiting to be sent, instead of
	// failing it after the timeout.
	Persistent bool

	// Wait asks a Queuer to add the token to the wait queue if the key is held.
	// The caller has already subscribed with Queuer.Attend.
	Wait bool

	// Place is the token's entry in the wait queue, copied from an earlier
	// AcquireReply.Place. If Place is set, the Store checks that entry instead
	// of adding another one. The entry may no longer exist.
	Place string

	// Granted means that the caller has received a Grant for this token, and
	// sends this request to confirm that Grant.
	Granted bool

	// Overdue has no effect.
	//
	// Deprecated: Overdue is never set, because an expiry does not reset the
	// queue.
	Overdue bool

	// Ahead has no effect.
	//
	// Deprecated: Ahead is never set.
	Ahead int

	// Exclusive makes a Semaphore fail unless the key has exactly one permit.
	// The error is ErrPlaces, marked with [Permanent]. Other Stores ignore
	// Exclusive.
	Exclusive bool

	// Joins lets a reader of a ReadWriter skip the wait queue, provided that
	// other readers hold the key. The waiting readers of one Locker share one
	// queue entry. When the first of them gets the lock, the Locker sets Joins
	// for the rest. Other Stores ignore Joins.
	Joins bool

	// Claim means that the lease is for a claim: the Locker will not renew it
	// automatically, and the application may let it expire instead of releasing
	// it.
	Claim bool

	// Reusable means that the application knows the token and can use it in
	// other calls, as it can with a claim. An earlier or later call may then
	// hold the key with the same token, so the Store must never delete the key
	// to clean up after this request. Reusable is set only for a Mover.
	Reusable bool
}

// AcquireReply is the result of Store.Acquire. The fields from Fence to Sent
// describe a success. The fields from TokenSpent to Since describe a failure,
// and the Store returns them together with the error.
type AcquireReply struct {
	// Fence is the holder's fence, or zero without fencing. If the request
	// reserved additional fences, Fence is the highest of them, and the
	// holder's own fence is Fence minus AcquireRequest.Reserve.
	Fence int64

	// AlreadyOurs means that the key already contained the token, because of an
	// earlier request or a grant from the wait queue. The Locker then assumes
	// that this request reserved no additional fences, and uses Fence as the
	// holder's own.
	AlreadyOurs bool

	// WasFree qualifies AlreadyOurs for a Store that sends several commands in
	// one call. It means that the first command found the key free, so the
	// caller did not get the key from the wait queue.
	WasFree bool

	// Token is empty unless the Store acquired the key with a token other than
	// the request's. The Locker then uses this token to renew and release the
	// lease.
	Token string

	// Sent is when the command left the process. The holder's deadline counts
	// from that time, so Sent must not be later than the start of the key's
	// TTL. If Sent is zero, the Locker uses the time at which it called
	// Acquire.
	Sent time.Time

	// TokenSpent means that the token must not be used again, and that the
	// Store itself removes whatever the token has left behind. The Locker uses
	// a new token for its next attempt.
	TokenSpent bool

	// Place identifies the token's entry in the wait queue, and is empty if the
	// token has none. Its format is up to the Store. The Locker passes it back
	// in later requests. If the error matches ErrUnknown, the entry may or may
	// not exist.
	Place string

	// Ahead is the number of waiters in front of the entry in Place. A waiter
	// that is further back checks its entry less often.
	Ahead int

	// PlaceLost means that the Locker must use a new token for its next
	// attempt. If the error matches ErrHeld, the token's queue entry is gone,
	// and Place must be empty. With any other error, the Store cannot continue
	// with the token, and the Locker calls Release to remove any entry or key
	// that the token may still have.
	PlaceLost bool

	// Deaf accompanies ErrHeld. It means that the holder ignores the wait
	// queue, for example because the holder uses another library. Its release
	// will not grant the key to a waiter, so the waiter has to poll or use
	// Store.Listen.
	Deaf bool

	// Kept accompanies ErrHeld. It means that the key has no holder, but was
	// released with ReleaseRequest.Keep and stays blocked until it expires. A
	// Store need not report this.
	Kept bool

	// Remaining accompanies ErrHeld. It is the key's remaining TTL, or what
	// remains of a fairness window. It is zero or negative if the Store does
	// not know when the key will become free.
	Remaining time.Duration

	// Holder accompanies ErrHeld. It identifies the holder's token without
	// revealing that token, as Info.Token does. It is empty if unknown.
	Holder string

	// Owner accompanies ErrHeld. It is the AcquireRequest.Owner of the holder,
	// or empty if unknown.
	Owner string

	// Since is when the holder acquired the key. It is set only with Owner.
	Since time.Time

	// Partial is a failure that did not make the whole call fail, such as the
	// failure of one node of a quorum. It does not affect the result. The
	// Locker uses it only to log a panic in a client hook.
	Partial error
}

// RenewRequest holds the arguments of Store.Renew for one lease.
type RenewRequest struct {
	// Key identifies the lock.
	Key Key

	// Token identifies the lease.
	Token string

	// TTL is the least time for which the key must last from now on. It is a
	// whole number of milliseconds.
	TTL time.Duration

	// Owner is the AcquireRequest.Owner of the lease. A Store needs it to
	// restore a lost key.
	Owner string

	// Held reports whether the Locker still holds the lease, which can end
	// while Renew is running. A Store must not restore a lost key if Held
	// returns false. A nil Held counts as true.
	Held func() bool

	// Unanswered has the same meaning as AcquireRequest.Unanswered.
	Unanswered int

	// Grants is zero for an ordinary renewal. Otherwise it is the number of
	// handoffs that the Locker is preparing. A handoff passes the lease to
	// another goroutine without calling the Store, so the Store reserves one
	// fence for each handoff in advance. The Store also counts who else is
	// waiting: see RenewReply.Listeners.
	Grants int

	// Fence selects how the Store generates the fences for Grants. With
	// FenceOff, the Store reserves none.
	Fence FenceMode

	// Floor is the highest fence that the Locker knows for this lock. The
	// reserved fences must be higher, even if the counter has been lost.
	Floor int64
}

// RenewReply is the result of Store.Renew for one lease.
type RenewReply struct {
	// Fence is the highest of the fences reserved for RenewRequest.Grants.
	Fence int64

	// Listeners is the number of subscribers to the key's releases plus the
	// number of waiters in its queue, or negative if unknown. It is needed only
	// if RenewRequest.Grants is set. Unless Listeners is zero, the Locker
	// assumes that other processes want the lock, and ends its series of
	// handoffs sooner.
	Listeners int

	// Sent is when the command left the process, as in AcquireReply. If Sent is
	// zero, the Locker uses the time at which it called Renew.
	Sent time.Time

	// Partial has the same meaning as AcquireReply.Partial.
	Partial error

	// Restored means that the server had lost the key, and that this renewal
	// has written the key again. See Durability.Grace.
	Restored bool
}

// ReleaseRequest holds the arguments of Store.Release.
type ReleaseRequest struct {
	// Key identifies the lock.
	Key Key

	// Token identifies the lease to end.
	Token string

	// TTL is how long a failed delete is worth retrying, for a Store that
	// retries in the background. That is normally the longest time for which
	// the key may still exist, but it can be less for a claim.
	TTL time.Duration

	// Keep is zero for an ordinary release, which deletes the key. Otherwise
	// the key stays for that long with a mark in it, so that nobody holds the
	// lock and nobody can acquire it. MinHold selects the kind of mark.
	Keep time.Duration

	// From identifies the Locker that releases the key, and may be empty. The
	// Store passes it to the wake functions of Store.Listen, so that a Locker
	// can ignore its own releases.
	From string

	// Quiet tells the Store not to notify the subscribers of Store.Listen.
	Quiet bool

	// Place is set if a waiter gives up. It is the AcquireReply.Place of the
	// queue entry to remove. Release then succeeds if it removes that entry, or
	// if the token has been granted the key meanwhile and Release frees the
	// key.
	Place string

	// Limit is the timeout of the command. Zero means one second.
	Limit time.Duration

	// Unanswered has the same meaning as AcquireRequest.Unanswered.
	Unanswered int

	// MinHold selects the mark that Keep leaves in the key. If MinHold is true,
	// the mark only blocks the key, for lock.WithMinHold, and Acquire returns
	// ErrHeld. If MinHold is false, the mark is the done mark of
	// lock.Locker.Once. Acquire then returns ErrDone, and Release succeeds only
	// if it has stored the mark.
	MinHold bool

	// Restore means that the holder's deadline has not passed. If the key is
	// missing during a grace period, the Store then treats the key as if it
	// still contained the token, and the release succeeds. The Store must never
	// replace another token for this purpose.
	Restore bool

	// Reusable means that the same token may acquire the key again later. The
	// Store must then not repeat the delete in the background, because a repeat
	// could delete the later lease.
	Reusable bool
}

// ReleaseReply is the result of Store.Release.
type ReleaseReply struct {
	// Passed means that the release granted the key to the first waiter in the
	// wait queue. Listeners then has no meaning.
	Passed bool

	// Ajar is the remaining length of a fairness window, or zero if there is
	// none. In a fairness window, a release leaves the key free although
	// waiters are queued, so that clients that poll instead of queueing can get
	// the lock. The Locker's own waiters delay their next attempt by Ajar.
	Ajar time.Duration

	// Listeners is the number of subscribers to the key's releases, or negative
	// if unknown. Unless Listeners is zero, the Locker's own waiters pause
	// briefly, so that another process can get the lock.
	Listeners int

	// Mute is the error with which the server refused to publish the release,
	// for example for lack of a permission. The key was released nevertheless,
	// but its subscribers were not notified. Mute is normally nil.
	Mute error

	// Partial has the same meaning as AcquireReply.Partial.
	Partial error
}

// RaiseRequest holds the arguments of FenceRaiser.RaiseFence.
type RaiseRequest struct {
	// Key identifies the lock whose counter is raised.
	Key Key

	// TTL is the Locker's TTL, from which a Store may derive a timeout.
	TTL time.Duration

	// AtLeast is the lowest value that the counter may have afterwards.
	AtLeast int64

	// Unanswered has the same meaning as AcquireRequest.Unanswered.
	Unanswered int
}

// Unanswered returns the value for the Unanswered field of a request, given
// that field of the previous request and the previous request's error. The
// result is before+1 if the previous command got no reply, and zero otherwise.
// A command without a reply may have been sent on a dead connection, so a Store
// should use a different connection if the field is not zero.
//
// By default, an error counts as a missing reply if it matches [ErrUnknown]. If
// the error has a method Unanswered() bool, that method decides instead. A
// Store can use the method to exclude a proxy's error reply, or a command whose
// caller stopped waiting for the reply.
func Unanswered(before int, err error) int {
	if err == nil {
		return 0
	}
	counts := errors.Is(err, ErrUnknown)
	if e, ok := errors.AsType[unansweredError](err); ok {
		counts = e.Unanswered()
	}
	if !counts {
		return 0
	}
	return before + 1
}

type unansweredError interface {
	error
	Unanswered() bool
}

// Permanent marks err as not retryable, so that lock.Locker.Acquire returns the
// error at once instead of waiting and trying again. Permanent returns nil if
// err is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanent{err}
}

// IsPermanent reports whether err was marked by [Permanent].
func IsPermanent(err error) bool {
	var p permanent
	return errors.As(err, &p)
}

type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

// OnlyOurs makes package errwrap hide the mark when it arrives inside an
// external error, such as a context's cause.
func (permanent) OnlyOurs() {}
