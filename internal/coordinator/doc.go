// Package coordinator acquires and releases locks for the goroutines of one
// process. It sends the commands through a [driver.Store]; package lease tracks
// the locks that are held.
//
// # Acquiring
//
// There are two queues. The local queue (queue.go) orders the goroutines that
// want a key. Normally only its head talks to Redis, and it remains the head
// while it holds the lock. A caller that bypasses it, as TryAcquire may, is
// barging. The wait queue, in Redis, orders the heads of different processes.
//
// [Coordinator.Acquire] enters the local queue. The head runs an attempt
// (attempt.go, wait.go): a series of tries under a random token. A waiter is
// granted the lock in one of three ways:
//
//   - By handoff. A local holder passes its lease to the next goroutine without
//     a round trip (handoff.go). Consecutive handoffs are limited, so that
//     other processes get the lock too.
//   - From the wait queue. A head that finds the lock held subscribes to grant
//     messages and queues its token. The holder's release writes the first
//     queued token to the key, with a short TTL in case that waiter has died,
//     and publishes a message. attempt.accept turns the message into a lease,
//     which is soon renewed to the full TTL. Waiters also retry periodically,
//     and so find their token in the key if the message is lost.
//   - By finding the key free. Without a wait queue, the head retries on each
//     release message, or polls if it cannot subscribe (subscribe.go). After
//     its own release a process yields: it pauses to let others in (head.go).
//
// A try that gets no reply is in doubt: it may have taken the lock, or may
// still do so. The next try finds out by resending the token. What remains in
// doubt is rolled back by deleting the token in the background (rollback.go).
//
// # Releasing
//
// [Releaser.Release] hands the lease off if it can. Otherwise it ends the
// grant, deletes the key if that still holds the token, and makes the next
// waiter the head. For WithMinHold the key is kept for a while instead, and for
// Once it becomes a done mark, which records that the work is finished.
//
// If the reply to the delete is lost, [Retry] resends it for about a second. A
// retry that finds the key gone counts as success, because the first delete may
// have removed it. If no reply is definite, Release returns an error matching
// [driver.ErrUnknown], and the delete continues in the background until it gets
// one, fails permanently, or the key must have expired. The lease is not
// renewed meanwhile. A later Release returns the outcome.
//
// # Names from package driver
//
// A Place is a wait queue entry. Attend subscribes to grants, and Listen to
// releases. Ajar is a fairness window, Deaf marks a holder that ignores the
// wait queue, and Mute is the error of a denied publish. From is the token to
// take over in an acquire, and the releasing Coordinator's ID in a release.
package coordinator
