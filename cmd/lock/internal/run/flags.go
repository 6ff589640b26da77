// Package run implements lock run, which holds a lock while a command runs. It checks the flags, waits for
// Redis and for the lock, and releases it. Package supervise controls the command's processes.
package run

import (
	"errors"
	"math"
	"strings"
	"time"

	"github.com/lock/lock/cmd/lock/internal/cli"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/semaphore"
)

// runner holds the flags of lock run.
type runner struct {
	conn *connect.Config
	out  *output.Config

	wait, grace, gracePeriod, minHold, maxHold time.Duration
	waitGiven, graceGiven, gracePeriodGiven    bool
	conflictStatus, replicas, majority         int
	noWait, fence, close, singleChild, verbose bool
	shell                                      string
	processGroup                               bool // has no flag
}

// Command returns lock run. processGroup selects the supervision that is used outside Linux.
func Command(conn *connect.Config, out *output.Config, processGroup bool) cli.Command {
	r := &runner{conn: conn, out: out, conflictStatus: exit.Held, processGroup: processGroup}
	return cli.Command{Run: r.run, Flags: []cli.Flag{
		cli.Duration(&r.wait, "wait", "longest wait for the lock or Redis; 0 is like -n").Record(&r.waitGiven),
		cli.Bool(&r.noWait, "no-wait", "n", "fail immediately if the lock is held"),
		cli.Bool(&conn.Shared, "shared", "s", "take a read-write lock as one of its readers"),
		cli.Bool(&conn.Exclusive, "exclusive", "x", "take a read-write lock as its only writer"),
		cli.Duration(&conn.TTL, "ttl", "how long the lock outlives a crash (default 10s)"),
		cli.Duration(&r.maxHold, "max-hold", "stop the command after this time"),
		cli.Duration(&r.minHold, "min-hold", "keep the name locked at least this long"),
		cli.Duration(&r.grace, "grace", "time to exit (default TTL/4, at most TTL/2)").Record(&r.graceGiven),
		cli.Bool(&r.close, "close", "o", "let background processes outlive the lock"),
		cli.Bool(&r.singleChild, "single-child", "", "forward signals only to the command itself"),
		cli.Duration(&r.gracePeriod, "grace-period", "pause after data loss; caps --ttl; 0 disables").
			Record(&r.gracePeriodGiven),
		cli.Func("majority", "", "N", "wait for a majority of N servers to have the lock", r.setMajority),
		cli.Func("replicas", "", "N", "wait for all N attached replicas to have the lock",
			cli.SetInt(&r.replicas, 0, math.MaxInt32)),
		cli.Bool(&r.fence, "fence", "", "set LOCK_FENCE, which increases with each run"),
		cli.Func("permits", "", "N", "use a semaphore with N permits", cli.SetInt(&conn.Permits, 1, semaphore.Max)),
		cli.Func("conflict-exit-code", "E", "N", "exit status if held (default 75); 0 is silent", r.setConflictStatus),
		cli.Bool(&r.verbose, "verbose", "", "report the holder and the wait on standard error"),
		cli.String(&r.shell, "shell", "c", "LINE", "run LINE with /bin/sh instead of COMMAND"),
	}}
}

// setMajority accepts the numbers that lock.WithMajority does.
func (r *runner) setMajority(s string) error {
	if err := cli.SetInt(&r.majority, 0, math.MaxInt32)(s); err != nil || r.majority == 1 || r.majority == 2 {
		return errors.New("must be 0 (none) or at least 3: count the primary and every replica")
	}
	return nil
}

// setConflictStatus also accepts -1 for 255, as a shell's exit does.
func (r *runner) setConflictStatus(s string) error {
	if s == "-1" {
		s = "255"
	}
	return cli.SetInt(&r.conflictStatus, 0, 255)(s)
}

// minGracePeriod is the shortest period that lock.WithGracePeriod accepts.
const minGracePeriod = 10 * time.Millisecond

// resolveFlags checks the flags that depend on each other. It reduces the TTL
// to the one that the lease will have, and derives the default of --grace.
func (r *runner) resolveFlags() error {
	r.noWait = r.noWait || (r.waitGiven && r.wait == 0)
	switch {
	case r.majority == 0:
	case r.conn.IsRedlock():
		return exit.Usagef(
			"a Redlock does not support --majority, which counts a primary and its replicas: pass one --url")
	case r.gracePeriod == 0:
		return exit.Usagef("--majority needs a grace period: add --grace-period %v", r.conn.TTL)
	}
	if r.conn.IsRedlock() && (r.gracePeriod > 0 || r.replicas > 0) {
		return exit.Usagef("a Redlock supports neither --replicas nor a --grace-period above 0: pass one --url")
	}
	if r.conn.Shared && r.fence {
		return exit.Usagef("a reader (--shared) has no fence: omit --fence, or use --exclusive to write")
	}
	switch period := r.gracePeriod.Truncate(time.Millisecond); { // as the library does
	case r.gracePeriod == 0:
	case period < minGracePeriod:
		return exit.Usagef("--grace-period must be 0 (never pause) or at least %v", minGracePeriod)
	case r.grace > period/2:
		return exit.Usagef("--grace must be at most half of the TTL, which --grace-period caps at %v", period)
	default:
		r.conn.TTL = min(r.conn.TTL, period)
	}
	if !r.graceGiven {
		r.grace = r.conn.TTL / 4
	}
	if r.grace > r.conn.TTL/2 {
		return exit.Usagef("--grace must be at most half of --ttl: add --ttl %v, or did you mean --grace-period?",
			2*r.grace)
	}
	return nil
}

// checkMistakes returns a usage error for a mistake in the settings, and warns of one in the name.
func (r *runner) checkMistakes(name string) error {
	if err := r.conn.RequireAddress(); err != nil {
		return err
	}
	usesPrefix := !r.conn.Keys || r.gracePeriod > 0 // with --keys, only the key of a grace period has it
	if mistakes := r.conn.PrefixMistakes(); usesPrefix && len(mistakes) > 0 && !r.out.Verbatim {
		return exit.Usagef("%s, so this may be the wrong lock; correct the setting, or pass --verbatim",
			strings.Join(mistakes, " and "))
	}
	if !usesPrefix && r.conn.PrefixGiven && r.conn.Prefix != "" {
		r.out.WarnUnlessVerbatim("--prefix is not added to a key given with --keys")
	}
	r.out.WarnUnlessVerbatim(connect.NameMistakes(name)...)
	return nil
}
