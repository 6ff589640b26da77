// Package transport sends commands through the pools and hooks of the
// application's go-redis client. A command is sent at most once, and the [Class]
// of a failure states whether it may have taken effect.
//
// # A command's timeline
//
//	call            dequeued              written            reply
//	  |---- queue ----|------ setup --------|----- flight -----|
//	   only under load  pool, dial, handshake
//	  <------------ not sent --------------><---- unknown ---->
//
// The caller's context ends the wait at any point. So does the time limit, one
// second by default, which wait.left applies to each part:
//
//   - Queue. Every reply from the server restarts the limit, so overload only
//     delays a command. Its caller sleeps without a timer: Batcher.watch notices
//     silence for the whole queue.
//   - Setup. A command without a limit of its own waits while a connection may
//     still come: primary.state says how long. A slow handshake or a dead Sentinel
//     then delays it without failing it.
//   - Flight. The limit counts from the write, except for a command that has a
//     limit of its own and did not wait for others: that counts from the call.
//
// By default go-redis ignores the context while it reads a reply. So a command
// runs on a worker goroutine, alone or in a [Batcher]'s pipeline, and the caller
// can abandon it. While commands succeed in quick succession, they save that cost
// and run inline, under a context deadline or on a WithTimeout clone.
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
package transport
