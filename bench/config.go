package main

import (
	"flag"
	"fmt"
	"slices"
	"time"
)

// config is how much is measured. The flags set some of it.
type config struct {
	url, doc            string
	quick, instructions bool
	pairs, ops, rounds  int
	each, hold, holdTTL time.Duration
	faultTTL            time.Duration // TTL and grace period in the fault trials

	goroutines, processes []int // that want one lock
	locks                 []int // held
	waiters, names, held  []int // of growth
	burst, busy           []int // goroutines at once, and goroutines that compute
}

// full is for figures that can be quoted.
var full = config{
	instructions: true, pairs: 1000, ops: 100, rounds: 100, each: 1500 * time.Millisecond, hold: time.Minute, holdTTL: 30 * time.Second,
	goroutines: []int{2, 8, 16, 64, 1024}, processes: []int{2, 8, 32}, locks: []int{1, 1000, 10_000, 100_000},
	waiters: []int{1, 10, 100, 1000, 10_000}, names: []int{1, 10, 100, 1000, 10_000, 100_000, 1_000_000}, held: []int{1, 10, 100, 1000, 10_000, 100_000},
	burst: []int{120_000, 200_000}, busy: []int{20, 40, 60, 100, 150}, faultTTL: 3 * time.Second,
}

// quick is for a look at everything.
var quick = config{
	quick: true, pairs: 40, ops: 50, rounds: 10, each: 150 * time.Millisecond, hold: 3 * time.Second, holdTTL: 3 * time.Second,
	goroutines: full.goroutines, processes: []int{2, 8}, locks: []int{1, 10_000},
	waiters: []int{1, 10, 100, 1000}, names: []int{1, 100, 10_000}, held: []int{1, 100, 1000},
	burst: []int{5000}, busy: []int{5, 20}, faultTTL: 900 * time.Millisecond,
}

// settings reads the command line: flags, and names of scenarios.
func settings(args []string) (config, []string, error) {
	c, names, err := parse(full, args)
	if err == nil && c.quick {
		return parse(quick, args)
	}
	return c, names, err
}

func parse(c config, args []string) (config, []string, error) {
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.StringVar(&c.doc, "doc", "", "regenerate the tables and chart in this Markdown `file`")
	f.BoolVar(&c.quick, "quick", c.quick, "run briefly; the results are too noisy to quote")
	f.BoolVar(&c.instructions, "instructions", c.instructions, "count instructions, where there is valgrind; it takes a minute")
	f.IntVar(&c.pairs, "pairs", c.pairs, "pairs of rounds a comparison")
	f.IntVar(&c.ops, "ops", c.ops, "operations in a round")
	f.IntVar(&c.rounds, "rounds", c.rounds, "rounds of longer comparisons: handoffs, throughput")
	f.DurationVar(&c.each, "each", c.each, "time of each measurement under contention")
	f.DurationVar(&c.hold, "hold", c.hold, "how long locks are held")
	f.DurationVar(&c.holdTTL, "hold-ttl", c.holdTTL, "TTL of locks that are held")
	f.Usage = func() {
		fmt.Fprint(f.Output(), "Usage: go run . [flags] [scenario ...]\n\n"+
			"Prints Markdown tables. Starts its own Redis unless REDIS_URL is set;\n"+
			"some scenarios always start their own.\n")
		list := func(title string, scenarios []scenario) {
			fmt.Fprintf(f.Output(), "\n%s (default: all):\n", title)
			for _, s := range scenarios {
				fmt.Fprintf(f.Output(), "  %-12s %s\n", s.name, s.about)
			}
		}
		list("Scenarios", scenarios)
		list("With -doc", pageBlocks)
		fmt.Fprint(f.Output(), "\nFlags:\n")
		f.PrintDefaults()
	}
	if err := f.Parse(args); err != nil {
		return c, nil, err
	}
	var all []string
	for _, s := range c.scenarios() {
		all = append(all, s.name)
	}
	for _, name := range f.Args() {
		if !slices.Contains(all, name) {
			return c, nil, fmt.Errorf("no scenario %q; see -h", name)
		}
	}
	if f.NArg() > 0 {
		all = f.Args()
	}
	return c, all, nil
}

// scenarios returns the measurements that the command line selects from.
func (c config) scenarios() []scenario {
	if c.doc != "" {
		return pageBlocks
	}
	return scenarios
}

// crowdOps is how many operations each goroutine of a crowd does in a round.
func (c config) crowdOps() int { return max(c.ops/3, 1) }

// tries is how often something is measured that takes long.
func (c config) tries() int { return min(max(c.rounds/5, 1), 20) }

// fewerPairs is for comparisons of which there are many.
func (c config) fewerPairs() int { return max(c.pairs/20, 10) }
