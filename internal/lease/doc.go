// Package lease tracks a lock that this process holds: until when it can be
// trusted, when to renew it, whether it can be handed off, and what its release
// returns. It does no I/O and starts no goroutines. Package coordinator and the
// watchdog in package lock send the commands and report the results here.
//
// A [Lease] is one token's ownership of a key in Redis. A [Grant] is one
// caller's hold on a lease. A handoff ends a grant and starts another for a
// goroutine of the same process, without a round trip. With fencing, each grant
// has its own fence, an increasing number; those for handoffs are reserved in
// advance. A streak is a run of consecutive handoffs. A handover, in contrast,
// moves the key to a new token, usually in another process, which presents the
// ticket that Lock.Handover returned.
//
// # Deadline
//
// A lease is trusted until
//
//	deadline = sent + ttl - Drift(ttl) - TimeToStop
//
// where sent is read from the monotonic clock before the command that set the
// TTL is written. Redis starts counting later, so the deadline precedes the
// key's expiry however slow the reply is. [Drift] allows for a faster server
// clock. For a lock granted by a message from the wait queue, sent belongs to
// the last command that found the waiter still queued.
//
// [New] sets the first deadline, and [Lease.Confirm] advances it by the same
// formula after each successful renewal. Once the deadline passes, the lease is
// lost for good and the holder's context is canceled.
//
// The deadline says when the holder must stop. The key cannot expire until
// TimeToStop later, and that time decides whatever concerns the key: what the
// reply to a delete means, whether renewals have reached the limit of
// WithMaxHold, and the time left that observers and refused callers see.
//
// On Linux the monotonic clock stops while the machine is suspended, but the
// TTL in Redis does not. [Lease.Check] therefore subtracts the time suspended
// since sent from the time left.
//
// # Release
//
// [Grant.End] stops renewal and cancels the holder's context before any delete
// is sent. [Grant.Delete] then interprets each reply. A missing key normally
// means that the lock was lost while held. After a delete that got no reply it
// counts as success, because that delete may have removed the key.
//
// # Leaked locks
//
// A Lock that is dropped without Release keeps its lease, because the work may still
// be running. The watchdog only warns of it: see [Lease.TakeLeak]. That needs the Lock
// to be garbage collected, so a lease must never refer to it, or to a context that does.
package lease
