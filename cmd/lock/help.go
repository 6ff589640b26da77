package main

import (
	"cmp"
	"context"
	"fmt"
	"runtime/debug"
	"strings"
	"text/tabwriter"
)

const summary = "run commands under Redis locks, and inspect or break locks"

func (c subcommand) synopsis() string {
	return strings.TrimSpace("lock " + cmp.Or(c.name, "SUBCOMMAND") + " [OPTION...] " + c.args)
}

func (p *parser) helpText(cmd subcommand) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "Usage: %s\n  %s\n", cmd.synopsis(), cmp.Or(cmd.summary, summary))
	heading := "Options (see lock help for global options):"
	if cmd.name == "" {
		heading, cmd.Flags, cmd.details = "Global options:", p.globalFlags(), overview
		fmt.Fprintln(w, "\nSubcommands:")
		for _, c := range p.subcommands() {
			fmt.Fprintf(w, "  %s\t%s\n", strings.TrimSuffix(c.name+", "+c.alias, ", "), c.summary)
		}
	}
	if len(cmd.Flags) > 0 {
		fmt.Fprintf(w, "\n%s\n", heading)
	}
	for _, f := range cmd.Flags {
		short := ""
		if f.Short != "" {
			short = "-" + f.Short + ","
		}
		fmt.Fprintf(w, "  %3s --%s %s\t%s\n", short, f.Name, f.Value, f.Usage)
	}
	if cmd.details != "" {
		fmt.Fprintf(w, "\n%s\n", cmd.details)
	}
	_ = w.Flush() // a Builder cannot fail
	return b.String()
}

func (p *parser) printHelp(_ context.Context, args []string) (err error) {
	var cmd subcommand
	if len(args) > 0 {
		if cmd, err = p.findSubcommand(args[0]); err != nil {
			return err
		}
	}
	_, err = fmt.Print(p.helpText(cmd))
	return err
}

// printManual prints all help texts as a roff page.
func (p *parser) printManual(context.Context, []string) error {
	roff := strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "\n.", "\n\\&.")
	var page strings.Builder
	page.WriteString(".TH LOCK 1\n.SH NAME\nlock \\- " + summary + "\n")
	for _, cmd := range append([]subcommand{{}}, p.subcommands()...) {
		title := strings.ToUpper(cmp.Or(cmd.name, "description"))
		page.WriteString(".SH " + title + "\n.nf\n" + roff.Replace(p.helpText(cmd)) + ".fi\n")
	}
	_, err := fmt.Print(page.String())
	return err
}

func printVersion(context.Context, []string) error {
	version := "(unknown)"
	if info, ok := debug.ReadBuildInfo(); ok {
		version = cmp.Or(info.Main.Version, version)
	}
	_, err := fmt.Println("lock version", version)
	return err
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
