// Package driver is what a lock.Locker asks of whatever keeps its leases, as database/sql/driver is to database/sql. Those who
// only take locks don't need it: lock.New makes the Store on one Redis, and redlock.New the one on a quorum of nodes. It is for
// those who write another Store, or put one of their own around these. It is experimental until v1: structs may gain fields.
//
// A lease is a key with a random token and a TTL. The Locker derives the key, makes the token, decides when to renew, and
// cleans up after attempts of unknown outcome; a Store makes one attempt a call.
package driver

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock/internal/errwrap"
)

// What a Store's error may match, by errors.Is. Any other error means that the attempt certainly had no effect.
var (
	// ErrHeld: another token has the key.
	ErrHeld = errwrap.Sentinel("lock held by another")

	// ErrDone: a Release with Keep has left a done mark at the key. It matches ErrHeld.
	ErrDone = errwrap.Narrower("already done", ErrHeld)

	// ErrLost: the key is gone, or another token has it.
	ErrLost = errwrap.Sentinel("lock lost")

	// ErrNotHeld: nobody has the key.
	ErrNotHeld = errwrap.Sentinel("lock not held")

	// ErrBroken: somebody has broken the lock. It matches ErrLost.
	ErrBroken = errwrap.Narrower("lock broken", ErrLost)

	// ErrUnknown: the attempt may have had its effect, or have it later.
	ErrUnknown = errwrap.Sentinel("outcome unknown")
)

// Store keeps leases. Each call makes one attempt, and ends when ctx does. A Store must be comparable and safe for concurrent
// use.
type Store interface {
	// Acquire takes the key for the token, unless another token has it (ErrHeld, or ErrDone with WantHolder). If the key has the token already, its TTL is
	// raised to the request's, and the fence is the same as before.
	Acquire(ctx context.Context, r AcquireRequest) (AcquireReply, error)

	// Renew raises the TTLs of leases, never lowering one. It calls done exactly once for each request, from any goroutine, as
	// soon as that request is decided, and returns after the last. ErrLost says that the key is gone or another's; ErrBroken, that an
	// Inspector has broken the lock.
	Renew(ctx context.Context, rs []RenewRequest, done func(i int, r RenewReply, err error))

	// Release deletes the key if it has the token. With Keep set the key stays for that long under another value: nobody holds it, and
	// nobody can take it.
	// Then it tells those who listen to the key. ErrLost says that the key is gone or another's.
	Release(ctx context.Context, r ReleaseRequest) (ReleaseReply, error)

	// Listen returns once it is certain that wake will be called for each Release of the key from now on, with the request's
	// From, and with "" whenever a Release may have been missed. wake does not block. An error that matches
	// errors.ErrUnsupported says that there is no use in asking again. stop ends listening; it does not block.
	Listen(ctx context.Context, key Key, wake func(from string)) (stop func(), err error)

	// Wait returns nil when nothing of the Store runs in the background and nobody listens, or ctx's error. It ends what is
	// only kept for the next use.
	Wait(ctx context.Context) error
}

// FenceRaiser is what a Store can do besides, if it counts fences.
type FenceRaiser interface {
	// RaiseFence makes the fence counter of the key at least the request's AtLeast. It never lowers it.
	RaiseFence(ctx context.Context, r RaiseRequest) error
}

// KeySharer is what a Store can tell besides: whether it keeps its leases in the same place as another. Without it, two Stores do
// if they are equal.
type KeySharer interface {
	SharesKeys(other Store) bool
}

// SharesKeys tells whether two Stores keep their leases in the same place, as far as that shows.
func SharesKeys(a, b Store) bool {
	if sharer, ok := a.(KeySharer); ok {
		return sharer.SharesKeys(b)
	}
	return a == b
}

// Mover is what a Store has that can take a key over from another token, as AcquireRequest.From asks. A quorum can't: two who do so could
// each get some nodes.
type Mover interface {
	Moves() // does nothing
}

