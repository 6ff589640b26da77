package main

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/lock/lock/semaphore"
)

// options is a parsed command line.
type options struct {
	args  []string        // positional arguments after the subcommand
	given map[string]bool // the long names of the flags that were given

	urls                               []string
	tls                                tlsOptions
	prefix                             string
	cluster, keys, json, help, version bool
	verbatim, verbose, held            bool

	ttl, wait, grace, minHold, maxHold, every time.Duration
	gracePeriod                               time.Duration
	conflictStatus, permits                   int
	replicas, majority                        int
	shell, reason, user                       string
	noWait, fence, semaphore, yes, now, probe bool
	shared, exclusive, readWrite, singleChild bool
	close                                     bool

	processGroup bool // has no flag: see runMain
}

// subcommand describes a subcommand for parsing, help and completion. The zero
// value stands for lock without a subcommand.
type subcommand struct {
	name, alias, args string
	minArgs, maxArgs  int
	summary, details  string
	flags             []flagSpec
	action            func(context.Context, *options) error
}

const overview = `The server is --url, or else REDIS_URL. lock run needs one of the two, and the
other subcommands default to localhost:6379. A URL is HOST:PORT or
redis://user:password@host:6379/0. Use rediss:// for TLS. For Sentinel, use
'redis://host:26379?master_name=NAME&addr=host2:26379&password=PASSWORD'; a
password before an @ is then the Sentinels' own. Put passwords in REDIS_URL,
because other users can see command lines. A TIME is 30 (seconds), 500ms, 5m
or 1h30m.

Names and prefixes are never trimmed. lock run refuses a prefix with quotes,
surrounding white space or an unexpanded variable. It warns of white space
around a name, of a name that a semaphore shares with a lock, and of nested
runs. --verbatim or LOCK_VERBATIM=1 turns these checks off.

The exit status is 0 or that of the command, except in these cases:
  1    lock break found no lock or was declined, or doctor reported "bad"
  64   the command line or a setting is invalid, or lock run has no address
  69   Redis is unreachable or refused a command, or too few replicas replied
  70   the lock was lost or broken, or --max-hold was exceeded
  75   another process holds the lock
  76   no lock is granted during the pause after a restart, or a grace period
  130  lock was interrupted`

const runDetails = `lock run waits for the lock, runs the command, and then releases the lock. The
lock expires after its time to live (TTL) unless lock run keeps renewing it.
The command gets LOCK_NAME, LOCK_OWNER and, with --fence, LOCK_FENCE.

After Redis starts without an append-only file, no lock is granted for the
TTL, capped at 30 s. --grace-period replaces that pause, and 0 turns it off.
A run that gives up during either exits with 76, regardless of -E.

With -n and --min-hold, lock run retries during an outage, the pause or a grace
period, for half of --min-hold, at most a minute, and no longer than --wait.

If the lock is broken or cannot be renewed, the command's processes get SIGTERM.
SIGKILL follows after --grace, and before the lock expires. On Linux this covers
all descendants, and elsewhere the process group. If lock run itself gets
SIGKILL, they are killed too, but only on Linux. The command cannot be
suspended.

If the command succeeds, work that it has left in the background keeps the lock
until it ends. A daemon is a process that has left the session, as with setsid.
Daemons are stopped once --grace has passed and all background work has ended.
That work is itself stopped after --grace if the command fails, if you pass
--grace or --single-child, or if lock run is a container's first process.

With -o, the lock is released when the command exits, with any status, and
whatever it has started keeps running. Those processes are still stopped if,
while the command runs, the lock is lost, --max-hold passes, or lock run gets
SIGTERM, SIGINT, SIGQUIT, SIGABRT or SIGKILL. After SIGHUP, they are stopped
only if the command fails.

SIGTERM, SIGHUP, SIGINT, SIGQUIT, SIGABRT, SIGUSR1, SIGUSR2 and SIGWINCH are
forwarded to the same processes, or only to the command with --single-child.
Ctrl-C and a terminal's resize arrive once. In the foreground of a terminal,
pass --single-child if you send SIGINT, SIGQUIT or SIGWINCH to lock run alone.

--shared and --exclusive take a read-write lock, which admits many shared runs
or one exclusive run. Both also exclude a plain run of that name, as in flock.
A shared run waits behind an exclusive run that came first. It has no fence, and
its --min-hold keeps out only exclusive runs. Do not nest shared runs of one
name: the inner one fails whenever an exclusive or plain run is waiting. Neither
flag works with --permits, --keys or a Redlock.

--grace is the command's time to exit. --grace-period protects the lock: after
a flush, restart or failover of Redis, and at first use, no lock is granted for
that long. The period starts when a client notices the event, which can be hours
after a restart.

--majority and --replicas also cover an old primary that stays reachable after
a failover. With three or more servers, add --majority to --grace-period:
locking then continues while a majority is up. Its N counts the primary and
every replica, even one that is down; a lower number can allow two holders.
--replicas stops locking while any server is down. Every process that uses the
lock needs the same --grace-period, --majority and --replicas. lock doctor
reports whether your server needs and supports them.`

