package main

import "fmt"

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
				"Pass --url once for each server; " + oneURLHint + "."}}
		case len(id) == runIDLen:
			seen[id] = node
		case !probe:
			findings = []finding{{"warn", "cannot tell whether this server is also another node",
				"Its run_id is not available from INFO.", "Pass --probe, which applies the same test as lock run."}}
		}
	}
	return findings
}
