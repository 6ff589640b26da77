package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"
)

// epochProbe makes the calls of lua/lib/epoch.lua that a server may refuse. It
// touches no key, so it begins no epoch.
const epochProbe = `redis.call('TIME'); return redis.call('INFO', 'replication')`

// hasHashTag reports whether a valid prefix puts all keys in one cluster slot.
func hasHashTag(prefix string) bool { return strings.Contains(prefix, "{") }

// checkDurability reports whether a server needs and allows WithGracePeriod and
// WithReplicas. Both are optional, so no finding is bad. info may be nil.
func checkDurability(
	ctx context.Context, c redis.UniversalClient, o *options, info map[string]string,
) []finding {
	switch {
	case len(o.urls) > 1:
		return []finding{{Level: "ok", What: "WithGracePeriod and WithReplicas do not apply to a Redlock"}}
	case info["role"] == "slave": // already reported as bad
		return nil
	}
	return []finding{
		checkGracePeriod(ctx, c, o, o.cluster || info["cluster_enabled"] == "1"),
		checkReplicas(ctx, c, info["connected_slaves"]),
	}
}

func checkGracePeriod(ctx context.Context, c redis.UniversalClient, o *options, cluster bool) finding {
	const need = "You need this option, because a flush or a restart that loses data can allow two holders."
	reply, err := c.Eval(ctx, epochProbe, nil).Text()
	if err == nil && !strings.Contains(reply, "master_replid:") {
		err = errors.New("INFO has no master_replid")
	}
	switch {
	case err != nil:
		do := "Allow INFO and TIME in scripts, or use WithClockFencing."
		if mentions(err, "'eval'") {
			do = "Allow EVAL, which every lock needs."
		}
		return finding{"warn", "WithGracePeriod is unavailable: " + err.Error(), need, do}
	case cluster && !hasHashTag(o.prefix):
		return finding{"warn", "WithGracePeriod is unavailable: the prefix has no hash tag", need,
			"Use a prefix such as {app}: in every process. All its locks are then on one node."}
	}
	return finding{"ok", "the server supports WithGracePeriod", need,
		fmt.Sprintf("Set it to the TTL in every process: lock run --grace-period %v.", o.ttl)}
}

// checkReplicas takes the number of connected replicas, or "" if it is unknown.
func checkReplicas(ctx context.Context, c redis.UniversalClient, replicas string) finding {
	f := finding{Level: "ok", What: "the server supports WithReplicas"}
	switch replicas {
	case "0":
		f.Why = "Do not use this option: no replica is connected, so every lock would be refused."
	case "":
		f.Why = "You need this option if the server has replicas. Their number is unknown."
	default:
		f.Why = "You need this option, because a holder can keep its lock on the old primary after a failover."
		f.Do = "Count every attached replica. For those connected now: " +
			"lock run --replicas " + replicas + "."
	}
	if err := c.Do(ctx, "wait", 0, 1).Err(); err != nil {
		f.What = "WithReplicas is unavailable: " + err.Error()
		if replicas != "0" {
			f.Level, f.Do = "warn", "Allow WAIT, or use WithClockFencing."
		}
	}
	return f
}
