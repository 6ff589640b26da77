// Package lock is a distributed lock on Redis: of all processes that share a
// Redis, one at a time runs a critical section.
//
//	locker := lock.New(rdb)
//	err := locker.Do(ctx, "account:42", func(ctx context.Context) error {
//		return transfer(ctx)
//	})
//
// [New] creates a [Locker] on a go-redis client. [Locker.Do] waits for a lock,
// runs a function and releases the lock. [Locker.Acquire] returns a [Lock] that
// outlives the call. [Locker.DoAll] locks several names, and [Locker.Once] runs
// a job until it has succeeded once. A [Claim] has a fixed TTL and is released
// by its token. Packages semaphore, rwlock, leader and redlock build on this
// one, and locktest replaces Redis in tests.
//
// # Leases
//
// A lease is a Redis key with a random token and a TTL. It is acquired with SET
// NX PX or an equivalent script. Scripts that first compare the token renew it,
// three times per TTL, and delete it. A grant is one caller's ownership of a
// lease. The holder trusts the lease until the deadline
//
//	sent + TTL - drift
//
// where sent is the monotonic time just before the last confirmed acquire or
// renewal was sent, and drift is 1% of the TTL plus 2 ms. At the deadline a
// local timer cancels the lock's context with a cause that matches [ErrLost].
//
// # Guarantee
//
// At most one holder of a name is within its deadline at any time, provided
// that:
//
//   - Redis keeps the key for the whole lease. Deletion, eviction, and a
//     restart or failover that loses data all break this. The holder finds out
//     at its next renewal, possibly after the next holder has started. It does
//     not find out while it can still renew on a replaced primary.
//     [WithGracePeriod] and [WithReplicas] cover flushes, restarts and
//     failovers.
//   - The server's clock gains no more than drift on the client's during a
//     lease. A forward jump breaks this.
//
// Cancellation cannot stop a process that is paused between its last check and
// its write. Where that matters, have the protected resource check a [Fence].
//
// # Unknown outcomes
//
// A command that got no reply may have taken effect, or may do so later. Unless
// a retry settles the outcome, the error matches [ErrUnknown]. Any key that
// such an acquire or release leaves behind is deleted in the background, by its
// token; [Locker.Wait] waits for that. Claims differ: see [Locker.Claim] and
// [Locker.ReleaseClaim].
//
// # Waiting
//
// The goroutines of a Locker wait in a local queue, whose head joins a queue in
// Redis. The release script grants the lock to the first queued process and
// notifies it by pub/sub. Waiters also recheck periodically, because expiry and
// other libraries send no notification. A key granted from the queue has its
// whole TTL before the caller runs. Between two live holders, waiters that have
// gone silent delay the rest by at most 1.5 s, one TTL and one recheck.
//
// The order is not strictly first come, first served. A release may hand the
// lease to a local waiter without contacting Redis (a handoff, see
// [WithMaxHandoffs] and [WithLinger]), and a newcomer may take the lock while it is
// left free for clients that poll (a fairness window, see [WithPollers]).
//
// # Limits
//
// A name has at most 64 KiB, a key 128 KiB, and a call 100,000 names.
// docs/protocol.md lists the keys, docs/clients.md the commands that Redis must
// allow, and docs/guarantees.md how soon calls obey their context.
//
// # Compatibility
//
// Code written against a release keeps working. Data that a release stored in
// Redis stays readable, so old and new processes can share locks. CHANGELOG.md
// lists the exceptions and upgrade steps.
package lock
