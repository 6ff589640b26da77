package redisstore

// This file names the replies of the scripts. Each script's header has their format.

// Replies of several scripts.
const (
	ReplyOK      int64 = 1
	ReplyRefused int64 = 0 // nothing was done, usually because the key lacks the token
)

// replyPassed is the reply of a release that has granted the lock to a waiter.
// A reply that is lower by n has left it free for a fairness window of n ms.
const replyPassed int64 = -1

// The elements of the reply of Scripts.Enter to a caller that has to wait.
// Scripts.Acquire has the first two.
const (
	heldRemaining = iota
	heldHolder
	heldPosition
	heldKind
	heldSubscription
	heldFields // their number
)

// Kinds of holder: see lua/lib/holder.lua.
const (
	holderQueueAware int64 = iota + 1
	holderQueueUnaware
	holderMark
)

// Faults of a waiter's subscription: see lua/lib/enqueue.lua.
const (
	subscriptionMissing      int64 = iota + 1 // the primary does not count it
	subscriptionNeedsClassic                  // scripts cannot publish to it
)

// needCounter is the reply of a script that has to grant the lock to a fenced
// waiter and was not given the fence counter.
const needCounter = "need counter"

// The elements of the reply of Scripts.Inspect.
const (
	inspectValue = iota
	inspectTTL
	inspectFence
	inspectWaiting
	inspectEntries
	inspectReaders // only on a read-write lock
)
