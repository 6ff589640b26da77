package main

import (
	"context"
	"slices"

	"github.com/redis/go-redis/v9"
)

// balancerSamples is how many connections checkBalancer makes. A balancer that picks one
// of two primaries at random is missed if its pick changes at most once, which happens in
// 2n of the 2^n sequences: 1 in 2,048.
const balancerSamples = 16

// checkBalancer returns a finding if new connections to a plain server's address reach
// different primaries. runIDs is the result of examinePrimaries.
//
// A restart or a failover also changes the primary, so one must reply again after another
// has. The connections are made one at a time, which gives them that order and spares a
// server that is near maxclients. One that fails is ignored.
//
// Clients of Sentinel and Cluster are told the primary's address, and are not checked. Nor
// can this detect a balancer that keeps each client machine on one server.
func (e endpoint) checkBalancer(ctx context.Context, runIDs []string) []finding {
	if e.single == nil || len(runIDs) == 0 || len(runIDs[0]) != runIDLen {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	var seen []string
	for range balancerSamples {
		switch id := primaryRunID(ctx, *e.single); {
		case id == "":
		case !slices.Contains(seen, id):
			seen = append(seen, id)
		case id != seen[len(seen)-1]:
			return []finding{{"bad", "new connections to this address reach different primaries",
				"Each primary grants locks on its own, so a lock can have two holders.",
				"Make the address lead to one primary: check its load balancer, Kubernetes Service or DNS records."}}
		}
	}
	return nil
}

// primaryRunID returns the run_id that one new connection reports, or "" unless that is
// a primary outside a cluster. The nodes of a cluster may share an address.
func primaryRunID(ctx context.Context, o redis.Options) string {
	o.MinIdleConns, o.PipelineMinIdleConns = 0, 0    // spare connections would take turns in a round robin
	o.DB, o.Protocol, o.DisableIdentity = 0, 2, true // each saves a round trip
	o.MaxRetries, o.DialerRetries, o.ContextTimeoutEnabled = -1, 1, true
	c := redis.NewClient(&o)
	defer c.Close()
	info := parseInfo(c.Info(ctx).Val())
	if info["role"] != "master" || info["cluster_enabled"] == "1" || len(info["run_id"]) != runIDLen {
		return ""
	}
	return info["run_id"]
}
