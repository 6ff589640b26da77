package doctor

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/serverinfo"
)

// balancerSamples is how many connections checkBalancer makes. A balancer that picks one
// of two primaries at random is missed if its pick changes at most once, which happens in
// 2n of the 2^n sequences: 1 in 2,048.
const balancerSamples = 16

// slowSample is how long a sample may take before the earlier ones are closed. A proxy
// at its connection limit queues a new connection instead of refusing it.
const slowSample = 250 * time.Millisecond

// checkBalancer returns a finding if new connections to a plain server's address reach
// different primaries. runIDs is the result of examinePrimaries.
//
// A restart or a failover also changes the primary, so one must reply again after another
// has. The connections are made one at a time, which gives them that order. One that fails
// is ignored.
//
// The samples stay open, or a balancer that picks the server with the fewest connections would
// always pick the same. But they must not keep the application out, so none stays open once a
// sample has failed, been slow, or found its server near maxclients. A proxy that refuses connections
// above a limit can still refuse others for that moment.
//
// Clients of Sentinel and Cluster are told the primary's address, and are not checked. Nor
// can this detect a balancer that keeps each client machine on one server, one whose servers
// differ by about balancerSamples connections or more, or a name that resolves to several
// addresses in a fixed order.
func checkBalancer(ctx context.Context, e connect.Endpoint, runIDs []string) []finding {
	if e.Single == nil || len(runIDs) == 0 || len(runIDs[0]) != runIDLen {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, connect.SearchTimeout)
	defer cancel()
	keepOpen, closeAll := context.WithCancel(ctx)
	defer closeAll()
	var seen []string
	for range balancerSamples {
		c, slow := newSampleClient(*e.Single), time.AfterFunc(slowSample, closeAll)
		info := serverinfo.Parse(c.Info(ctx).Val())
		slow.Stop()
		if freeConnections(info) < balancerSamples {
			closeAll()
		}
		context.AfterFunc(keepOpen, func() { _ = c.Close() })
		switch id := primaryRunID(info); {
		case id == "":
		case !slices.Contains(seen, id):
			seen = append(seen, id)
			if len(seen) > 1 {
				closeAll() // the first primary must reply again, and a sample may have its last slot
			}
		case id != seen[len(seen)-1]:
			return []finding{{"bad", "new connections to this address reach different primaries",
				"Each primary grants locks on its own, so a lock can have two holders.",
				"Make the address lead to one primary: check its load balancer, Kubernetes Service or DNS records."}}
		}
	}
	return nil
}

// newSampleClient returns a client that makes one connection, and does not retry.
func newSampleClient(o redis.Options) *redis.Client {
	o.MinIdleConns, o.PipelineMinIdleConns = 0, 0    // spare connections would take turns in a round robin
	o.DB, o.Protocol, o.DisableIdentity = 0, 2, true // each saves a round trip
	o.MaxRetries, o.DialerRetries, o.ContextTimeoutEnabled = -1, 1, true
	return redis.NewClient(&o)
}

// primaryRunID returns the server's run_id, or "" unless it is a primary outside a
// cluster. The nodes of a cluster may share an address.
func primaryRunID(info map[string]string) string {
	if info["role"] != "master" || info["cluster_enabled"] == "1" || len(info["run_id"]) != runIDLen {
		return ""
	}
	return info["run_id"]
}

// freeConnections returns how many more clients a server accepts, or at most 0 if that is unknown.
func freeConnections(info map[string]string) int {
	limit, _ := strconv.Atoi(info["maxclients"])
	used, _ := strconv.Atoi(info["connected_clients"])
	return limit - used
}
