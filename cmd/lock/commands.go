package main

import (
	"math"
	"slices"
	"strings"

	"github.com/lock/lock/cmd/lock/internal/cli"
	"github.com/lock/lock/cmd/lock/internal/doctor"
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/inspect"
	"github.com/lock/lock/cmd/lock/internal/run"
)

// subcommand describes a subcommand for parsing, help and completion. The zero
// value stands for lock without a subcommand.
type subcommand struct {
	cli.Command
	name, alias, args string
	minArgs, maxArgs  int
	summary, details  string
	minor             bool // the one-line usage message omits it
}

// subcommands returns all subcommands. Parsing, help, the manual page, completion and the usage
// message all follow this table. docs/architecture.md says how to add a subcommand.
func (p *parser) subcommands() []subcommand {
	return []subcommand{{
		name: "run", args: "NAME [--] COMMAND [ARGUMENT...]", minArgs: 1, maxArgs: math.MaxInt,
		summary: "run a command while holding a lock", details: runDetails,
		Command: run.Command(p.conn, p.out, p.processGroup),
	}, {
		name: "ls", alias: "list", args: "[PATTERN]", maxArgs: 1,
		summary: "list the locks, semaphores and read-write locks in use", details: patternDetails,
		Command: inspect.List(p.conn, p.out),
	}, {
		name: "show", alias: "inspect", args: "NAME", minArgs: 1, maxArgs: 1,
		summary: "show the holders and waiters of a lock of any kind", details: kindDetails,
		Command: inspect.Show(p.conn, p.out),
	}, {
		name: "watch", args: "[PATTERN]", maxArgs: 1,
		summary: "poll locks and print their changes", details: patternDetails,
		Command: inspect.Watch(p.conn, p.out),
	}, {
		name: "break", args: "NAME", minArgs: 1, maxArgs: 1,
		summary: "revoke a lock whose holder is stuck", details: breakDetails,
		Command: inspect.Break(p.conn, p.out),
	}, {
		name: "doctor", summary: "check that a Redis server is suitable for locks",
		details: "lock doctor writes nothing without --probe. It exits with 1 if a finding is bad.",
		Command: doctor.Command(p.conn, p.out),
	}, {
		name: "completion", args: "bash|zsh|fish|pwsh", minArgs: 1, maxArgs: 1,
		summary: "print a shell completion script", Run: printCompletion, minor: true,
	}, {
		name: "man", summary: "print the manual page: lock man | man -l -", Run: p.printManual, minor: true,
	}, {
		name: "version", summary: "print the version", Run: printVersion, minor: true,
	}, {
		name: "help", alias: "h", args: "[SUBCOMMAND]", maxArgs: 2, // as in "help completion bash"
		summary: "show help", Run: p.printHelp,
	}}
}

func (p *parser) globalFlags() []cli.Flag {
	return slices.Concat(p.conn.Flags(), p.out.Flags(), p.conn.TLS.Flags(), []cli.Flag{
		cli.Bool(&p.help, "help", "h", "show help"),
		cli.Bool(&p.version, "version", "V", "print the version"),
	})
}

func (p *parser) findSubcommand(name string) (subcommand, error) {
	var listed []string
	for _, c := range p.subcommands() {
		if name != "" && (name == c.name || name == c.alias) {
			return c, nil
		}
		if !c.minor {
			listed = append(listed, c.name)
		}
	}
	// The word is not repeated, as it could be a misplaced password.
	return subcommand{}, exit.Usagef("expected a subcommand: lock [--url HOST:PORT] %s", strings.Join(listed, "|"))
}
