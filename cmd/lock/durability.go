package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// epochProbe makes the calls of lua/lib/epoch.lua that a server may refuse. It
// touches no key, so it begins no epoch.
const epochProbe = `redis.call('TIME'); return redis.call('INFO', 'replication')`

// hasHashTag reports whether a valid prefix puts all keys in one cluster slot.
func hasHashTag(prefix string) bool { return strings.Contains(prefix, "{") }

// checkDurability reports whether a server allows WithGracePeriod, WithMajority
// and WithReplicas. All are optional, so no finding is bad. info may be nil.
func checkDurability(
	ctx context.Context, c redis.UniversalClient, o *options, info map[string]string,
) []finding {
	switch {
	case len(o.urls) > 1:
		const what = "WithGracePeriod, WithMajority and WithReplicas do not apply to a Redlock"
		return []finding{{Level: "ok", What: what}}
	case info["role"] == "slave": // already reported as bad
		return nil
	}
	grace := checkGracePeriod(ctx, c, o, o.cluster || info["cluster_enabled"] == "1")
	replicas := checkReplicas(ctx, c, info["connected_slaves"])
	connected, _ := strconv.Atoi(info["connected_slaves"]) // 0 if unknown
	switch {
	case grace.Level != "ok" || replicas.Level != "ok": // there is no choice to explain
	case connected == 1:
		replicas.Why = "With two servers, choose: the grace period alone stays available when a server is down. " +
			"WithReplicas(1) also covers two primaries, but stops locking while either server is down."
		replicas.Do = "To cover two primaries: lock run --replicas 1. " +
			"If another replica is down right now, run lock doctor again when it is back."
	case connected > 1:
		majority := judgeMajority(info, connected+1, o.ttl)
		if majority.Level == "ok" {
			replicas.Why = "Prefer WithMajority, because this option stops locking while any server is down."
		}
		return []finding{grace, majority, replicas}
	}
	return []finding{grace, replicas}
}

func checkGracePeriod(ctx context.Context, c redis.UniversalClient, o *options, cluster bool) finding {
	const why = "Without it, a flush, a restart or a failover that loses data can allow two holders. " +
		"That is acceptable if a second holder only wastes work, or if fences guard all its writes in SQL."
	reply, err := c.Eval(ctx, epochProbe, nil).Text()
	if err == nil && !strings.Contains(reply, "master_replid:") {
		err = errors.New("INFO has no master_replid")
	}
	switch {
	case err != nil:
		do := "To use it, allow INFO and TIME in scripts. Semaphores, read-write locks and clock fences also need TIME."
		if mentions(err, "'eval'") {
			do = "Allow EVAL, which every lock needs."
		}
		return finding{"warn", "WithGracePeriod is unavailable: " + err.Error(), why, do}
	case cluster && !hasHashTag(o.prefix):
		return finding{"warn", "WithGracePeriod is unavailable: the prefix has no hash tag", why,
			"To use it, give every process a prefix such as {app}:, which puts all its locks on one shard. " +
				"The old and the new prefix do not exclude each other: see docs/migration.md."}
	}
	return finding{"ok", "the server supports WithGracePeriod", why,
		fmt.Sprintf("Otherwise set it to at least the TTL in every process: lock run --grace-period %v. "+
			"No lock is granted for that long at first use, and after each flush, restart or failover.", o.ttl)}
}

// onlineReplica matches the INFO value of a replica that WithMajority counts.
var onlineReplica = regexp.MustCompile(`^ip=[^,]*,port=[1-9]\d*,state=online`)

// onlineTool matches the INFO value of a follower that listens on no port.
var onlineTool = regexp.MustCompile(`^ip=([^,]*),port=0,state=online`)

// foreignFollower returns the address of a follower that is no server, or "".
func foreignFollower(info map[string]string) string {
	connected, _ := strconv.Atoi(info["connected_slaves"]) // 0 if unknown
	for i := range connected {
		if found := onlineTool.FindStringSubmatch(info[fmt.Sprint("slave", i)]); found != nil {
			return found[1]
		}
	}
	return ""
}

// judgeMajority returns the finding for a primary that supports WithGracePeriod
// and WAIT. servers counts it and its connected replicas.
func judgeMajority(info map[string]string, servers int, ttl time.Duration) finding {
	online := map[string]bool{}
	for i := range servers - 1 {
		if replica := onlineReplica.FindString(info[fmt.Sprint("slave", i)]); replica != "" {
			online[replica] = true
		}
	}
	if len(online) < servers/2 {
		return finding{"warn", "WithMajority is unavailable: INFO lists too few replicas as online",
			fmt.Sprintf("It needs %d with an address and port of their own, and found %d.", servers/2, len(online)),
			"If replicas are still synchronising, run lock doctor again afterwards."}
	}
	return finding{"ok", "the server supports WithMajority",
		"Added to WithGracePeriod, it also covers two primaries, and locking continues while a majority is up.",
		fmt.Sprintf("Count the primary and every replica, even one that is down and not seen here: "+
			"a number that is too low can allow two holders. "+
			"For those connected now: WithMajority(%d), or lock run --grace-period %v --majority %[1]d.", servers, ttl)}
}

// checkReplicas takes the number of connected replicas, or "" if it is unknown.
func checkReplicas(ctx context.Context, c redis.UniversalClient, replicas string) finding {
	f := finding{Level: "ok", What: "the server supports WithReplicas",
		Why: "It covers two primaries in a failover, but stops locking while any server is down."}
	switch replicas {
	case "0":
		f.Why = "Do not use this option: no replica is connected, so every lock would be refused."
	case "":
		f.Do = "To use it, count every attached replica. Their number is unknown."
	default:
		f.Do = "To use it, count every attached replica. For those connected now: " +
			"lock run --replicas " + replicas + "."
	}
	if err := c.Do(ctx, "wait", 0, 1).Err(); err != nil {
		f.What = "WithReplicas is unavailable: " + err.Error()
		if replicas != "0" {
			f.Level, f.Do = "warn", "To use it or WithMajority, allow WAIT."
		}
	}
	return f
}
