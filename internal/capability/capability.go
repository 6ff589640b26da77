// Package capability declares the optional methods of the library's own stores and their errors,
// apart from those of package driver. That package's comment says what a wrapped Store loses.
//
// Callers detect each interface with a type assertion. So every type that implements one must have a
// compile-time check for it, or a renamed method would silently turn the capability off.
package capability

import (
	"context"
	"log/slog"
	"time"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/borrow"
)

// A PoolReporter knows how its client's connection pools are configured.
type PoolReporter interface {
	// PipelinePoolDisabled reports whether renewals depend on the main pool alone.
	PipelinePoolDisabled() bool
}

// A LoggerSetter logs warnings that concern no single call.
type LoggerSetter interface {
	// SetLogger is called before any request, with the logger of the new Locker. Nil means slog.Default().
	SetLogger(logger *slog.Logger)
}

// A PrimaryLocator knows which server has a key.
type PrimaryLocator interface {
	// Primary returns the address of that server, or "" if it is unknown. It does no I/O.
	Primary(key string) string
}

// A ContextKeyRecorder records the context keys that its client's hooks look up.
type ContextKeyRecorder interface {
	// ContextKeys returns the record for the server of a lock key.
	ContextKeys(key string) *borrow.Keys
}

// A SubscriptionMonitor knows whether a subscription to grants is failing.
type SubscriptionMonitor interface {
	// SubscriptionFailure returns the ConnectionError that keeps the subscription for a lock key from
	// being restored, or nil. It does no I/O.
	SubscriptionFailure(key string) error
}

// A ConnectionError reports that a subscription has no connection.
type ConnectionError interface {
	error

	// NoteReply records that a command has just got a reply. It returns how long to assume
	// that subscriptions fail, which is zero if the link is only slow.
	NoteReply(roundTrip time.Duration) (lasts time.Duration)
}

// A VoteAwaiter is a quorum, whose Acquire can return before every node has replied.
type VoteAwaiter interface {
	// AwaitVote waits for the remaining replies to the vote for token, whose lease lasts for ttl.
	AwaitVote(ctx context.Context, token string, ttl time.Duration)
}

// A QueueCounter is a node of a quorum that can report the length of a wait queue.
type QueueCounter interface {
	// QueueLength returns the number of entries. It waits for the reply for at most limit.
	QueueLength(ctx context.Context, key driver.Key, limit time.Duration) (int, error)
}

// A ConditionalBreaker is a node of a quorum that can restrict a break to one holder.
type ConditionalBreaker interface {
	// BreakIf is driver.Inspector's Break, but only for a holder that match accepts.
	BreakIf(ctx context.Context, r driver.BreakRequest, match func(driver.Info) bool) error
}
