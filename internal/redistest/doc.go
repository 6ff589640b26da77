// Package redistest provides Redis servers for tests, and a proxy that injects
// network faults.
//
// [Mini] is an in-memory server, and [MiniClient] its client. Both work inside
// a testing/synctest bubble, in virtual time, as well as outside one.
//
// [Start], [StartTLS], [StartCluster] and [StartSentinel] run private servers.
// [Shared] runs one server per test process, which a TestMain stops by calling
// [Main]. The script servers.sh installs the binaries from Debian and
// conda-forge. If one is missing, the test is skipped, or fails if CI=true.
// Under -short, a test that needs a real server is always skipped.
//
// [SharedPostgres] and [SharedMariaDB] run SQL databases in the same way.
//
// The Redis servers hold so little that they restart at once. To test what
// happens while a real one loads its data, use [Server.RestartSlowly].
//
// A [Proxy] sits between a client and either kind of server. It parses the
// protocol, so a [Rule] can drop the reply to exactly the third SET, or deliver
// a command after its sender has given up.
//
// Everything is closed by the Cleanup of the test that opened it, which for a
// test in a bubble runs inside the bubble.
package redistest
