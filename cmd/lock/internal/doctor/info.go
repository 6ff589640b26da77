package doctor

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/lock/lock/cmd/lock/internal/serverinfo"
)

// judge returns the findings for a server's INFO.
func judge(info map[string]string, cluster bool) (all []finding) {
	add := func(level, what, why, do string) { all = append(all, finding{level, what, why, do}) }
	version := info["redis_version"]
	if v := info["valkey_version"]; v != "" {
		version = "Valkey " + v
	}
	var major, minor int
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err == nil && (major < 6 || major == 6 && minor < 2) {
		add("bad", "version "+version, "The library needs Redis 6.2 or later.", "Upgrade the server.")
	} else {
		add("ok", "version "+version, "", "")
	}
	if info["role"] == "slave" {
		add("bad", "the server is a replica",
			"A replica refuses writes and may be out of date.",
			"Connect to the primary, or through Sentinel (?master_name=..., without replica_only).")
	}
	if info["cluster_enabled"] == "1" && !cluster {
		add("bad", "the server is a cluster node",
			"A plain client reaches the locks of one node only.",
			"Pass --cluster, and use a redis.ClusterClient.")
	}
	links := serverinfo.ReadLinks(info)
	if links.Listed > 0 {
		add("warn", "Redis has replicas",
			"Unless the service's options cover it, a failover can lose a lock and allow two holders.",
			"Choose your options by what a second holder would cost: see docs/replication.md.")
	}
	if links.Tool != "" {
		add("warn", "a client at "+links.Tool+" follows the primary, but is not a Redis replica",
			"WAIT can count a tool such as RedisShake as a replica. If this server is replaced but stays reachable, "+
				"WithMajority and WithReplicas can then allow two holders.",
			"Detach the tool, or keep the locks on another server.")
	}
	const stopEviction = "Set maxmemory-policy to noeviction. If this is a cache that must evict, " +
		"keep the locks on another server, unless a second holder only wastes work."
	switch policy := info["maxmemory_policy"]; {
	case info["maxmemory"] == "0" || policy == "noeviction":
		add("ok", "Redis evicts nothing", "", "")
	case strings.HasPrefix(policy, "allkeys"):
		add("bad", "Redis evicts any key when memory is short: "+policy,
			"Eviction loses locks and resets fence counters.",
			stopEviction)
	case strings.HasPrefix(policy, "volatile"):
		add("warn", "Redis evicts keys with a TTL when memory is short: "+policy,
			"Lock keys have a TTL, so they can be evicted.",
			stopEviction)
	default:
		add("warn", strings.TrimSuffix("the eviction policy is unknown: "+policy, ": "),
			"If the server evicts keys when memory is short, it can lose locks.",
			"Check in the server's documentation and configuration that it evicts nothing.")
	}
	if isFull(info) {
		add("bad", "the server is full: it has reached maxmemory and can evict nothing",
			"Redis refuses new locks with OOM. Holders can still renew and release theirs.",
			"Raise maxmemory, or delete other data.")
	}
	const fsyncAdvice = "With replicas, appendfsync should be everysec, its default. " +
		`Set and save "appendfsync always" only on Redlock's nodes, and on a server without replicas ` +
		"whose done marks or WithFencing counters must survive any crash."
	if info["aof_enabled"] == "0" {
		add("warn", "Redis keeps no append-only file",
			"A restart loses held locks, claims, done marks and fence counters.",
			"To keep them and avoid the pause after a restart, or if you use Sentinel, "+
				"run CONFIG SET appendonly yes, "+
				"and wait until INFO persistence shows that the rewrite has finished. "+
				"Then add the setting to the configuration file or the server's arguments. "+
				"If you add it before that, Redis restarts empty. "+
				fsyncAdvice)
	} else if info["aof_enabled"] == "1" {
		add("ok", "Redis keeps an append-only file",
			"With appendfsync everysec, a crash of the Redis process usually loses nothing, "+
				"but it can lose the last writes, up to two seconds of them if the disk is slow. "+fsyncAdvice, "")
	}
	return all
}

// isFull reports whether a server is at its memory limit with no key to evict.
// The last 1% counts as full, because client buffers move usage across the limit.
func isFull(info map[string]string) bool {
	number := func(field string) float64 {
		n, _ := strconv.ParseFloat(info[field], 64) // 0 if the field is missing
		return n
	}
	policy := info["maxmemory_policy"]
	for _, value := range info { // as in db0:keys=5,expires=0,avg_ttl=0
		evictable := strings.HasPrefix(policy, "allkeys") || !strings.Contains(value, ",expires=0,")
		if policy != "noeviction" && strings.HasPrefix(value, "keys=") && evictable {
			return false
		}
	}
	limit := number("maxmemory")
	return limit > 0 && number("used_memory")-number("mem_not_counted_for_evict") >= 0.99*limit
}
