package doctor

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/internal/schema"
)

// feature is a part of the library and the Redis permissions that it needs.
type feature struct {
	level, what, impact string     // the finding if a permission is missing
	patterns            string     // ACL patterns of its keys and channels
	commands            [][]string // with sample arguments
	fallback            [][]string // used instead if commands are refused
}

func features(prefix string, cluster bool) []feature {
	key, queue := schema.LockAndQueueKeys(prefix, "doctor")
	fence, channel := schema.FenceKey(prefix, "doctor"), schema.GrantChannel(key, "doctor")
	all := []feature{{
		level: "bad", what: "acquire, renew and release locks", impact: "No lock can be held.",
		patterns: "~" + prefix + "lock:*",
		commands: [][]string{
			{"set", key, "-"}, {"get", key}, {"pttl", key}, {"pexpire", key, "1"}, {"del", key},
			{"eval", "return 1", "1", key}, {"evalsha", "-", "1", key},
		},
	}, {
		level: "warn", what: "issue fences",
		impact:   "WithClockFencing fails. So does WithFencing, unless only TIME is missing.",
		patterns: "~" + prefix + "fence:*",
		commands: [][]string{{"incrby", fence, "1"}, {"get", fence}, {"set", fence, "1"}, {"time"}},
	}, {
		level: "warn", what: "queue waiters",
		impact:   "Waiters are not served in order, unless only TIME is missing.",
		patterns: "~" + prefix + "queue:*",
		commands: [][]string{
			{"rpush", queue, "-"}, {"lpush", queue, "-"}, {"lpop", queue}, {"lpos", queue, "-"},
			{"lrem", queue, "0", "-"}, {"llen", queue}, {"pexpire", queue, "1"}, {"time"},
		},
	}, {
		level: "warn", what: "wake waiters", impact: "Waiters poll a few times a second instead.",
		patterns: "&" + prefix + "lock:*",
		commands: [][]string{
			{"spublish", channel, "-"}, {"ssubscribe", channel}, {"sunsubscribe", channel}, {"ping"},
		},
		fallback: [][]string{
			{"publish", channel, "-"}, {"subscribe", channel}, {"unsubscribe", channel}, {"ping"},
		},
	}, {
		level: "warn", what: "count subscribers",
		impact:   "Finding live waiters takes extra messages, and some waiters are noticed late.",
		commands: [][]string{{"pubsub", "shardnumsub", channel}, {"pubsub", "numsub", channel}},
	}, {
		level: "warn", what: "inspect and list locks",
		impact:   "Inspect, List, lock show and lock ls fail or omit waiters.",
		patterns: "~" + prefix + "lock:* ~" + prefix + "queue:*",
		commands: [][]string{{"type", key}, {"lrange", queue, "0", "1"}, {"scan", "0"}},
	}, hashFeature(prefix, connect.Semaphore), hashFeature(prefix, connect.ReadWrite)}
	if cluster {
		all = append(all, feature{
			level: "warn", what: "route commands in a cluster",
			impact:   "The client may not find a lock's node, or follow a slot that is being moved.",
			commands: [][]string{{"cluster", "slots"}, {"command"}, {"asking"}},
		})
	}
	// These come last, because a command that the server lacks ends the check.
	epoch := schema.EpochKey(prefix)
	majority := schema.MajorityKey(epoch, 3) // the suggested pattern covers any number
	return append(all, feature{
		level: "warn", what: "detect a restart",
		impact:   "There is no pause after a restart, so one that loses locks can allow two holders.",
		commands: [][]string{{"info", "server"}},
	}, feature{
		level: "warn", what: "detect data loss", impact: "WithGracePeriod and --grace-period fail.",
		patterns: "~" + epoch,
		commands: [][]string{{"info", "replication"}, {"time"}, {"get", epoch}, {"set", epoch, "-"}},
	}, feature{
		level: "warn", what: "wait for replicas", impact: "WithReplicas and --replicas fail.",
		commands: [][]string{{"wait", "0", "1"}},
	}, feature{
		level: "warn", what: "wait for a majority", impact: "WithMajority and --majority fail.",
		patterns: "~" + epoch + ":*",
		commands: [][]string{{"get", majority}, {"set", majority, "-"}, {"del", majority}, {"wait", "0", "1"}},
	})
}

