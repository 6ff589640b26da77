package driver

import (
	"context"
	"iter"
	"time"
)

// An Inspector is a Store that supports administration. The Inspect, List,
// Break and BreakNow methods of lock.Locker require it.
type Inspector interface {
	// Inspect returns the state of a lock. A free lock is not an error.
	Inspect(ctx context.Context, key Key) (Info, error)

	// Break revokes the key's lease. If the key was released with
	// ReleaseRequest.Keep, Break deletes the key. It returns ErrNotHeld if the
	// key is free.
	Break(ctx context.Context, r BreakRequest) error

	// Keys yields the keys that match a pattern in the syntax of Redis's SCAN.
	// It may yield a key more than once. The sequence ends after an error.
	Keys(ctx context.Context, pattern string) iter.Seq2[string, error]
}

// BreakRequest holds the arguments of Inspector.Break.
type BreakRequest struct {
	// Key identifies the lock.
	Key Key

	// Reason is included in the error of the holder's next renewal, unless Now
	// is set.
	Reason string

	// Now frees the key at once. If Now is false, the holder's next renewal
	// fails with ErrBroken, and the key stays until it expires or the holder
	// releases it.
	Now bool
}

// Holder describes the holder of a lock.
type Holder struct {
	// Owner is the text that the holder set with lock.WithOwner, if any.
	Owner string

	// Since is when the holder's process got the lock, by that process's own
	// clock. It is set only with Owner.
	Since time.Time

	// Remaining is the time until the key expires unless it is renewed. It is
	// negative if the key never expires, and zero if unknown.
	Remaining time.Duration
}

// Info is the state of a lock in Redis.
type Info struct {
	// Name is the lock's name.
	Name string

	// Held means that the lock has a holder. That holder may have crashed,
	// because a lease lasts until it expires.
	Held bool

	// Holder describes the current holder.
	Holder

	// Foreign means that the key's value is not in this library's format.
	// Either another library holds the lock, or a claim does whose caller chose
	// the token and did not use lock.WithOwner.
	Foreign bool

	// Kept means that the lock has been released, but that lock.Locker.Once or
	// lock.WithMinHold still blocks the name for the time in Remaining. Held is
	// then false.
	Kept bool

	// Broken means that Break has revoked the lease, so its renewals fail. Held
	// stays true until the key expires or the holder releases it.
	Broken bool

	// Reason is the reason that was passed to Break.
	Reason string

	// Fence is the highest fence that has been issued or reserved, or zero if
	// there is none. It can be higher than the holder's own fence.
	Fence int64

	// Waiting is the number of entries in the wait queue. All goroutines of one
	// Locker that wait for the lock normally share one entry.
	Waiting int

	// Waiters describes the first hundred entries in the wait queue. With
	// package redlock, it describes the first hundred on each node.
	Waiters []Waiter

	// Token is a hash of the holder's token. It stays the same throughout a
	// lease, and cannot be used to release the lock.
	Token string

	// Readers describes each reader that holds a read-write lock, starting with
	// the one whose lease expires first. If there are readers, the fields above
	// that describe a holder describe one of these readers.
	Readers []Info

	// Nodes is set only by package redlock. It contains the state of the lock
	// on each node.
	Nodes []Info

	// Err is set only in an element of Nodes. It says why that node could not
	// be inspected.
	Err error
}

// A Waiter describes an entry in the wait queue.
type Waiter struct {
	// Owner is the text that the waiter set with lock.WithOwner, if any.
	Owner string

	// Since is when the waiter joined the queue, by the waiter's own clock.
	Since time.Time

	// Reads means that the waiter wants the read side of a read-write lock.
	Reads bool
}
