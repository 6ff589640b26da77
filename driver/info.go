package driver

import (
	"context"
	"iter"
	"time"
)

// Inspector is a Store that supports administration.
type Inspector interface {
	// Inspect returns the state of a key.
	Inspect(ctx context.Context, key Key) (Info, error)

	// Break revokes the key's lease. It returns ErrNotHeld if there is none.
	Break(ctx context.Context, r BreakRequest) error

	// Keys yields the lock keys that match a SCAN pattern, possibly with
	// duplicates. An error ends the sequence.
	Keys(ctx context.Context, pattern string) iter.Seq2[string, error]
}

// BreakRequest holds the arguments of Inspector.Break.
type BreakRequest struct {
	Key    Key
	Reason string // reported to the holder
	// Now frees the key at once. Otherwise the holder's next renewal fails, and
	// the key stays until it expires or is released.
	Now bool
}

// Holder describes the holder of a lock.
type Holder struct {
	Owner     string        // the text of WithOwner, if any
	Since     time.Time     // with Owner: the wall-clock time when its process got the lock
	Remaining time.Duration // the key's TTL; negative if it never expires, zero if unknown
}

// Info is the state of a lock in Redis.
type Info struct {
	Name string // the lock's name

	Held    bool   // the lock is taken; its holder may be dead
	Holder         // the current holder
	Foreign bool   // the token is from another library, or a claim's own without WithOwner
	Kept    bool   // released, but Once or WithMinHold blocks the name for Remaining
	Broken  bool   // revoked by Break, so renewals fail
	Reason  string // the reason passed to Break

	Fence   int64    // the highest fence issued or reserved; zero if none
	Waiting int      // the number of queued processes
	Waiters []Waiter // the first hundred of them

	Token string // a stable ID of the holder's token; the token itself stays secret

	// Readers has each reader of a read-write lock, by time of expiry. The fields
	// above then describe one of them.
	Readers []Info

	Nodes []Info // for a quorum: the state on each node
	Err   error  // in Nodes: why the node could not be inspected
}

// Waiter is a process in the wait queue.
type Waiter struct {
	Owner string    // as in Holder
	Since time.Time // by the process's own clock
	Reads bool      // it waits for the read side of a read-write lock
}
