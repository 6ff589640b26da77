// Command bench compares the lock with raw Redis commands and other libraries.
//
// Compared operations use the same server and settings, and alternate in short
// rounds in random order, because a fixed order biases the result. A ratio is
// the median over paired rounds, with its 95 % confidence interval. Comparing
// the raw commands with themselves shows the machine's noise.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/zeromicro/go-zero/core/logx"

	"github.com/lock/lock/bench/internal/report"
)

// scenario is a measurement that can be selected on the command line.
type scenario struct {
	name, about string
	run         func(*env)
}

// scenarios are run in this order. Each fills the block of its name in
// docs/performance.md or README.md, except "release", which is a check for maintainers.
var scenarios = []scenario{
	{"setup", "date, commit, versions and hardware", func(s *env) { s.Text = s.introduction() }},
	{"arrivals", "tail latency under random arrivals, and its chart", arrivals},
	{"overload", "completed requests on an overloaded name, and their chart", overload},
	{"uncontended", "cost of a free lock", uncontended},
	{"latency", "free and contended locks with network latency, and WithLinger", latency},
	{"distinct", "throughput on separate names", distinct},
	{"burst", "overload by simultaneous acquisitions", burst},
	{"processes", "throughput and longest wait on one name", processes},
	{"family", "DoAll, semaphores and free read-write locks", family},
	{"transfers", "DoAll in contention, with and without a crashed holder", transfers},
	{"redlock", "Redlock on three nodes", quorum},
	{"faults", "two holders after a flush, restart or failover", lostLocks},
	{"durability", "cost of WithGracePeriod, WithReplicas and WithMajority", durability},
	{"holding", "cost of held locks", holding},
	{"capacity", "CPU and network cost per operation", costs},
	{"release", "time relative to the previous release", versusRelease},
}

func main() {
	logx.Disable() // go-zero's periodic statistics would corrupt a child's output
	if text := os.Getenv(childJob); text != "" {
		exit(child(text))
	}
	c, names, err := settings(os.Args[1:])
	if errors.Is(err, flag.ErrHelp) {
		return
	}
	if err != nil {
		exit(err)
	}
	// Catch signals, so that the servers are stopped on exit.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err = run(ctx, c, names)
	stop()
	exit(err)
}

func exit(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// run runs the named scenarios, and continues after a failure.
func run(ctx context.Context, c config, names []string) (failed error) {
	home := &env{ctx: ctx, config: c}
	defer home.close()
	if err := try(func() {
		home.url = home.server()
		if c.doc != "" {
			check(report.CheckBlocks(c.doc, names))
		}
	}); err != nil {
		return err
	}
	for _, scenario := range scenarios {
		if !slices.Contains(names, scenario.name) {
			continue
		}
		s := &env{ctx: ctx, config: home.config, name: scenario.name}
		err := s.runScenario(scenario.run)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", s.name, err))
			s.Section = report.Section{Text: s.name + " failed: " + err.Error()}
		}
		fmt.Print(s.Markdown())
		if c.doc != "" {
			failed = errors.Join(failed, report.ReplaceBlock(c.doc, s.name, s.Markdown()))
		}
	}
	return failed
}

// server returns REDIS_URL or, if that is unset, the URL of a new server.
func (s *env) server() string {
	url := os.Getenv("REDIS_URL")
	if url == "" {
		return s.startNode().url()
	}
	if !strings.HasPrefix(url, "redis://") {
		s.Fatal("REDIS_URL: only redis:// is supported, because the benchmark delays traffic")
	}
	return url
}
