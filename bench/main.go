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
	"github.com/lock/lock/internal/redistest"
)

// scenario is a measurement that can be selected on the command line.
type scenario struct {
	name, about string
	run         func(*env)
}

// scenarios are run in this order.
var scenarios = []scenario{
	{"uncontended", "cost of a free lock, by client and option", uncontended},
	{"distinct", "throughput of 64 goroutines on separate names", distinct},
	{"contended", "goroutines of one process competing for one lock", contended},
	{"processes", "processes competing for one lock", processes},
	{"handoff", "latency from a release to the next holder", handoff},
	{"burst", "overload by simultaneous acquisitions", burst},
	{"busy", "leases kept under CPU starvation", busy},
	{"holding", "CPU and memory cost of held locks", holding},
	{"slow", "round trips per operation, on a slow network", slow},
	{"growth", "scaling with waiters, names and held locks", growth},
	{"cluster", "Redis Cluster compared with one server", onCluster},
	{"redlock", "Redlock compared with redsync", quorum},
	{"family", "cost of DoAll, semaphores, Once and Handover", family},
	{"poller", "wait of a polling client for a busy lock", poller},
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
		if c.doc == "" {
			fmt.Printf("%s\n\n", home.introduction())
		} else {
			check(report.CheckBlocks(c.doc, names))
		}
	}); err != nil {
		return err
	}
	for _, scenario := range c.scenarios() {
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
		return "redis://" + redistest.Start(s, redistest.Redis7).Addr()
	}
	if !strings.HasPrefix(url, "redis://") {
		s.Fatal("REDIS_URL: only redis:// is supported, because the benchmark counts and delays traffic")
	}
	return url
}
