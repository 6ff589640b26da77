package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/schema"
)

// finding is the result of one check.
type finding struct {
	Level string `json:"level"` // ok, warn or bad
	What  string `json:"what"`
	Why   string `json:"why,omitempty"`
	Do    string `json:"do,omitempty"`
}

func (f finding) print(asJSON bool) {
	f.What = redact(f.What)
	if asJSON {
		_ = printJSON(f) // the exit status carries the result
		return
	}
	fmt.Printf("%-4s  %s\n", f.Level, escape(f.What))
	for _, more := range []string{f.Why, f.Do} {
		if more != "" {
			fmt.Printf("      %s\n", escape(more))
		}
	}
}

func unusable(err error) finding {
	f := finding{Level: "bad", What: "cannot use the server: " + err.Error()}
	switch {
	case isDenied(err):
		f.Do = "Allow the refused command, or connect as an administrator and pass --as USER."
	case !isExit(err) && !isReply(err): // those name their own causes
		f.Do = "Check the address, the server and the network."
	}
	return f
}

func doctor(ctx context.Context, o *options) error {
	o.warnUnlessVerbatim(o.settingMistakes()...)
	endpoints, err := o.endpoints()
	if err != nil {
		return err
	}
	clients := newClients(endpoints)
	if _, err := o.newLocker(clients, plainKind); err != nil { // validates the flags
		return err
	}
	bad := false
	report := func(f finding) {
		bad = bad || f.Level == "bad"
		f.print(o.json)
	}
	nodes := nodesByRunID{}
	for i, e := range endpoints {
		if len(endpoints) > 1 {
			report(finding{Level: "ok", What: fmt.Sprintf("node %d:", i)})
		}
		var runIDs []string
		clusterNode, err := e.handshake(ctx)
		if clusterNode && len(endpoints) == 1 && e.single != nil && e.single.DB != 0 { // as connect refuses it
			return usagef("the server is a cluster node: %s", clusterDatabaseHint)
		}
		if err == nil {
			runIDs, err = examinePrimaries(ctx, e, clients[i], o, report)
		}
		if err != nil {
			report(unusable(err))
			continue
		}
		if len(endpoints) > 1 {
			for _, f := range nodes.check(i, runIDs, o.probe) {
				report(f)
			}
		}
		for _, f := range o.checkPeriod(ctx, clients[i]) {
			report(f.finding)
		}
		for _, f := range e.checkBalancer(ctx, runIDs) {
			report(f)
		}
	}
	if o.probe && !bad {
		report(probe(ctx, o, clients))
	}
	if bad {
		return exitf(exitFailure, "")
	}
	return nil
}

// examinePrimaries checks a server, or each primary of a cluster, because each
// has its own configuration and ACL. It returns the run_id of each that replied, or "" for
// one that reports none.
func examinePrimaries(
	ctx context.Context, e endpoint, c redis.UniversalClient, o *options, report func(finding),
) (runIDs []string, err error) {
	check := func(c redis.UniversalClient) {
		if info, ok := examine(ctx, c, o.ttl, o.cluster, report); ok {
			runIDs = append(runIDs, info["run_id"])
			durability := checkDurability(ctx, c, o, info, e.knownReplicas(ctx, c))
			for _, f := range slices.Concat(checkRestart(ctx, c, o, info), durability, checkPermissions(ctx, c, o)) {
				report(f)
			}
		}
	}
	cluster, ok := c.(*redis.ClusterClient)
	if !ok {
		check(c)
		return runIDs, nil
	}
	// ForEachMaster would include dead primaries that have been replaced.
	seen := map[*redis.Client]bool{}
	for slot := range schema.Slots {
		primary, err := cluster.MasterForKey(ctx, schema.InSlot(slot))
		if err != nil {
			return nil, err
		}
		if !seen[primary] {
			seen[primary] = true
			report(finding{Level: "ok", What: "primary " + primary.Options().Addr + ":"})
			check(primary)
		}
	}
	return runIDs, nil
}