const breakDetails = `lock break makes the holder's next renewal fail, which tells the holder to stop.
The name stays locked until the holder releases it or the lock expires. If the
holder's code ignores its context, stop its process first. A claim is a lock
that nothing renews, so a break does not stop its work. --now frees the name at
once, and a live holder then overlaps with the next one.

On a semaphore, each call breaks the held permit that expires first, which may
be a live holder's even if another holder is dead. On a read-write lock, one
call breaks the writer or all readers, and --now frees all.

` + kindDetails

const kindDetails = `A name can be in use as a plain lock, a semaphore and a read-write lock at once.
Without --semaphore or --read-write, lock selects the first of these in use.`

const patternDetails = `PATTERN is a Redis glob, such as 'job:*'. Unless PATTERN is a single name, lock
scans all keys of the server. The number of waiters counts Lockers, not calls,
and may omit the holder's own Locker.`

func (o *options) globalFlags() []flagSpec {
	addURL := func(s string) error {
		o.urls = append(o.urls, s)
		return nil
	}
	return []flagSpec{
		{"url", "u", "URL", "Redis server; repeat for the nodes of a Redlock", addURL},
		{"cluster", "", "", "require a Redis Cluster", setBool(&o.cluster)},
		{"prefix", "", "TEXT", "key prefix (default $LOCK_PREFIX)", setString(&o.prefix)},
		{"keys", "", "", "treat names as complete keys, as in WithKey", setBool(&o.keys)},
		{"verbatim", "", "", "skip the checks for mistakes (default $LOCK_VERBATIM)", setBool(&o.verbatim)},
		{"json", "", "", "print JSON lines from ls, show, watch and doctor", setBool(&o.json)},
		{"tls", "", "", "use TLS; implied by the next six options", setBool(&o.tls.enabled)},
		{"cacert", "", "FILE", "trusted CA certificates", setString(&o.tls.caFile)},
		{"cacertdir", "", "DIR", "directory of trusted CA certificates", setString(&o.tls.caDir)},
		{"cert", "", "FILE", "client certificate", setString(&o.tls.certFile)},
		{"key", "", "FILE", "private key of the client certificate", setString(&o.tls.keyFile)},
		{"sni", "", "HOST", "server name to send and verify", setString(&o.tls.serverName)},
		{"insecure", "", "", "do not verify the server's certificate", setBool(&o.tls.insecure)},
		{"help", "h", "", "show help", setBool(&o.help)},
		{"version", "V", "", "print the version", setBool(&o.version)},
	}
}

func (o *options) runFlags() []flagSpec {
	return []flagSpec{
		{"wait", "", "TIME", "longest wait for the lock or Redis; 0 is like -n", setDuration(&o.wait)},
		{"no-wait", "n", "", "fail immediately if the lock is held", setBool(&o.noWait)},
		{"shared", "s", "", "take a read-write lock as one of its readers", setBool(&o.shared)},
		{"exclusive", "x", "", "take a read-write lock as its only writer", setBool(&o.exclusive)},
		{"ttl", "", "TIME", "how long the lock outlives a crash (default 10s)", setDuration(&o.ttl)},
		{"max-hold", "", "TIME", "stop the command after this time", setDuration(&o.maxHold)},
		{"min-hold", "", "TIME", "keep the name locked at least this long", setDuration(&o.minHold)},
		{"grace", "", "TIME", "time to exit (default TTL/4, at most TTL/2)", setDuration(&o.grace)},
		{"close", "o", "", "let background processes outlive the lock", setBool(&o.close)},
		{"single-child", "", "", "forward signals only to the command itself", setBool(&o.singleChild)},
		{"grace-period", "", "TIME", "pause after data loss; caps --ttl; 0 disables",
			setDuration(&o.gracePeriod)},
		{"majority", "", "N", "wait for a majority of N servers to have the lock", setServers(&o.majority)},
		{"replicas", "", "N", "wait for all N attached replicas to have the lock",
			setInt(&o.replicas, 0, math.MaxInt32)},
		{"fence", "", "", "set LOCK_FENCE, which increases with each run", setBool(&o.fence)},
		{"permits", "", "N", "use a semaphore with N permits", setInt(&o.permits, 1, semaphore.Max)},
		{"conflict-exit-code", "E", "N", "exit status if held (default 75); 0 is silent",
			setExitStatus(&o.conflictStatus)},
		{"verbose", "", "", "report the holder and the wait on standard error", setBool(&o.verbose)},
		{"shell", "c", "LINE", "run LINE with /bin/sh instead of COMMAND", setString(&o.shell)},
	}
}

