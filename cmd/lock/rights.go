package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/schema"
)

// need is what the library sends for one purpose, as docs/clients.md lists it.
type need struct {
	level, what, without string     // how bad it is to go without, and what that means
	access               string     // to keys or channels, as an ACL has it
	commands             [][]string // with arguments
}

func needs(prefix string) []need {
	lock, queue := schema.LockAndQueueKeys(prefix, "doctor")
	fence, channel := schema.FenceKey(prefix, "doctor"), schema.GrantChannel(lock, "doctor")
	return []need{
		{"bad", "acquire, renew and release locks", "No lock can be held.", "~" + prefix + "lock:*", [][]string{
			{"set", lock, "-"}, {"get", lock}, {"pttl", lock}, {"pexpire", lock, "1"}, {"del", lock}, {"eval", "return 1", "1", lock}, {"evalsha", "-", "1", lock},
		}},
		{"warn", "issue fences", "WithFencing and WithClockFencing fail.", "~" + prefix + "fence:*", [][]string{
			{"incrby", fence, "1"}, {"get", fence}, {"set", fence, "1"}, {"time"},
		}},
		{"warn", "queue waiters", "Waiters are not served in order.", "~" + prefix + "queue:*", [][]string{
			{"rpush", queue, "-"}, {"lpush", queue, "-"}, {"lpop", queue}, {"lpos", queue, "-"}, {"lrem", queue, "0", "-"}, {"llen", queue}, {"pexpire", queue, "1"}, {"time"},
		}},
		{"warn", "wake waiters", "Waiters poll a few times a second instead.", "&" + prefix + "lock:*", [][]string{
			{"spublish", channel, "-"}, {"ssubscribe", channel}, {"sunsubscribe", channel}, {"pubsub", "shardnumsub", channel}, {"ping"},
		}},
		{"warn", "inspect and list locks", "Inspect and List fail, and so do lock ls and lock show.", "~" + prefix + "lock:*", [][]string{
			{"type", lock}, {"lrange", queue, "0", "1"}, {"scan", "0"},
		}},
	}
}

// rights asks whether a user of Redis may do what the library does; an empty user is the one of this connection.
func rights(ctx context.Context, c redis.UniversalClient, user, prefix string) (all []finding) {
	if user == "" {
		name, _ := c.Do(ctx, "acl", "whoami").Text()
		user = cmp.Or(name, "default")
	}
	for _, n := range needs(prefix) {
		var missing []string
		refused := false
		for _, command := range n.commands {
			args := []any{"acl", "dryrun", user}
			for _, a := range command {
				args = append(args, a)
			}
			answer, err := c.Do(ctx, args...).Text()
			switch {
			case err != nil:
				return append(all, finding{"warn", "cannot check the permissions of " + user + ": " + err.Error(), "This needs Redis 7 and permission to run ACL DRYRUN.",
					"Run it as an administrator with --as " + user + ", or with --probe."})
			case answer == "OK":
			case strings.Contains(answer, "to run"):
				missing = append(missing, "+"+name(command))
				fallthrough
			default:
				refused = true
			}
		}
		if !refused {
			all = append(all, finding{Level: "ok", What: user + " may " + n.what})
			continue
		}
		line := strings.Join(append([]string{"ACL SETUSER", user, n.access}, missing...), " ")
		all = append(all, finding{n.level, fmt.Sprintf("%s may not %s", user, n.what), n.without, line})
	}
	return all
}

// name is what an ACL calls a command.
func name(command []string) string {
	if command[0] == "pubsub" {
		return command[0] + "|" + command[1]
	}
	return command[0]
}
