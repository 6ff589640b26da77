package integration

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

var lossyCount = flag.Int("lossy", 1,
	"minimum number of lossy faults that the options must withstand, spread over all cases")

// protection is a choice of the options under test.
type protection string

const (
	unchecked    protection = "unchecked" // not even the pause after a restart
	noOptions    protection = "none"
	graceOnly    protection = "grace"
	replicasOnly protection = "replicas"
	bothOptions  protection = "both"
	majority     protection = "majority" // of three servers
)

func (p protection) options(ttl time.Duration) (opts []lock.Option) {
	if p == unchecked {
		opts = append(opts, lock.WithGracePeriod(0))
	}
	if p == graceOnly || p == bothOptions || p == majority {
		opts = append(opts, lock.WithGracePeriod(ttl))
	}
	if p == replicasOnly || p == bothOptions {
		opts = append(opts, lock.WithReplicas(1))
	}
	if p == majority {
		opts = append(opts, lock.WithMajority(3))
	}
	return opts
}

// fencing returns the kind of fence that p keeps rising through its faults.
func (p protection) fencing() lock.Option {
	if p == replicasOnly {
		return lock.WithFencing()
	}
	return lock.WithClockFencing()
}

// expectation is what the trials of a case must show.
type expectation int

const (
	wantOverlap   expectation = iota // a control: some trial has two holders
	wantExclusive                    // no trial has
	wantKept                         // also, some holder keeps a lock
	wantRestored                     // also, some holder keeps all by restoring keys
)

type lossyCase struct {
	name    string
	fault   lossyFault
	options protection
	want    expectation
}

var plainCases = []lossyCase{
	{"flush", flushOnce, noOptions, wantOverlap},
	{"flush", flushOnce, graceOnly, wantRestored},
	{"flush", flushOnce, majority, wantRestored},
	{"flush twice", flushTwice, noOptions, wantOverlap},
	{"flush twice", flushTwice, bothOptions, wantRestored},
	{"flush twice", flushTwice, majority, wantRestored},
	{"empty restart", restartEmpty, unchecked, wantOverlap},
	{"empty restart", restartEmpty, noOptions, wantExclusive},
	{"empty restart", restartEmpty, graceOnly, wantRestored},
	{"empty restart", restartEmpty, majority, wantRestored},
	{"snapshot restart", restartFromSnapshot, unchecked, wantOverlap},
	{"snapshot restart", restartFromSnapshot, noOptions, wantKept},
	{"snapshot restart", restartFromSnapshot, graceOnly, wantRestored},
	{"snapshot restart", restartFromSnapshot, majority, wantRestored},
	{"Sentinel failover", crashSentinelPrimary, noOptions, wantOverlap},
	{"Sentinel failover", crashSentinelPrimary, graceOnly, wantRestored},
	{"Sentinel failover", crashSentinelPrimary, replicasOnly, wantKept},
	{"Sentinel failover", crashSentinelPrimary, bothOptions, wantKept},
	{"Sentinel failover", crashSentinelPrimary, majority, wantRestored},
	{"Cluster failover", crashClusterPrimary, noOptions, wantOverlap},
	{"Cluster failover", crashClusterPrimary, graceOnly, wantRestored},
	{"Cluster failover", crashClusterPrimary, replicasOnly, wantKept},
	{"Cluster failover", crashClusterPrimary, bothOptions, wantKept},
	{"Cluster failover", crashClusterPrimary, majority, wantRestored},
	{"Cluster failover during a load", restartClusterPrimarySlowly, noOptions, wantOverlap},
	{"Cluster failover during a load", restartClusterPrimarySlowly, graceOnly, wantRestored},
	{"Cluster failover during a load", restartClusterPrimarySlowly, majority, wantRestored},
	{"partitioned primary", partitionPrimary, noOptions, wantOverlap},
	{"partitioned primary", partitionPrimary, graceOnly, wantOverlap},
	{"partitioned primary", partitionPrimary, replicasOnly, wantExclusive},
	{"partitioned primary", partitionPrimary, bothOptions, wantExclusive},
	{"partitioned primary", partitionPrimary, majority, wantExclusive},
	{"late replica", moveReplicaLate, bothOptions, wantOverlap},
	{"late replica", moveReplicaLate, majority, wantExclusive},
	{"late replica and mixed options", moveReplicaAfterGrant, bothOptions, wantOverlap},
	{"late replica and mixed options", moveReplicaAfterGrant, majority, wantExclusive},
}

// kindCase is a case on one kind of lock.
type kindCase struct {
	lossyCase
	kind lockKind
}