// hashFeature returns the feature for a kind that keeps its holders in a hash.
func hashFeature(prefix string, k connect.Kind) feature {
	prefix += connect.Kinds[k].Namespace
	key, queue := schema.LockAndQueueKeys(prefix, "doctor")
	channel := schema.GrantChannel(key, "doctor")
	commands := [][]string{
		{"hget", key, "-"}, {"hset", key, "-", "-"}, {"hdel", key, "-"},
		{"hlen", key}, {"hkeys", key}, {"hrandfield", key}, {"time"},
		{"rpush", queue, "-"}, {"incrby", schema.FenceKey(prefix, "doctor"), "1"},
	}
	if k == connect.ReadWrite {
		commands = append(commands, []string{"lrange", queue, "0", "1"})
	}
	return feature{
		level: "warn", what: "use " + k.String() + "s", impact: "Plain locks are unaffected.",
		patterns: "~" + prefix + "* &" + prefix + "lock:*",
		commands: append([][]string{{"ssubscribe", channel}}, commands...),
		fallback: append([][]string{{"subscribe", channel}}, commands...),
	}
}

// checkPermissions returns a finding for each feature.
func (d *doctor) checkPermissions(ctx context.Context, c redis.UniversalClient) (all []finding) {
	user := d.user
	if user == "" {
		name, _ := c.Do(ctx, "acl", "whoami").Text()
		if client, ok := c.(*redis.Client); ok && name == "" {
			name = client.Options().Username
		}
		user = cmp.Or(name, "default")
	}
	for _, f := range features(d.conn.Prefix, d.conn.Cluster) {
		missing, err := dryRun(ctx, c, user, f.commands)
		if err != nil {
			return append(all, uncheckedPermissions(user, err))
		}
		allowed := len(missing) == 0
		if !allowed && f.fallback != nil {
			missing, err := dryRun(ctx, c, user, f.fallback)
			allowed = err == nil && len(missing) == 0
		}
		if allowed {
			all = append(all, finding{Level: "ok", What: user + " may " + f.what})
			continue
		}
		fix := slices.Concat([]string{"ACL SETUSER", user}, strings.Fields(f.patterns), missing)
		all = append(all, finding{f.level, user + " may not " + f.what, f.impact, strings.Join(fix, " ")})
	}
	return all
}

// uncheckedPermissions explains an error of ACL DRYRUN.
func uncheckedPermissions(user string, err error) finding {
	f := finding{Level: "warn", What: "cannot check the permissions of " + user + ": " + err.Error()}
	switch {
	case connect.IsDenied(err):
		f.Why = "This needs permission to run ACL DRYRUN."
		f.Do = "Run it as an administrator with --as " + user + ", or with --probe."
	case connect.Mentions(err, "ERR User"):
		f.Do = "Check the name after --as; ACL USERS lists the users."
	case connect.Mentions(err, "ERR Command"):
		f.Why = "The server lacks that command, so the remaining checks were skipped."
		f.Do = "Run it as " + user + " with --probe."
	case connect.IsReply(err):
		f.Why = "This needs ACL DRYRUN, which came with Redis 7 and can be disabled."
		f.Do = "Run it as " + user + " with --probe."
	}
	return f
}

// dryRun returns an ACL rule for each of commands that user may not run.
func dryRun(
	ctx context.Context, c redis.UniversalClient, user string, commands [][]string,
) (missing []string, err error) {
	for _, command := range commands {
		args := []any{"acl", "dryrun", user}
		for _, arg := range command {
			args = append(args, arg)
		}
		reply, err := c.Do(ctx, args...).Text()
		if err != nil {
			return nil, err
		}
		if reply != "OK" {
			missing = append(missing, "+"+aclName(command))
		}
	}
	return missing, nil
}

// aclName returns a command's name in ACL rules.
func aclName(command []string) string {
	if command[0] == "pubsub" || command[0] == "cluster" {
		return command[0] + "|" + command[1]
	}
	return command[0]
}
