package main

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"time"

	"github.com/lock/lock/bench/internal/report"
)

// config sets the size of the measurements. Flags override some fields.
type config struct {
	url, doc           string
	quick              bool
	pairs, ops, rounds int
	run                time.Duration // length of a run under contention; long enough to tell starvation
	holdTTL            time.Duration
	faultTTL           time.Duration // TTL and grace period in the fault trials

	processes int   // competing for one lock
	rateStep  int   // between the busy name's rates, in requests per second
	locks     []int // sizes for holding
	burst     []int // simultaneous goroutines
}

// full gives figures that can be quoted.
var full = config{
	pairs: 300, ops: 100, rounds: 50,
	run: 4500 * time.Millisecond, holdTTL: 30 * time.Second, faultTTL: 3 * time.Second,
	processes: 32, rateStep: 25, locks: []int{10_000, 100_000},
	burst: []int{12_000, 120_000},
}

// quick runs everything briefly.
var quick = config{
	quick: true, pairs: 20, ops: 50, rounds: 5,
	run: 450 * time.Millisecond, holdTTL: 3 * time.Second, faultTTL: 900 * time.Millisecond,
	processes: 8, rateStep: 100, locks: []int{10_000},
	burst: []int{5000},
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
	f.StringVar(&c.doc, "doc", "", "regenerate the tables and charts in this Markdown `file`")
	f.BoolVar(&c.quick, "quick", c.quick, "run briefly; the results are too noisy to quote")
	f.IntVar(&c.pairs, "pairs", c.pairs, "paired rounds per comparison")
	f.IntVar(&c.ops, "ops", c.ops, "operations per round")
	f.IntVar(&c.rounds, "rounds", c.rounds, "rounds per comparison of throughput")
	f.DurationVar(&c.run, "run", c.run, "length of each run under contention")
	f.IntVar(&c.rateStep, "rate-step", c.rateStep, "step between arrival rates, in requests per second")
	f.DurationVar(&c.holdTTL, "hold-ttl", c.holdTTL, "TTL of locks that are held")
	f.Usage = func() {
		fmt.Fprint(f.Output(), "Usage: go run . [flags] [scenario ...]\n\n"+
			"Prints Markdown tables. Starts its own Redis unless REDIS_URL is set;\n"+
			"some scenarios always start their own.\n")
		fmt.Fprint(f.Output(), "\nScenarios (default: all, or with -doc those in the file):\n")
		for _, s := range scenarios {
			fmt.Fprintf(f.Output(), "  %-12s %s\n", s.name, s.about)
		}
		fmt.Fprint(f.Output(), "\nFlags:\n")
		f.PrintDefaults()
	}
	if err := f.Parse(args); err != nil {
		return c, nil, err
	}
	if min(c.pairs, c.ops, c.rounds, c.rateStep) <= 0 || min(c.run, c.holdTTL) <= 0 {
		return c, nil, errors.New("counts and durations must be positive; see -h")
	}
	var all []string
	for _, s := range scenarios {
		all = append(all, s.name)
	}
	for _, name := range f.Args() {
		if !slices.Contains(all, name) {
			return c, nil, fmt.Errorf("no scenario %q; see -h", name)
		}
	}
	if f.NArg() > 0 {
		all = f.Args()
	} else if c.doc != "" {
		names, err := report.BlocksIn(c.doc, all)
		return c, names, err
	}
	return c, all, nil
}

// parallelOps returns the number of operations per goroutine in a throughput round.
func (c config) parallelOps() int { return max(c.ops/3, 1) }

// fewerPairs returns the number of pairs for scenarios with many comparisons.
func (c config) fewerPairs() int { return max(c.pairs/6, 10) }