// lossyCases adds the other kinds to the cases with a majority, to those of a snapshot,
// and to those that rely on the pause after a restart. These kinds restore nothing.
var lossyCases = func() (all []kindCase) {
	for _, c := range plainCases {
		all = append(all, kindCase{c, plainLock})
		if c.options == majority || c.name == "snapshot restart" || c.options == noOptions && c.want != wantOverlap {
			c.want = min(c.want, wantExclusive)
			all = append(all, kindCase{c, twoPermits}, kindCase{c, readWriteLock})
		}
	}
	return all
}()

// TestLossyFaults checks that WithGracePeriod, WithReplicas and WithMajority
// keep locks exclusive under faults that give two holders without them. A restart
// needs no option, and gives two holders only with WithGracePeriod(0).
//
// Four Lockers contend, and a trial counts only if its fault hits a valid holder and
// loses a write. Half of the trials with the options use fencing, and fences must rise.
func TestLossyFaults(t *testing.T) {
	protected := 0
	for _, c := range lossyCases {
		if c.want != wantOverlap {
			protected++
		}
	}
	perCase := (*lossyCount + protected - 1) / protected

	results := make([][]trialResult, len(lossyCases))
	running := make(chan struct{}, 10) // with more cases, two cores renew leases too late
	var wg sync.WaitGroup              // trials mostly sleep, so -parallel should not limit them
	for i, c := range lossyCases {
		wg.Go(func() {
			t.Run(c.name+"/"+string(c.options)+"/"+string(c.kind), func(t *testing.T) {
				// Spreads the CPU load of starting servers. The last cases take longest.
				time.Sleep(time.Duration(len(lossyCases)-1-i) * time.Second)
				running <- struct{}{}
				defer func() { <-running }()
				results[i] = c.run(t, perCase)
			})
		})
	}
	wg.Wait()
	t.Log("\n" + lossyTable(results))
}

// run returns the results of n faults that hit a valid holder, or half as many
// for a control. Overlaps and kept locks depend on timing, so it then goes on
// until it has seen what c wants.
func (c kindCase) run(t *testing.T, n int) (results []trialResult) {
	const spareTrials = 20
	concurrency := 2
	if c.want == wantOverlap {
		n, concurrency = (n+1)/2, 1
	}
	done := func() bool { return len(results) >= n && slices.ContainsFunc(results, c.want.shownBy) }
	for trials := 0; !done() && !t.Failed(); trials += concurrency {
		require.Less(t, trials, n+spareTrials, "too few faults had the expected effect: %+v", results)
		batch := make([]trialResult, concurrency)
		var wg sync.WaitGroup
		for i := range batch {
			wg.Go(func() {
				fenced := i == 1 // every other trial, except in a control
				t.Run(strconv.Itoa(trials+i), func(t *testing.T) { batch[i] = c.runOnce(t, fenced) })
			})
		}
		wg.Wait()
		batch = slices.DeleteFunc(batch, func(r trialResult) bool { return r.held == 0 })
		results = append(results, batch...)
	}
	return results
}

func (c kindCase) runOnce(t *testing.T, fenced bool) trialResult {
	replicas := 0
	if c.options == majority {
		replicas = 2
	}
	d := c.fault(t, replicas)
	opts := c.options.options(d.ttl)
	if fenced {
		opts = append(opts, c.options.fencing())
	}
	r := runTrial(t, d, c.kind, opts)
	if c.want != wantOverlap {
		assert.Empty(t, r.overlaps)
	}
	if r.held == 0 {
		t.Log("not counted: the holder's leases ended before the fault")
	}
	return r
}

func (e expectation) shownBy(r trialResult) bool {
	switch e {
	case wantOverlap:
		return len(r.overlaps) > 0
	case wantKept:
		return r.kept > 0
	case wantRestored:
		return r.restored > 0 && r.kept == holderLocks
	}
	return true
}

// lossyTable formats the results of each case that ran.
func lossyTable(results [][]trialResult) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "fault\toptions\tkind\tfaults\twith overlap\tlocks kept\tpause: median\tmax")
	for i, c := range lossyCases {
		var overlapped, held, kept int
		var pauses []time.Duration
		for _, r := range results[i] {
			overlapped += min(len(r.overlaps), 1)
			held += r.held
			kept += r.kept
			pauses = append(pauses, r.pause)
		}
		slices.Sort(pauses)
		if n := len(pauses); n > 0 {
			fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%d\t%d/%d\t%.1f s\t%.1f s\n", c.name, c.options, c.kind,
				n, overlapped, kept, held, pauses[n/2].Seconds(), pauses[n-1].Seconds())
		}
	}
	_ = w.Flush() // a Builder cannot fail
	return b.String()
}