// subcommands returns all subcommands, with flags that store their values in o.
func (o *options) subcommands() []subcommand {
	onlySemaphore := flagSpec{
		"semaphore", "", "", "select the semaphore of that name", setBool(&o.semaphore),
	}
	onlyReadWrite := flagSpec{
		"read-write", "", "", "select the read-write lock of that name", setBool(&o.readWrite),
	}
	return []subcommand{{
		name: "run", args: "NAME [--] COMMAND [ARGUMENT...]", minArgs: 1, maxArgs: math.MaxInt,
		summary: "run a command while holding a lock", details: runDetails,
		action: run, flags: o.runFlags(),
	}, {
		name: "ls", alias: "list", args: "[PATTERN]", maxArgs: 1,
		summary: "list the locks, semaphores and read-write locks in use", details: patternDetails,
		action: list, flags: []flagSpec{
			{"held", "", "", "omit names without a holder, such as done marks", setBool(&o.held)},
		},
	}, {
		name: "show", alias: "inspect", args: "NAME", minArgs: 1, maxArgs: 1,
		summary: "show the holders and waiters of a lock of any kind",
		details: kindDetails, action: show, flags: []flagSpec{onlySemaphore, onlyReadWrite},
	}, {
		name: "watch", args: "[PATTERN]", maxArgs: 1,
		summary: "poll locks and print their changes", details: patternDetails,
		action: watch, flags: []flagSpec{
			{"every", "", "TIME", "interval (default 1s, longer if scans are slow)", setDuration(&o.every)},
		},
	}, {
		name: "break", args: "NAME", minArgs: 1, maxArgs: 1,
		summary: "revoke a lock whose holder is stuck", details: breakDetails,
		action: breakLock, flags: []flagSpec{
			{"reason", "", "TEXT", "explanation for the holder's error and log", setString(&o.reason)},
			{"yes", "y", "", "do not ask for confirmation", setBool(&o.yes)},
			{"now", "", "", "free it immediately; safe only if the holder is dead", setBool(&o.now)},
			onlySemaphore, onlyReadWrite,
		},
	}, {
		name: "doctor", summary: "check that a Redis server is suitable for locks",
		details: "lock doctor writes nothing without --probe. It exits with 1 if a finding is bad.",
		action:  doctor, flags: []flagSpec{
			{"probe", "", "", "also acquire and release a lock with a random name", setBool(&o.probe)},
			{"ttl", "", "TIME", "the TTL of your locks (default 10s)", setDuration(&o.ttl)},
			{"as", "", "USER", "check this Redis user's permissions, not your own", setString(&o.user)},
		},
	}, {
		name: "completion", args: "bash|zsh|fish|pwsh", minArgs: 1, maxArgs: 1,
		summary: "print a shell completion script", action: printCompletion,
	}, {
		name: "man", summary: "print the manual page: lock man | man -l -", action: printManual,
	}, {
		name: "version", summary: "print the version", action: printVersion,
	}, {
		name: "help", alias: "h", args: "[SUBCOMMAND]", maxArgs: 2, // as in "help completion bash"
		summary: "show help", action: printHelp,
	}}
}

func (o *options) findSubcommand(name string) (subcommand, error) {
	all := o.subcommands()
	i := slices.IndexFunc(all, func(c subcommand) bool { return name == c.name || name == c.alias })
	if i < 0 || name == "" {
		// The word is not repeated, as it could be a misplaced password.
		return subcommand{}, usagef(
			"expected a subcommand: lock [--url HOST:PORT] run|ls|show|watch|break|doctor|help")
	}
	return all[i], nil
}
