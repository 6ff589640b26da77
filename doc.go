// Package lock is a distributed lock on Redis: of all processes that share a Redis, one at a time runs a critical section.
//
//	locker := lock.New(rdb)
//	err := locker.Do(ctx, "account:42", func(ctx context.Context) error {
//		return transfer(ctx)
//	})
//
// [New] makes a [Locker] on a go-redis client. [Locker.Do] waits for a lock, runs a function under it and releases it;
// [Locker.TryDo] does not wait. [Locker.Acquire] and [Locker.TryAcquire] return a [Lock] that outlives the call. The
// package-level [Do] and [TryDo] use the Locker given to [SetDefault]. [WithFencing] adds a [Fence].
//
// # Which one
//
//   - wait, and then work alone: [Locker.Do]; now or not at all: [Locker.TryDo]
//   - work that is to succeed once, however often it is asked for: [Locker.Once]
//   - several names, without deadlocks: [Locker.DoAll]
//   - lock here, release elsewhere in the program: [Locker.Acquire]; in another process: [Lock.Handover]
//   - up to n at a time: package semaphore
//   - a job once a period: [Locker.TryDo] and [WithMinHold]; one process that leads: package leader
//   - who has it, and how to open it: [Locker.Inspect], [Locker.List], [Locker.Break]
//   - tests without a Redis: package locktest
//
// # Protocol
//
// A lease is a key with a random token and a TTL. It is taken by SET NX PX; renewed by a script that compares the
// token and raises the TTL, three times in a TTL; and ended by a script that compares the token and deletes the key. No
// command for a live token ever lowers its TTL, and a token that a delete was sent for is never used again.
//
// The holder trusts its lease up to a deadline,
//
//	sent + TTL - drift
//
// where sent is the instant before the last confirmed command that set the TTL left the process, on the monotonic clock, and
// drift is 1 % of the TTL and 2 ms. At the deadline the context of the lock is cancelled with a cause that matches
// [ErrLost]. A timer does that: no answer, no connection and no running goroutine is needed.
//
//	free ── granted ──> held ── Release ──────────────────────────────> released
//	                     │  ↺ renewed                                     (ErrReleased)
//	                     └── deadline, or the key is gone or another's ──> lost
//	                                                                      (ErrLost)
//
// # Promise
//
// At most one holder of a name is valid at a time, where a holder is valid only before its deadline, as long as
//
//   - one Redis primary serves the key for the whole lease, or hands it over without loss: no failover to a replica
//     that had not heard of it, no FLUSHALL, no eviction, no restart that loses data;
//   - the clock of the server gains no more than the drift on the client's within a lease. A clock that jumps forward
//     breaks this.
//
// And the holder hears of a loss before anyone else can get in. Hearing is not stopping: a process that is paused between
// its last check and its effect acts too late, under any lock. Where that matters let the protected resource check a
// [Fence].
//
// # Outcomes
//
// A command that was sent and not answered may have had its effect, or have it later. This is reported as [ErrUnknown], and never
// as [ErrHeld], [ErrLost] or success. What an acquire of unknown outcome may leave behind is deleted in the background, by its
// token, for at most one TTL; [Locker.Wait] waits for that.
//
// If you cancel your own context with a cause, errors.Is finds it in the error, unless it is an error of this package: the loss of
// another lock says nothing of this one.
//
// Contexts are obeyed although go-redis does not do so by default. A waiting
// caller returns at once. While a command is in flight, a deadline is obeyed
// within 20 ms and a cancellation within a second. Without
// ContextTimeoutEnabled, a command that has to replace a stale connection on a
// slow network can overrun by the time of the handshake.
//
// # Waiting
//
// Waiters don't poll. A process that finds the lock held joins a queue in Redis. The script that releases the lock gives it to the first in the
// queue, and notifies that process. Within a process goroutines are served in the order in which they came, and only the first of them asks
// Redis. A process that was cut off for a while loses its place.
//
// Such a grant lasts for 1.6 s at first, or for the TTL if that is shorter, and is renewed to the TTL after 10 ms. Only
// an outage that begins before that renewal is answered can end the lock earlier than a free one.
// A process that dies while it waits holds the others up for at most 1.6 s, and mostly for nothing, as the server notices.
//
// Within a process a release hands the lock to the next waiter without a round trip: the lease goes on, with a new context and, with
// fencing, a higher fence. While other processes wait, handoffs stop after 16 in a row ([WithMaxHandoffs]), or after 20 ms; it can take 50 ms to
// notice those processes. Otherwise they stop after a second.
//
// Other libraries poll. So that their clients have a chance, the lock is left free for up to 40 ms in each two seconds, or in each second
// where one of them was seen. Other libraries do not announce a release either, so a waiter behind one of them checks the key up to 20 times a
// second. A deletion by hand is noticed within a second.
//
// # Limits
//
// A name has at most 64 KiB, a key with its prefix 128 KiB, and one call takes at most
// 100 000 names. More is refused before anything is sent.
//
// # What a server must allow
//
// SET, GET, PTTL, PEXPIRE, DEL, EVALSHA and EVAL on the lock keys; with fencing INCRBY, GET, SET and, for [WithClockFencing], TIME
// on the fence keys; for turns between processes RPUSH, LPUSH, LPOP, LPOS, LREM, LLEN and PEXPIRE on the queue keys; and to
// wake waiters SPUBLISH, SSUBSCRIBE, SUNSUBSCRIBE, PUBSUB SHARDNUMSUB and PING, before Redis 7 those without the S, on channels whose
// names begin as those of the lock keys do. Without the queue a release wakes everybody, and one gets the lock; without the channels
// waiters ask a few times a second. docs/clients.md lists the optional commands and the fallbacks.
//
// A name N with prefix P is at the key P+"lock:"+N. A lock of redis-py with that key as its name is the same lock. In the same cluster slot
// its fence counter is at a key that begins with P+"fence:", and those who wait for it are at one that begins with P+"queue:".
package lock
