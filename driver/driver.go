// Package driver defines the storage interface behind a lock.Locker, as
// database/sql/driver does for database/sql. It is needed only to implement or
// wrap a [Store]. Structs may gain fields, so use keyed literals.
//
// A lease is a key that contains a random token and has a TTL. The Locker
// derives the key, generates the token, schedules renewals, retries, and cleans
// up after unknown outcomes. A Store only has to make one attempt per call.
//
// The other interfaces are optional capabilities of a Store. If you wrap a
// Store and do not forward one of them, the Locker stops using that capability
// without reporting an error. For example, a wrapper that does not forward
// [Queuer] loses the wait queue.
//
// Some names differ from the usual terms:
//
//   - Listen subscribes to releases, and Attend to grants from the wait queue.
//   - A Place is an entry in the wait queue. Places are a semaphore's permits.
//   - Ajar is the length of a fairness window: a time in which a lock is left
//     free for clients that poll instead of queueing.
//   - Deaf describes a holder that is unaware of the wait queue.
//   - Mute is the error of a publish that the server denied.
package driver

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock/internal/errwrap"
)

// Errors that a Store returns, for errors.Is. Any other error means that the
// attempt certainly had no effect.
var (
	// ErrHeld means that another token holds the key.
	ErrHeld = errwrap.Sentinel("lock held by another")

	// ErrDone means that a Release with Keep has left a done mark at the key.
	// It also matches ErrHeld.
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

// Store stores leases. Each call makes one attempt and returns when ctx ends,
// at the latest. A Store must be comparable and safe for concurrent use.
type Store interface {
	// Acquire sets the key to the token. If the key is taken, it returns
	// ErrHeld or, with WantHolder and a done mark, ErrDone. If the key already
	// has the token, Acquire raises its TTL to the request's and returns the
	// same fence as before.
	Acquire(ctx context.Context, r AcquireRequest) (AcquireReply, error)

	// Renew raises the TTLs of leases and never lowers one. It calls done
	// exactly once per request, from any goroutine, as soon as the result is
	// known, and returns after the last call. A lease that has ended fails with
	// ErrLost or ErrBroken.
	Renew(ctx context.Context, rs []RenewRequest, done func(i int, r RenewReply, err error))

	// Release deletes the key and notifies its listeners, or returns ErrLost if
	// the key does not have the token. With Keep, the key instead stays for
	// that long under another value, so that it is neither held nor available.
	Release(ctx context.Context, r ReleaseRequest) (ReleaseReply, error)

	// Listen subscribes to releases of the key. Once it has returned, wake is
	// called with the From of every Release, and with "" whenever one may have
	// been missed. stop unsubscribes. Neither wake nor stop may block.
	// errors.ErrUnsupported means that retrying is pointless.
	Listen(ctx context.Context, key Key, wake func(from string)) (stop func(), err error)

	// Wait blocks until the Store has no background work or subscribers, or
	// returns ctx's error. It closes idle resources that are kept for reuse.
	Wait(ctx context.Context) error
}

// FenceRaiser is a Store whose fence counters can be raised.
type FenceRaiser interface {
	// RaiseFence raises the key's counter to r.AtLeast. It never lowers it.
	RaiseFence(ctx context.Context, r RaiseRequest) error
}

// KeySharer is a Store that can report whether another Store uses the same
// keyspace. Without it, only equal Stores are assumed to.
type KeySharer interface {
	SharesKeys(other Store) bool
}

// SharesKeys reports whether a and b are known to use the same keyspace.
func SharesKeys(a, b Store) bool {
	if sharer, ok := a.(KeySharer); ok {
		return sharer.SharesKeys(b)
	}
	return a == b
}

// Mover is a Store that can transfer a key between tokens, as
// AcquireRequest.From asks. A quorum cannot, because two concurrent transfers
// could each win some of the nodes.
type Mover interface {
	Moves() // a marker method that does nothing
}

// Semaphore is a Store that lets several tokens hold a key at once. What this
// package says about a key then applies to one permit.
type Semaphore interface {
	Places() int // the number of permits per key
}

// ReadWriter is one side of a read-write lock: a Semaphore whose holders also
// exclude those of the other side. The write side has one permit.
type ReadWriter interface {
	Semaphore
	Reads() bool // whether this is the read side
}

// ErrPlaces is returned by Acquire if the key is in use with a different number
// of permits.
var ErrPlaces = errwrap.Sentinel("semaphore is in use with another number of places")

// Grouper is a Store that can batch requests. Each method calls done exactly
// once per request, sequentially, before it returns. errors.ErrUnsupported
// means that the request had no effect and must be sent on its own. Batched
// requests never have Wait or Place set.
type Grouper interface {
	AcquireEach(ctx context.Context, rs []AcquireRequest, done func(i int, r AcquireReply, err error))
	ReleaseEach(ctx context.Context, rs []ReleaseRequest, done func(i int, r ReleaseReply, err error))
}

// Queuer is a Store with a wait queue shared between processes. An Acquire with
// Wait joins the queue, and a Release grants the key to the first waiter.
type Queuer interface {
	// Attend subscribes to grants of the key. Once it has returned, the
	// callback notify receives every grant to a waiter of this Store, and an
	// empty Grant whenever one may have been missed. stop unsubscribes. Neither
	// notify nor stop may block.
	//
	// If ready is set, Attend fails unless it can return at once, without a
	// command. errors.ErrUnsupported means that the key's queue is currently
	// unavailable, and waiters then use Listen.
	Attend(ctx context.Context, key Key, ready bool, notify func(Grant)) (stop func(), err error)
}

// Grant is a notification to a queued waiter. The waiter may trust it without
// checking, so a Store must never revoke one. If Lasts is less than
// AcquireRequest.TTL, the waiter first confirms the grant with Acquire.
type Grant struct {
	Token string        // the new holder; if empty, the waiter should retry
	Lasts time.Duration // the key's TTL; without Token, the delay before the retry
	Fence int64         // see AcquireReply
}

// Key holds the Redis keys of one name.
type Key struct {
	Lock  string // holds the token
	Fence string // holds the fence counter; empty without fencing
	Queue string // holds the wait queue; may be empty unless the Store is a Queuer

	Polled bool // other clients poll for this lock instead of queueing

	Durability *Durability // optional; must not be modified
}

// FenceMode selects how fencing tokens are generated.
type FenceMode uint8

const (
	FenceOff     FenceMode = iota // no fencing
	FenceCounter                  // one more than the last
	FenceClock                    // the same, but at least the server's time in microseconds
)

// AcquireRequest holds the arguments of Store.Acquire.
type AcquireRequest struct {
	Key        Key
	Token      string
	From       string        // for a Mover: the token to take over from; ErrHeld if it is gone
	TTL        time.Duration // in whole milliseconds
	Fence      FenceMode
	Reserve    int           // extra fences to reserve for later handoffs
	Resent     bool          // the token was sent before, so the key may have it already
	WantHolder bool          // an earlier attempt failed: return Remaining, Holder and Owner
	Owner      string        // identifies the holder to others; may be empty
	Limit      time.Duration // the command's timeout; zero means one second after connecting
	Unanswered int           // preceding commands without a reply: see func Unanswered
	Persistent bool          // the caller retries until its context ends, so a silent server need not end the call

	Wait    bool   // join the queue if the key is held; the caller has called Attend
	Place   string // the queue entry that the token may have, from an earlier reply
	Granted bool   // this request confirms a Grant that the caller received

	// Deprecated: Overdue is never set, because an expiry does not reset the queue.
	Overdue bool
	// Deprecated: Ahead is never set.
	Ahead int

	// Exclusive makes a Semaphore fail with a permanent ErrPlaces unless the
	// key has exactly one permit. Other Stores ignore it.
	Exclusive bool

	// Joins lets a reader pass the wait queue of a ReadWriter while readers hold
	// the key. The caller has waited behind one of them. Other Stores ignore it.
	Joins bool

	// Claim means that the key will not be renewed, and may be left to expire.
	Claim bool

	// Reusable means that the token is the caller's: it may hold the key from an
	// earlier call, or in a later one. The Store must then never delete it on its
	// own. Only a Mover gets such a request.
	Reusable bool
}

// AcquireReply is the result of Store.Acquire.
type AcquireReply struct {
	Fence       int64     // the last fence reserved or, without Reserve, the grant's own
	AlreadyOurs bool      // the key already had the token; nothing was reserved
	WasFree     bool      // with AlreadyOurs: this call found the key free; no release granted it
	Token       string    // the token now at the key, if it differs from the request's
	Sent        time.Time // when the command left the process; zero: when Acquire was called

	// The following fields accompany an error.
	TokenSpent bool          // the Store cleans up this token; retry with a new one
	Place      string        // the token's queue entry, if any; in doubt with ErrUnknown
	Ahead      int           // with Place: the number of waiters ahead
	PlaceLost  bool          // retry with a new token; without ErrHeld, also release this one
	Deaf       bool          // with ErrHeld: the holder's release will ignore the queue
	Kept       bool          // with ErrHeld: the key was released with Keep, and will expire
	Remaining  time.Duration // with ErrHeld: the key's remaining TTL; not positive if unknown
	Holder     string        // with ErrHeld: a stable ID of the holder's token, if known
	Owner      string        // with ErrHeld: the holder's AcquireRequest.Owner, if known
	Since      time.Time     // with Owner: when the holder got the key

	Partial error // a failure despite overall success, as of one quorum node; only logged
}

// RenewRequest holds the arguments of Store.Renew for one lease.
type RenewRequest struct {
	Key        Key
	Token      string
	TTL        time.Duration // in whole milliseconds
	Owner      string        // as in the AcquireRequest
	Held       func() bool   // reports whether the lease is still held; nil means that it is
	Unanswered int           // see AcquireRequest

	// Before handoffs, in which local waiters reuse the lease, a renewal also
	// reserves their fences and counts the other contenders.
	Grants int       // the number of handoffs; zero for a plain renewal
	Fence  FenceMode // how their fences are counted
	Floor  int64     // the highest known fence; reserved fences must exceed it
}

// RenewReply is the result of Store.Renew for one lease.
type RenewReply struct {
	Fence     int64     // with Grants: the last fence reserved
	Listeners int       // with Grants: subscribers plus queued waiters; negative if unknown
	Sent      time.Time // when the command left the process; zero: when Renew was called
	Partial   error     // see AcquireReply
	Restored  bool      // the key was lost and has been written again: see Durability
}

// ReleaseRequest holds the arguments of Store.Release.
type ReleaseRequest struct {
	Key        Key
	Token      string
	TTL        time.Duration // how long the key may last, or a claim's rollback is worth retrying
	Keep       time.Duration // how long the key stays after the release; zero deletes it
	From       string        // identifies the releaser to listeners
	Quiet      bool          // do not notify listeners
	Place      string        // a queue entry to remove; removing it also counts as success
	Limit      time.Duration // the command's timeout; zero means one second
	Unanswered int           // see AcquireRequest

	// MinHold means that Keep only blocks the key, and Acquire returns ErrHeld.
	// Otherwise Keep stores a done mark: Acquire returns ErrDone, and Release
	// succeeds only if the mark is stored.
	MinHold bool

	// Restore means that the lease has not expired. During a grace period the
	// release then succeeds even if the key is missing. It never replaces
	// another token.
	Restore bool

	// Reusable means that the token may hold the key again later, so the Store
	// must not repeat the delete in the background.
	Reusable bool
}

// ReleaseReply is the result of Store.Release.
type ReleaseReply struct {
	Passed    bool          // the key was granted to the next waiter; Listeners is unknown
	Ajar      time.Duration // fairness window: how long to leave the key to unqueued clients
	Listeners int           // the number of subscribers; negative if unknown
	Mute      error         // why publishing the release was denied, if it was
	Partial   error         // see AcquireReply
}

// RaiseRequest holds the arguments of FenceRaiser.RaiseFence.
type RaiseRequest struct {
	Key        Key
	TTL        time.Duration // the Locker's TTL, from which a Store may derive a timeout
	AtLeast    int64
	Unanswered int // see AcquireRequest
}

// Unanswered counts consecutive commands without a reply. Given the previous
// request's Unanswered field and error, it returns the field for the next. Such
// commands may have hit dead connections, so a Store should try a different
// one.
//
// By default, an error counts if it matches [ErrUnknown]. If the error has a
// method Unanswered() bool, that method decides instead. A Store can use the
// method to leave out a proxy's error reply, or a command that its caller did
// not wait for.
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

// Permanent marks err as not retryable, so that a waiting Acquire fails at
// once. It returns nil if err is nil.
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
