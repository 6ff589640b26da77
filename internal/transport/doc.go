// Package transport sends commands through the pools and hooks of the
// application's go-redis client. A command is sent at most once, and the [Class]
// of a failure states whether it may have taken effect. Under load, a [Batcher]
// combines concurrent commands into pipelines.
//
// # Partial failures
//
// A failure should cost at most a small multiple of what a plain retry loop does:
//
//   - A failure stays on its primary, unless a hook or proxy hides which that is.
//     Each has its own queue, probes, record of timeouts and limit on cleanups.
//   - Recovery is bounded. Only a broken connection, or silence for a whole time
//     limit, makes a retry probe the pool; an error reply or a caller's deadline
//     does not. A Client's retries share at most one round of probes a second.
//   - A connection to a replica is left at once: see [Resender].
//   - Time bounds hold at any load. The caller's context bounds everything, and
//     time in a queue counts against a limit unless the server keeps replying.
//   - Setting up is not the command. The default limit counts from the write, so
//     a slow handshake or a dead Sentinel delays a command without failing it,
//     unless the primary has just been silent or the pool is full.
//
// # Bounding the wait
//
// By default go-redis ignores the context while it reads a reply. So a command
// runs on a worker goroutine, which the caller can abandon. While commands
// succeed in quick succession, they save that cost and run inline: under a
// context deadline with ContextTimeoutEnabled, or else on a WithTimeout clone.
package transport
