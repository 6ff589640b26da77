package doctor

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/cmd/lock/internal/serverinfo"
	"github.com/lock/lock/internal/loopback"
	"github.com/lock/lock/internal/redisstore"
	"github.com/lock/lock/internal/restart"
)

// epochProbe makes the calls of lua/lib/epoch.lua that a server may refuse. It
// touches no key, so it begins no epoch.
const epochProbe = `redis.call('TIME'); return redis.call('INFO', 'replication')`

// uptimeProbe makes the call of lua/lib/restart.lua that a server may refuse.
const uptimeProbe = `return redis.call('INFO', 'server')`

// checkRestart reports what keeps a default Locker exclusive through a restart, and a pause
// that is under way. info may be nil.
func (d *doctor) checkRestart(ctx context.Context, c redis.UniversalClient, info map[string]string) []finding {
	const (
		byPause = "a restart is covered by the pause"
		pause   = "After a start that loads no append-only file, no lock is granted for one TTL, capped at 30 s. "
	)
	var f finding
	err := readUptime(ctx, c, d.user)
	switch {
	case info["role"] == "slave", err != nil && connect.Mentions(err, "'eval'"): // other findings report these
		return nil
	case info["aof_enabled"] == "1":
		f = finding{Level: "ok", What: "a restart is covered by the append-only file",
			Why: "The file must outlive the server, so in a container it needs a volume. " +
				"A start without it, such as the first, can cause the pause."}
	case err != nil:
		f = finding{"warn", "a restart is not covered, because scripts cannot read INFO: " + err.Error(),
			"Unless Redis keeps an append-only file, a restart can allow two holders.",
			"Allow INFO in scripts (+info in an ACL rule), or turn on the append-only file."}
	case !loopback.Only(c):
		f = finding{Level: "ok", What: byPause, Why: strings.TrimSpace(pause)}
	case info != nil && info["rdb_last_load_keys_loaded"] == "":
		f = finding{"warn", byPause + ", but at this address only in processes that began before it",
			pause + "On a loopback address or a Unix socket, a newer process does not pause, " +
				"because a loaded snapshot is not detected before Redis 7.",
			"Turn on the append-only file, or upgrade the server."}
	default:
		f = finding{Level: "ok", What: byPause, Why: pause + "On a loopback address or a Unix socket, " +
			"a process that begins after the restart pauses only if Redis has loaded a snapshot."}
	}
	if err == nil && !d.probe { // the test lock reports a pause itself
		if err := lock.NewStore(c).(*redisstore.Store).Paused(ctx, min(d.conn.TTL, restart.MaxPause)); err != nil {
			return []finding{f, pauseFinding("this server grants no lock", err)}
		}
	}
	return []finding{f}
}

// pauseFinding explains the error of a pause.
func pauseFinding(what string, err error) finding {
	return finding{"warn", what + ": " + output.WithAdvice(err),
		"The pause lasts until the leases that the server may have lost have ended. " +
			"Redlock still grants locks if its other nodes form a quorum. " +
			"The time that is left depends on the TTL, so pass your service's as --ttl.",
		"Try again after the pause."}
}

// readUptime returns an error if scripts cannot read the server's uptime. user is that of --as.
func readUptime(ctx context.Context, c redis.UniversalClient, user string) error {
	if user != "" { // checkPermissions reports a failure of the dry run
		if missing, _ := dryRun(ctx, c, user, [][]string{{"info", "server"}}); len(missing) > 0 {
			return errors.New(user + " may not run it")
		}
	}
	reply, err := c.Eval(ctx, uptimeProbe, nil).Text()
	if err == nil && !strings.Contains(reply, "uptime_in_seconds:") {
		return errors.New("INFO has no uptime_in_seconds")
	}
	return err
}

