// Package transport sends commands through the pools and hooks of the
// application's go-redis client. A command is sent at most once, and the [Class]
// of a failure states whether it may have taken effect. Under load, a [Batcher]
// combines concurrent commands into pipelines.
//
// # Partial failures
//
// A failure should cost no more than it would with a plain client:
//
//   - A failure stays on its primary. Each has its own queue, probes and record
//     of timeouts, and its own limit on background cleanups.
//   - Recovery is bounded. Only a broken connection, or silence for a whole time
//     limit, makes a retry probe the pool; an error reply or a caller's deadline
//     does not. All retries share one round of probes, at most one a second.
//   - A connection to a replica is left at once: see [Resender].
//   - Time bounds hold at any load. The caller's context bounds everything. A
//     queued command outlasts its limit only while the server keeps replying.
//   - Setting up is not the command. The default limit counts from the write, so
//     a slow handshake or a dead Sentinel delays a command without failing it,
//     unless the primary has just been silent.
//
// # Bounding the wait
//
// By default go-redis ignores the context while it reads a reply. So a command
// runs on a worker goroutine, which the caller can abandon. While commands
// succeed in quick succession, they save that cost and run inline: under a
// context deadline with ContextTimeoutEnabled, or else on a WithTimeout clone.
package transport
