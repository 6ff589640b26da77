package driver

import (
	"context"
	"iter"
	"time"
)

// Inspector is what a Store can do besides, for those who run a service.
type Inspector interface {
	// Inspect asks for what is known of a key.
	Inspect(ctx context.Context, key Key) (Info, error)

	// Break ends the lease that has the key, without its holder. It returns ErrNotHeld if there is none.
	Break(ctx context.Context, r BreakRequest) error

	// Keys returns all locks' keys that match a pattern as SCAN's. A key may come more than once. The last pair may have an error.
	Keys(ctx context.Context, pattern string) iter.Seq2[string, error]
}

// BreakRequest is what Break is asked for.
type BreakRequest struct {
	Key    Key
	Reason string // is told to the holder
	Now    bool   // free the key at once. Else the holder's next renewal fails, and the key lasts until its TTL is over, or the holder releases it
}

// Holder is what a holder tells of itself.
type Holder struct {
	Owner     string        // the text of WithOwner; empty: nothing
	Since     time.Time     // with Owner: when its process got the lock, by a clock of that time
	Remaining time.Duration // until the lock is free, unless it is renewed; negative: it is never; zero: unknown
}

// Info is what Redis tells of a name.
type Info struct {
	Name string // of the lock

	Held    bool   // the lock is taken; its holder may be dead
	Holder         // of whoever does
	Foreign bool   // the holder uses another library
	Kept    bool   // nobody holds the lock any more, but Once or WithMinHold keeps it for the remaining time
	Broken  bool   // somebody has broken the lock, so it is not renewed any more
	Reason  string // with Broken: why

	Fence   int64    // the highest fence that was given or reserved; zero: none was
	Waiting int      // how many processes stand in line
	Waiters []Waiter // the first hundred of them

	Token string // a name for the holder's token, which is told to nobody; the same as long as that is the same

	Nodes []Info // of a quorum: what each node says
	Err   error  // in Nodes: why a node says nothing
}

// Waiter is a process that stands in line.
type Waiter struct {
	Owner string    // as in Holder
	Since time.Time // by the process's own clock
}
