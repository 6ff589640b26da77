package main

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/sched"
)

// maxLag is how many seconds ago a replica that is up may have sent its last
// acknowledgement. It sends one every second, and INFO lists a silent one as
// online for a minute.
const maxLag = 2

// replicaLinks describes the replication links in a primary's INFO. A link is not
// a server: one replica can have two, and replicas behind a proxy share an address.
type replicaLinks struct {
	listed    int    // in any state, except those of tools
	up        int    // of those, the ones that acknowledge writes
	loading   int    // the online ones that have acknowledged nothing
	addresses int    // of those that are listed
	unlisted  int    // counted in connected_slaves, but not described
	tool      string // the address of an online follower that is no server, or ""
}

// followerPattern matches the INFO value of a replica, or of a tool that acts as one.
var followerPattern = regexp.MustCompile(`^ip=([^,]*),port=(\d+),state=(\w+)(?:,offset=(\d+))?(?:.*,lag=(\d+))?`)

func parseInfo(text string) map[string]string {
	info := map[string]string{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		info[key] = value
	}
	return info
}

// readLinks reads a primary's INFO. Like lua/lib/majority.lua, it takes a follower
// with port 0 for a tool.
func readLinks(info map[string]string) replicaLinks {
	var links replicaLinks
	addresses := map[string]bool{}
	connected, _ := strconv.Atoi(info["connected_slaves"]) // 0 if unknown
	for i := range connected {
		found := followerPattern.FindStringSubmatch(info[fmt.Sprint("slave", i)])
		if found == nil {
			links.unlisted++
			continue
		}
		ip, port, online := found[1], found[2], found[3] == "online"
		if port == "0" {
			if online {
				links.tool = ip
			}
			continue
		}
		links.listed++
		addresses[ip+":"+port] = true
		switch lag, _ := strconv.Atoi(found[5]); {
		case !online || lag > maxLag:
		case found[4] == "0" && info["master_repl_offset"] != "0":
			links.loading++
		default:
			links.up++
		}
	}
	links.addresses = len(addresses)
	return links
}

// recheckLoading returns info, or a later one if a replica seems to be loading its data.
// One that has just reconnected looks the same until its first acknowledgement.
func recheckLoading(ctx context.Context, c redis.UniversalClient, info map[string]string) map[string]string {
	if readLinks(info).loading > 0 {
		sched.Sleep(ctx, maxLag*time.Second)
		if text, err := c.Info(ctx, "replication").Result(); err == nil {
			return parseInfo(text)
		}
	}
	return info
}

// knownReplicas is what Sentinel or the cluster reports about a primary's replicas.
type knownReplicas struct {
	source       string // "" if there is neither
	listed, down int
	err          error
}

// downPattern matches the flags with which Sentinel or the cluster marks a replica as down.
var downPattern = regexp.MustCompile(`\b(s_down|disconnected)\b|,fail\b`)

// add counts a replica with the given flags.
func (k *knownReplicas) add(flags string) {
	k.listed++
	if downPattern.MatchString(flags) {
		k.down++
	}
}

func (e endpoint) knownReplicas(ctx context.Context, primary redis.UniversalClient) (known knownReplicas) {
	switch {
	case e.cluster != nil:
		id, _ := primary.Do(ctx, "cluster", "myid").Text() // without it, the next command fails
		lines, err := primary.ClusterSlaves(ctx, id).Result()
		known = knownReplicas{source: "the cluster", err: err}
		for _, line := range lines {
			known.add(line)
		}
	case e.sentinel != nil:
		o := e.sentinel
		for _, addr := range o.SentinelAddrs {
			sentinel := redis.NewSentinelClient(&redis.Options{
				Addr: addr, Username: o.SentinelUsername, Password: o.SentinelPassword,
				Dialer: o.Dialer, DialerRetries: 1, ReadTimeout: o.ReadTimeout, MaxRetries: -1,
			})
			replicas, err := sentinel.Replicas(ctx, o.MasterName).Result()
			_ = sentinel.Close()
			known = knownReplicas{source: "Sentinel", err: err}
			for _, replica := range replicas {
				known.add(replica["flags"])
			}
			if err == nil {
				break
			}
		}
	}
	return known
}

// countServers returns the number of servers, and a finding that says what was seen.
// The number is 0 unless all sources agree, and every server is up at its own address.
func countServers(links replicaLinks, known knownReplicas) (int, finding) {
	seen := "the primary lists no replica"
	if links.listed > 0 {
		seen = fmt.Sprintf("the primary lists %s (%d up)", count(links.listed, "replica"), links.up)
	}
	if links.addresses < links.listed {
		seen += ", some at the same address"
	}
	if links.unlisted > 0 {
		seen += fmt.Sprintf(", and counts %d more that it does not describe", links.unlisted)
	}
	certain := links.up == links.listed && links.addresses == links.listed && links.unlisted == 0
	switch {
	case known.err != nil:
		seen, certain = fmt.Sprintf("%s; cannot ask %s: %v", seen, known.source, known.err), false
	case known.source != "":
		seen += fmt.Sprintf("; %s lists %d (%d up)", known.source, known.listed, known.listed-known.down)
		certain = certain && known.listed == links.listed && known.down == 0
	}
	if certain {
		return 1 + links.listed, finding{Level: "ok", What: seen}
	}
	f := finding{Level: "warn", What: seen,
		Why: "This does not establish the number of servers, so count them in your deployment's configuration."}
	if links.up < max(links.listed, known.listed) {
		f.Do = "A replica may be down or loading its data: check INFO replication on each one."
	}
	if known.down > 0 {
		f.Do = strings.TrimSpace(f.Do + " If one has moved or was removed, make " + known.source +
			` forget it: see "Replacing a server" in docs/operations.md.`)
	}
	return 0, f
}
