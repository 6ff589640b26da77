// Package coordinator acquires and releases locks for the goroutines of one
// process. It sends the commands through a [driver.Store]; package lease tracks
// the locks that are held.
//
// # Acquiring
//
// There are two queues. The local queue (queue.go) orders the goroutines that
// want a key. Normally only its head talks to Redis, and it remains the head
// while it holds the lock. A caller that bypasses it, as TryAcquire may, is
// barging (bypass.go). The wait queue, in Redis, orders the heads of different
// processes.
//
// [Coordinator.Acquire] joins the local queue (local.go). The head sends one
// command (first.go), and if the lock was free, it starts the lease. After a
// refusal it goes on with an attempt (attempt.go, wait.go): a series of tries
// under a random token. A waiter is granted the lock in one of three ways:
//
//   - By handoff. A local holder passes its lease to the next goroutine without
//     a round trip (handoff.go). Consecutive handoffs are limited, so that
//     other processes get the lock too.
//   - From the wait queue. A head that finds the lock held subscribes to grant
//     messages and queues its token. The holder's release writes the first
//     queued token to the key and publishes a message. Waiters also check
//     periodically, and so find their token in the key if the message is lost.
//   - By finding the key free. Without a wait queue, the head retries on each
//     release message, or polls if it cannot subscribe (subscribe.go). After
//     its own release a process yields: it pauses to let others in (head.go).
//
// On a semaphore or a read lock, a head that gets the lock lets goroutines behind
// it try for leases of their own at once (join.go).
//
// # The token
//
// Each reply is decoded once into an outcome (outcome.go, and package driver for
// the reply's fields). token.step maps a state and an outcome to the next state:
//
//	         held               queued            offered
//	unsent --------> unqueued --------> queued ------------> offered
//	  ^ |               |                 |    <------------    |
//	  | |               |                 |     not confirmed   |
//	  | '---------------+--------+--------+---------------------'
//	  |                          | granted, late
//	  |                          '--------------> granted
//	  '-- entry lost, abandoned, spent: a new token, from any state
//
// A try that is refused or in doubt leads to queued if the token may have an
// entry, and otherwise to unqueued. One in doubt may have taken the lock, or may
// still do so, and the next finds out by resending the token. What remains in
// doubt when a token is given up is rolled back in the background (rollback.go).
//
// An offer is a grant message that is not yet accepted. Unless it is for the
// whole TTL, a try confirms it before the caller runs (attempt.mustConfirm).
//
// # Releasing
//
// [Releaser.Release] hands the lease off if it can. Otherwise it ends the
// grant, deletes the key if that still holds the token, and makes the next
// waiter the head. For WithMinHold the key is kept for a while instead, and for
// Once it becomes a done mark, which records that the work is finished.
//
// With WithLinger, a lease that no goroutine waits for is kept for one that may
// arrive, and is otherwise released in the background (linger.go).
//
// If the reply to the delete is lost, [Retry] resends it for about a second.
// Release then returns an error matching [driver.ErrUnknown], and the delete
// continues in the background. A later Release returns its outcome.
package coordinator
