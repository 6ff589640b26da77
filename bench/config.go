package main

import (
	"flag"
	"fmt"
	"slices"
	"time"
)

// config sets the size of the measurements. Flags override some fields.
type config struct {
	url, doc            string
	quick, instructions bool
	pairs, ops, rounds  int
	each, hold, holdTTL time.Duration
	faultTTL            time.Duration // TTL and grace period in the fault trials

	goroutines, processes []int // competing for one lock
	locks                 []int // sizes for holding
	waiters, names, held  []int // sizes for growth
	burst, busy           []int // simultaneous goroutines; CPU-bound goroutines
}

// full gives figures that can be quoted.
var full = config{
	instructions: true, pairs: 1000, ops: 100, rounds: 100,
	each: 1500 * time.Millisecond, hold: time.Minute, holdTTL: 30 * time.Second,
	goroutines: []int{2, 8, 16, 64, 1024}, processes: []int{2, 8, 32}, locks: []int{1, 1000, 10_000, 100_000},
	waiters: []int{1, 10, 100, 1000, 10_000},
	names:   []int{1, 10, 100, 1000, 10_000, 100_000, 1_000_000},
	held:    []int{1, 10, 100, 1000, 10_000, 100_000},
	burst:   []int{12_000, 120_000}, busy: []int{20, 40, 60, 100, 150}, faultTTL: 3 * time.Second,
}

// quick runs everything briefly.
var quick = config{
	quick: true, pairs: 40, ops: 50, rounds: 10,
	each: 150 * time.Millisecond, hold: 3 * time.Second, holdTTL: 3 * time.Second,
	goroutines: full.goroutines, processes: []int{2, 8}, locks: []int{1, 10_000},
	waiters: []int{1, 10, 100, 1000}, names: []int{1, 100, 10_000}, held: []int{1, 100, 1000},
	burst: []int{5000}, busy: []int{5, 20}, faultTTL: 900 * time.Millisecond,
}

// settings parses the command line into a config and scenario names.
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
	f.BoolVar(&c.instructions, "instructions", c.instructions, "count instructions if valgrind is installed (slow)")
	f.IntVar(&c.pairs, "pairs", c.pairs, "paired rounds per comparison")
	f.IntVar(&c.ops, "ops", c.ops, "operations per round")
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

// parallelOps returns the number of operations per goroutine in a throughput round.
func (c config) parallelOps() int { return max(c.ops/3, 1) }

// tries returns the number of repetitions of a slow measurement.
func (c config) tries() int { return min(max(c.rounds/5, 1), 20) }

// fewerPairs returns the number of pairs for scenarios with many comparisons.
func (c config) fewerPairs() int { return max(c.pairs/20, 10) }