// examine checks one server. It returns the fields of INFO, if that is allowed,
// and whether the server replied.
func examine(
	ctx context.Context, c redis.UniversalClient, ttl time.Duration, cluster bool, report func(finding),
) (info map[string]string, ok bool) {
	trip, err := roundTrip(ctx, c)
	if err != nil {
		report(unusable(err))
		return nil, false
	}
	f := finding{Level: "ok", What: fmt.Sprintf("a round trip takes %v", trip.Round(10*time.Microsecond))}
	if trip > ttl/50 {
		f = finding{"warn", f.What,
			fmt.Sprintf("With a TTL of %v, a few slow replies in a row can lose a lock.", ttl),
			"Use a longer TTL or a closer server."}
	}
	report(f)
	asked := time.Now()
	if now, err := c.Time(ctx).Result(); err == nil {
		tolerance := time.Second + time.Since(asked) // a slow reply is no sign of a wrong clock
		if ahead := time.Until(now).Round(time.Millisecond); ahead.Abs() > tolerance {
			report(finding{"warn", fmt.Sprintf("the server's clock differs from this machine's by %v", ahead),
				"Leases are unaffected, but WithClockFencing needs servers whose clocks agree.",
				"Synchronise the clocks with NTP. Slew the server's, because a jump forward expires locks early."})
		}
	}
	if cluster {
		if state, err := c.ClusterInfo(ctx).Result(); err == nil && !strings.Contains(state, "cluster_state:ok") {
			// Not CLUSTER SHARDS, in which a node can hang during a switchover.
			report(finding{"bad", "the cluster does not serve all slots",
				"Some names can't be locked.",
				"See CLUSTER INFO and CLUSTER NODES."})
		}
	}
	text, err := c.Info(ctx).Result()
	if err != nil {
		do := "Check them in the server's configuration."
		if isDenied(err) {
			do = "Run it as an administrator."
		}
		report(finding{"warn", "cannot check the version, eviction, replicas or persistence: " + err.Error(), "", do})
		return nil, true
	}
	info = parseInfo(text)
	for _, f := range judge(info, cluster) {
		report(f)
	}
	return info, true
}

func roundTrip(ctx context.Context, c redis.UniversalClient) (least time.Duration, err error) {
	for range 5 {
		begin := time.Now()
		if err := c.Ping(ctx).Err(); err != nil {
			return 0, err
		}
		if d := time.Since(begin); least == 0 || d < least {
			least = d
		}
	}
	return least, nil
}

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
	links := readLinks(info)
	if links.listed > 0 {
		add("warn", "Redis has replicas",
			"Unless the service's options cover it, a failover can lose a lock and allow two holders.",
			"Choose your options by what a second holder would cost: see docs/production.md.")
	}
	if links.tool != "" {
		add("warn", "a client at "+links.tool+" follows the primary, but is not a Redis replica",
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
		add("bad",
			"Redis evicts any key when memory is short: "+policy,
			"Eviction loses locks and resets fence counters.",
			stopEviction)
	case strings.HasPrefix(policy, "volatile"):
		add("warn",
			"Redis evicts keys with a TTL when memory is short: "+policy,
			"Lock keys have a TTL, so they can be evicted.",
			stopEviction)
	default:
		add("warn",
			strings.TrimSuffix("the eviction policy is unknown: "+policy, ": "),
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
		add("ok",
			"Redis keeps an append-only file",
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

// probe acquires a test lock and releases it to a waiting Locker.
func probe(ctx context.Context, o *options, clients []redis.UniversalClient) finding {
	bad := func(err error) finding {
		if errors.Is(err, lock.ErrGracePeriod) {
			return pauseFinding("the test lock met a pause", err)
		}
		return finding{"bad", "the test lock failed: " + err.Error(), "",
			"Fix this error and try again."}
	}
	waits, fell := make(chan struct{}), error(nil)
	watch := func(e lock.Event) {
		switch e.Kind {
		case lock.Waiting:
			close(waits)
		case lock.FellBack:
			fell = e.Err
		}
	}
	first, err := o.newLocker(clients, plainKind, lock.WithMaxWait(5*time.Second))
	if err != nil {
		return bad(err)
	}
	second, err := o.newLocker(clients, plainKind, lock.WithMaxWait(5*time.Second), lock.WithObserver(watch))
	if err != nil {
		return bad(err)
	}
	name, next := "doctor:"+rand.Text(), make(chan error, 1)
	err = first.Do(ctx, name, func(held context.Context) error {
		if err := second.TryDo(ctx, name, nothing); !errors.Is(err, lock.ErrHeld) {
			return fmt.Errorf("a second caller was not refused: %w", err)
		}
		go func() { next <- second.Do(ctx, name, nothing) }()
		select {
		case <-waits:
		case <-held.Done():
		}
		return context.Cause(held)
	})
	if err == nil {
		err = <-next
	}
	if err != nil {
		return bad(err)
	}
	_ = second.Wait(ctx) // for its observer
	if fell != nil {
		return finding{"warn", "the test lock worked, but needed a fallback: " + fell.Error(),
			"Waiters may be slower to get a lock.",
			"Allow the refused command or channel."}
	}
	return finding{Level: "ok", What: "the test lock excluded a second caller until it was released"}
}

func nothing(context.Context) error { return nil }
