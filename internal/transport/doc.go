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
//     of timeouts. Background cleanups are limited per primary too.
//   - Recovery is bounded. Only a broken connection, or silence for a whole time
//     limit, makes a retry probe the pool; an error reply or a caller's deadline
//     does not. A pool is probed at most once a second.
//   - A connection to a replica is left at once: see [Resender].
//   - An explicit time limit covers everything, time in a queue included. The
//     caller's context always does.
//   - Setting up is not the command. The default limit counts from the write, so
//     a slow handshake or a dead Sentinel delays a command without failing it,
//     unless the primary has just been silent. A connection that is being set up
//     outlives the caller that gives up on it.
//
// # Bounding the wait
//
// By default go-redis ignores the context while it reads a reply. So a command
// runs on a worker goroutine, which the caller can abandon. While commands
// succeed in quick succession, they save that cost and run inline: under a
// context deadline with ContextTimeoutEnabled, or else on a WithTimeout clone.
package transport
