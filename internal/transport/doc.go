// Package transport sends commands through the pools and hooks of the
// application's go-redis client. A command is sent at most once, and the [Class]
// of a failure states whether it may have taken effect.
//
// # Terms
//
// These words describe how a command is sent:
//
//   - A command's setup is all that go-redis does to get it a usable connection: the
//     wait for the pool, the dial and the handshake.
//   - A command is patient if its caller passed a time limit of zero. It then gets
//     extra time for its setup, and one second for the round trip. It stops being
//     patient if a setup is not needed or not worth waiting for.
//   - A command is persistent if its priority is [sched.Persistent], which means that
//     its caller will retry until its context ends. It never times out in a queue.
//   - A command that goes alone, and not in a batch, is admitted when this package
//     lets it ask go-redis for a connection. Until then it waits in a queue.
//   - A command runs inline, in its caller's goroutine, or on a worker, which is
//     another goroutine. A caller abandons a command when it stops waiting for the
//     worker. If the command has not been written yet, it is also withdrawn, which
//     ensures that it never takes effect (see [WriteMarker]).
//   - A pool is full if it has opened all the connections that it may. It is
//     exhausted if all of them are also in use.
//   - A wrapper is a type of the application that stands in for a go-redis client,
//     usually by embedding it. A plain client is a *redis.Client without one.
//
// These describe failures, and the recovery from them:
//
//   - Silence is time in which commands get no reply. A pool's silence begins with a
//     write, and an error such as a reset does not end it.
//   - A connection is broken if a read or write on it fails with an error such as a
//     reset. It is half-open if its other end has gone without notice, so that it is
//     silent. A dead connection is one or the other.
//   - A command is overdue once it has waited for nine tenths of its time limit, or
//     of one second if that is shorter.
//   - A failed command is unanswered if its connection broke, or if it was overdue
//     and had no reply. The other connections of the pool may then be dead too. A
//     command that only waited for a connection while others got replies is not
//     unanswered.
//   - A command is blocked if dead connections kept it from being sent. Either its
//     own broke in the handshake or refused the write, or it was queued behind
//     commands that met silence until they were overdue.
//   - A probe is a PTTL that is sent only to find a working connection, usually
//     before the retry of an unanswered command. A round of probes tries all the idle
//     connections of a pool, and one new one, at the same time.
//
// # A command's timeline
//
//	call            dequeued              written            reply
//	  |---- queue ----|------- setup -------|--- round trip ---|
//	   only under load  pool, dial, handshake
//	  <--- ending the wait here: not sent --><-- here: unknown ->
//
// The caller's context ends the wait at any point. So does a time limit, which
// wait.left applies. A release or a Redlock vote passes a limit that covers the whole
// timeline. Other commands are patient.
//
//   - Queue. Every reply from the server restarts the limit, so overload only
//     delays a command. Its caller sleeps without a timer: queue.watch notices
//     silence for the whole queue. See [sched.Priority] for the order.
//   - Setup. A patient command waits while a connection may still come: 1 s for a
//     dial, 3 s with TLS, 6 s for a handshake or a cluster's primary, and 30 s for a
//     Sentinel or cluster client to find a node. If the pool is full or the server
//     has just been silent, it gets no extra time (but see reconnectTime).
//   - Round trip. The limit counts from the write if the command is patient, or if it
//     was queued and the server keeps replying to others.
//
// Time in which the process itself is short of CPU does not count (see
// cpuDelay), except in the wait for a probe (see budget.probe).
//
// # Queues
//
// A command waits in one of two queues. A busy Locker's commands wait for the
// next pipeline of its [Batcher]. A command that goes alone waits for a connection
// of the pool, which all users of a go-redis client share, and then runs the same
// code as one that did not wait. In both cases route.go decides whether a probe
// comes first, and how long the command may keep its connection. If many of the
// application's commands wait for the pool, ours get about a fifth of its throughput.
//
// By default go-redis ignores the context while it reads a reply. So a command
// runs on a worker goroutine, alone or in a [Batcher]'s pipeline, and the caller
// can abandon it. While commands succeed in quick succession, they save that cost
// and run inline, under a context deadline or on a WithTimeout clone.
//
// A worker stops reading its caller's context when it is abandoned: see package
// borrow.
//
// # Partial failures
//
// A failure should cost at most about three times what a plain retry loop does, which
// internal/clienttest/outage_test.go checks:
//
//   - A failure stays on its primary, unless a hook or proxy hides which that is.
//     Each has its own queue, probes, record of timeouts and limit on cleanups.
//   - Recovery is bounded. Only a broken connection, or silence for a whole time
//     limit, makes a retry probe the pool; an error reply or a caller's deadline
//     does not. A pool's retries share at most one round of probes a second.
//   - A command that reaches a former primary is resent at once: see [Resender]. In
//     a cluster, so is an unsent command whose slot has moved, and it waits for no
//     probe or connection of the old primary.
//
// # Limits
//
//   - Without ContextTimeoutEnabled, a command can exceed its limit by a
//     handshake, or by RelaxedTimeout while the server announces maintenance.
//   - A cluster client or a wrapper without that setting offers no way to close
//     a half-open connection, and with MinIdleConns one may still be in its
//     handshake. If those fill the pool, calls fail until ReadTimeout.
//   - Behind a proxy, a queued command to a frozen shard can take 3 s to fail.
//     If the proxy itself fails, calls that do not wait cost more than a plain
//     loop, because each may have set a key that a cleanup keeps trying to delete.
//   - A burst of several Lockers with replicas can fill the pipeline pool. If the
//     main pool is exhausted too, their wait for it counts as a setup of 6 s.
//   - Extend, Handover, ExtendClaim and, on Redlock, the calls that need every
//     node keep their limit in a queue. Tens of thousands at once can fail.
//   - WithLinger adds up to 2 s to a Try call, or 1 s to WithMaxWait. On a cluster or
//     a wrapper, WithMajority and WithReplicas add up to 1 s to a Try call.
//   - After a half-open subscription, a contended lock is granted slowly for up to about 5 s.
//
// # What this package assumes of go-redis
//
// "bash .ci/long goredis" runs the tests against its newest version. Safety rests
// on the first four points; the others affect only time limits and recovery.
//
//   - It does not repeat a command with NoRetry that may have been executed.
//   - It calls Args, and an argument's MarshalBinary, when it writes a command. If
//     the latter fails, it closes the connection without completing the command.
//     It sends the result of one call of Args, although it routes by several.
//   - A WithTimeout clone shares its client's pools, and has its current hooks.
//   - A pipeline of a plain client uses one connection, so its WAIT covers it.
//   - Only with ContextTimeoutEnabled does a context's deadline interrupt a read.
//     Cancellation ends a wait for the pool, but never a read.
//   - It closes a connection after a timeout or a READONLY reply.
//   - By default, pipelines have their own pool, and fall back to the main pool.
//   - A pool serves its waiters roughly in order, and prefers an idle connection.
//   - PoolStats has current values of PendingRequests, TotalConns, IdleConns and Hits.
//     On a cluster client, it may first load the slot map.
//   - A dial outlasts its command, and the handshake waits for the first use.
//   - It discards an idle connection that the server has closed, but not on TLS.
//   - A cluster client routes each command by its current slot map. ForEachMaster
//     reloads that map, and concurrent reloads are shared. A reload asks a random
//     node, so repeated ones get past a former primary that has an outdated map.
//   - MasterForKey returns one client for each node, and waits for no I/O under a
//     context that has ended.
//   - A Sentinel client's address is "FailoverClient". It can return ErrClosed after
//     a failover, although it is open.
package transport