// Semaphore is what a Store has that lets several tokens have a key at a time. Then a place is what is said here of a key.
type Semaphore interface {
	Places() int // how many each key has
}

// ErrPlaces is the error of an Acquire whose key others use with another number of places.
var ErrPlaces = errwrap.Sentinel("semaphore is in use with another number of places")

// Grouper is what a Store can do besides, if several requests at once cost less than one by one. Each method calls done exactly once for each
// request, one after the other, before it returns. An error that matches errors.ErrUnsupported says that nothing was done, and that the
// request is to be made by itself. No request of these has Wait or Place.
type Grouper interface {
	AcquireEach(ctx context.Context, rs []AcquireRequest, done func(i int, r AcquireReply, err error))
	ReleaseEach(ctx context.Context, rs []ReleaseRequest, done func(i int, r ReleaseReply, err error))
}

// Queuer is what a Store can do besides, if those who wait in several processes take turns: then a Release gives the key to the first
// in line. An Acquire with Wait gets in line.
type Queuer interface {
	// Attend returns once it is certain that told will be called for each such grant to a waiter of this Store, and with an empty Grant
	// whenever one may have been missed. told does not block. With ready it fails unless it can return at once, without a command.
	// An error that matches errors.ErrUnsupported says that nobody takes turns for this key, now: those who wait then Listen. stop ends
	// it; it does not block.
	Attend(ctx context.Context, key Key, ready bool, told func(Grant)) (stop func(), err error)
}

// Grant is what one who waits in line is told. The waiter may trust a grant without
// asking, so a Store must never revoke one. If Lasts is zero, the waiter confirms
// the grant with Acquire first.
type Grant struct {
	Token string        // has the key; empty: there is reason to try
	Lasts time.Duration // for how long the key was set; without a Token, how long to wait before that
	Fence int64         // see AcquireReply
}

// Key is where a name lives in Redis.
type Key struct {
	Lock  string // holds the token
	Fence string // holds the fence counter; empty without fencing
	Queue string // holds those who wait; empty if the Store is no Queuer

	Polled bool // clients want the lock, too, that don't stand in line but ask for it now and then
}

// FenceMode says how fences are counted.
type FenceMode uint8

const (
	FenceOff     FenceMode = iota // there are none
	FenceCounter                  // one more than the last
	FenceClock                    // the same, but at least the server's time in microseconds
)

// AcquireRequest is what Acquire is asked for.
type AcquireRequest struct {
	Key        Key
	Token      string
	From       string        // for a Mover: take the key only from this token, whose holder has handed it over; ErrHeld if the key is gone, too
	TTL        time.Duration // in whole milliseconds
	Fence      FenceMode
	Reserve    int           // how many fences to reserve beside the grant's own, for grants that follow
	Resent     bool          // the token was sent before, so the key may have it already
	WantHolder bool          // an earlier try has not got the key: tell Remaining, Holder and Owner
	Owner      string        // what others are to be told of who holds the key; empty: nothing
	Limit      time.Duration // how long the command may take; zero: a second
	Unanswered int           // how many commands in a row had no answer before this one: the function Unanswered counts them

	Wait    bool   // get in line if another has the key; the caller attends
	Place   string // where the token stands in line already, or may: an earlier reply has told
	Granted bool   // the caller was told of a grant to the token, which this is to confirm

	// Exclusive makes a Semaphore fail with a permanent ErrPlaces unless the key
	// has exactly one permit. Other Stores ignore it.
	Exclusive bool
}