// checkDurability reports whether a server allows WithGracePeriod, WithMajority
// and WithReplicas. All are optional, so no finding is bad. info may be nil.
//
// The replicas that are up and the last grace period are reported only if the user may
// run INFO and TIME, and read queue:epoch*.
func (d *doctor) checkDurability(
	ctx context.Context, c redis.UniversalClient, info map[string]string, known knownReplicas,
) []finding {
	switch {
	case d.conn.IsRedlock():
		const what = "WithGracePeriod, WithMajority and WithReplicas do not apply to a Redlock"
		return []finding{{Level: "ok", What: what}}
	case info["role"] == "slave": // already reported as bad
		return nil
	}
	var all []finding
	servers := 0 // unknown
	if info["connected_slaves"] != "" {
		var seen finding
		servers, seen = countServers(serverinfo.ReadLinks(serverinfo.RecheckLoading(ctx, c, info)), known)
		all = append(all, seen)
	}
	grace := d.checkGracePeriod(ctx, c, d.conn.Cluster || info["cluster_enabled"] == "1")
	replicas := checkReplicas(ctx, c, servers)
	all = append(all, grace)
	switch {
	case grace.Level != "ok" || replicas.Level != "ok": // there is no choice to explain
	case servers == 2:
		replicas.Why = "With two servers, choose: the grace period alone stays available when a server is down. " +
			"WithReplicas(1) also covers two primaries, but stops locking while either server is down."
		replicas.Do = "To cover two primaries: lock run --replicas 1. " +
			"If another replica is down right now, run lock doctor again when it is back."
	case servers != 1:
		replicas.Why = "Prefer WithMajority if you have three or more servers, " +
			"because this option stops locking while any server is down."
		all = append(all, adviseMajority(servers, d.conn.TTL))
	}
	return append(all, replicas)
}

func (d *doctor) checkGracePeriod(ctx context.Context, c redis.UniversalClient, cluster bool) finding {
	const why = "Without it, a flush or a failover that loses data can allow two holders. " +
		"That is acceptable if a second holder only wastes work, or if fences guard all its writes in SQL."
	reply, err := c.Eval(ctx, epochProbe, nil).Text()
	if err == nil && !strings.Contains(reply, "master_replid:") {
		err = errors.New("INFO has no master_replid")
	}
	switch {
	case err != nil:
		do := "To use it, allow INFO and TIME in scripts. Semaphores, read-write locks and clock fences also need TIME."
		if connect.Mentions(err, "'eval'") {
			do = "Allow EVAL, which every lock needs."
		}
		return finding{"warn", "WithGracePeriod is unavailable: " + err.Error(), why, do}
	case cluster && !d.conn.HasHashTag():
		return finding{"warn", "WithGracePeriod is unavailable: the prefix has no hash tag", why,
			"To use it, give every process a prefix such as {app}:, which puts all its locks on one shard. " +
				"The old and the new prefix do not exclude each other: see docs/migration.md."}
	}
	return finding{"ok", "the server supports WithGracePeriod", why,
		fmt.Sprintf("Otherwise set it to at least the TTL in every process: lock run --grace-period %v. "+
			"No lock is granted for that long at first use, and after each flush, restart or failover.", d.conn.TTL)}
}

// adviseMajority returns the finding for a primary that supports WithGracePeriod
// and WAIT. servers is 0 if their number is unknown.
func adviseMajority(servers int, ttl time.Duration) finding {
	f := finding{"ok", "the server supports WithMajority",
		"Added to WithGracePeriod, it also covers two primaries, and locking continues while a majority is up.",
		"Count the primary and every replica, even one that is down and not seen here: " +
			"a number that is too low can allow two holders."}
	if servers > 0 {
		f.Do += fmt.Sprintf(" For those known now: WithMajority(%d), or lock run --grace-period %v --majority %[1]d.",
			servers, ttl)
	}
	return f
}

// checkReplicas takes the number of servers, or 0 if it is unknown.
func checkReplicas(ctx context.Context, c redis.UniversalClient, servers int) finding {
	f := finding{Level: "ok", What: "the server supports WithReplicas",
		Why: "It covers two primaries in a failover, but stops locking while any server is down."}
	switch servers {
	case 1:
		f.Why = "Do not use this option: no replica is connected, so every lock would be refused."
	case 0:
		f.Do = "To use it, count every attached replica. Their number is unknown."
	default:
		f.Do = "To use it, count every attached replica. For those known now: " +
			"lock run --replicas " + strconv.Itoa(servers-1) + "."
	}
	if err := c.Do(ctx, "wait", 0, 1).Err(); err != nil {
		f.What = "WithReplicas is unavailable: " + err.Error()
		if servers != 1 {
			f.Level, f.Do = "warn", "To use it or WithMajority, allow WAIT."
		}
	}
	return f
}
