package doctor

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/output"
	"github.com/lock/lock/cmd/lock/internal/serverinfo"
)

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

// askForReplicas asks Sentinel or the cluster, if e has either, about a primary's replicas.
func askForReplicas(ctx context.Context, e connect.Endpoint, primary redis.UniversalClient) (known knownReplicas) {
	switch {
	case e.Cluster != nil:
		id, _ := primary.Do(ctx, "cluster", "myid").Text() // without it, the next command fails
		lines, err := primary.ClusterSlaves(ctx, id).Result()
		known = knownReplicas{source: "the cluster", err: err}
		for _, line := range lines {
			known.add(line)
		}
	case e.Sentinel != nil:
		o := e.Sentinel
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
func countServers(links serverinfo.Links, known knownReplicas) (int, finding) {
	seen := "the primary lists no replica"
	if links.Listed > 0 {
		seen = fmt.Sprintf("the primary lists %s (%d up)", output.Count(links.Listed, "replica"), links.Up)
	}
	if links.Addresses < links.Listed {
		seen += ", some at the same address"
	}
	if links.Unlisted > 0 {
		seen += fmt.Sprintf(", and counts %d more that it does not describe", links.Unlisted)
	}
	certain := links.Up == links.Listed && links.Addresses == links.Listed && links.Unlisted == 0
	switch {
	case known.err != nil:
		seen, certain = fmt.Sprintf("%s; cannot ask %s: %v", seen, known.source, known.err), false
	case known.source != "":
		seen += fmt.Sprintf("; %s lists %d (%d up)", known.source, known.listed, known.listed-known.down)
		certain = certain && known.listed == links.Listed && known.down == 0
	}
	if certain {
		return 1 + links.Listed, finding{Level: "ok", What: seen}
	}
	f := finding{Level: "warn", What: seen,
		Why: "This does not establish the number of servers, so count them in your deployment's configuration."}
	if links.Up < max(links.Listed, known.listed) {
		f.Do = "A replica may be down or loading its data: check INFO replication on each one."
	}
	if known.down > 0 {
		f.Do = strings.TrimSpace(f.Do + " If one has moved or was removed, make " + known.source +
			` forget it: see "Replacing a server" in docs/operations.md.`)
	}
	return 0, f
}

// runIDLen is the length of a real run_id. A proxy may report a placeholder instead.
const runIDLen = 40

// nodesByRunID records which node of a Redlock was the first to report each run_id.
//
// The library finds nodes that are one server by writing a key to all of them.
// doctor must write nothing, so it leaves that test to --probe.
type nodesByRunID map[string]int

// check records a node's run_ids, of which a cluster has one for each primary. It returns
// a finding if an earlier node has one of them too, or if only --probe could tell.
func (seen nodesByRunID) check(node int, runIDs []string, probe bool) (findings []finding) {
	for _, id := range runIDs {
		first, ok := seen[id]
		switch {
		case ok && first != node:
			return []finding{{"bad", fmt.Sprintf("node %d and node %d are the same server", first, node),
				"Repeating --url makes a Redlock, which needs independent servers.",
				"Pass --url once for each server; " + connect.OneURLHint + "."}}
		case len(id) == runIDLen:
			seen[id] = node
		case !probe:
			findings = []finding{{"warn", "cannot tell whether this server is also another node",
				"Its run_id is not available from INFO.", "Pass --probe, which applies the same test as lock run."}}
		}
	}
	return findings
}