// AcquireReply is what Acquire answers.
type AcquireReply struct {
	Fence       int64     // the last number that was reserved or, without Reserve, the grant's own
	AlreadyOurs bool      // the key had the token already, from an earlier send; nothing was reserved
	WasFree     bool      // with AlreadyOurs: this call found the key free; no release granted it
	Token       string    // what the key has now, if that is not the request's
	Sent        time.Time // when the command left the process; zero: when Acquire was called

	// These come with an error.
	TokenSpent bool          // the Store has given the token up and cleans up after it: the next try needs another
	Place      string        // with ErrHeld, where the token stands in line; with ErrUnknown, where it may stand; empty: nowhere
	Ahead      int           // with Place: how many were in line before it
	PlaceLost  bool          // the next try needs another token; without ErrHeld, release this one too
	Deaf       bool          // with ErrHeld: the holder knows nothing of those in line, and tells none of them when it releases the key
	Remaining  time.Duration // with ErrHeld: when the key ends unless it is renewed; not positive if unknown
	Holder     string        // with ErrHeld: a name for the holder, the same as long as it is the same token; empty if unknown
	Owner      string        // with ErrHeld: what the holder's request said; empty if unknown
	Since      time.Time     // with Owner: when the holder got the key

	Partial error // what failed beside a success, as at single nodes of a quorum: it is only logged
}

// RenewRequest is what Renew is asked for, for one lease.
type RenewRequest struct {
	Key        Key
	Token      string
	TTL        time.Duration // in whole milliseconds
	Owner      string        // as in the AcquireRequest
	Held       func() bool   // whether the holder still has the lease; nil: it has
	Unanswered int           // see AcquireRequest

	// If more grants are to follow under the lease, fences are reserved for them, and the reply says who else listens.
	Grants int       // how many; zero: the lease is only renewed
	Fence  FenceMode // how their fences are counted
	Floor  int64     // the highest fence that is known: what is reserved lies above
}

// RenewReply is what Renew answers, for one lease.
type RenewReply struct {
	Fence     int64     // with Grants: the last number that was reserved
	Listeners int       // with Grants: how many listen to the key or stand in line for it; negative if unknown
	Sent      time.Time // when the command left the process; zero: when Renew was called
	Partial   error     // see AcquireReply
}

// ReleaseRequest is what Release is asked for.
type ReleaseRequest struct {
	Key        Key
	Token      string
	TTL        time.Duration // how long the key may last at most, if nothing is done
	Keep       time.Duration // how much longer the key stays, although nobody holds it; zero: it is deleted
	From       string        // who releases: what those who listen are told
	Quiet      bool          // nobody is told
	Place      string        // where the token stands in line, or may: it leaves, and that is a success, too
	Limit      time.Duration // how long the command may take; zero: a second
	Unanswered int           // see AcquireRequest

	// MinHold says that Keep only blocks the key: Acquire answers ErrHeld. Without
	// it, Keep stores a done mark: Acquire answers ErrDone, and Release succeeds
	// only if the mark is stored.
	MinHold bool
}

// ReleaseReply is what Release answers.
type ReleaseReply struct {
	Passed    bool          // the next in line has the key; nothing is known of Listeners then
	Ajar      time.Duration // for how long the key is to be left to others, who don't stand in line
	Listeners int           // how many listen to the key; negative if unknown
	Mute      error         // why those who listen were not told, if they were not
	Partial   error         // see AcquireReply
}

// RaiseRequest is what RaiseFence is asked for.
type RaiseRequest struct {
	Key        Key
	TTL        time.Duration // of the Locker's leases: a Store may derive its patience from it
	AtLeast    int64
	Unanswered int // see AcquireRequest
}

// Unanswered returns the value for the next request's field Unanswered, from that of the last request and the error it has ended
// with. Commands without an answer may have met dead connections; so a Store should send the next one another way.
func Unanswered(before int, err error) int {
	if errors.Is(err, ErrUnknown) {
		return before + 1
	}
	return 0
}

// Permanent marks err as one that waiting does not heal: a waiting Acquire gives up at once. A nil err stays nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanent{err}
}

// IsPermanent tells whether err was marked by Permanent.
func IsPermanent(err error) bool {
	var p permanent
	return errors.As(err, &p)
}

type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

// OnlyOurs keeps an error from outside from being taken for one that was marked.
func (permanent) OnlyOurs() {}
