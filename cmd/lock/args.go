package main

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/lock/lock/cmd/lock/internal/cli"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/cmd/lock/internal/exit"
	"github.com/lock/lock/cmd/lock/internal/output"
)

// dashes are what word processors and web pages make of -.
const dashes = "‐‑‒–—―−－"

var flagPattern = regexp.MustCompile(`^-(-.|\pL)`)

// A parser reads one command line. Each flag stores its value in the package that declares it.
type parser struct {
	conn          *connect.Config
	out           *output.Config
	help, version bool
	processGroup  bool // has no flag: see runMain

	args  []string        // positional arguments after the subcommand
	given map[string]bool // by long name, the flags that were given, except booleans set to false
}

// parse parses a command line. Flags take one dash or two, and may appear
// anywhere before "--" or the command that run executes.
func (p *parser) parse(args []string) (cmd subcommand, err error) {
	p.conn, p.out, p.given = connect.NewConfig(), output.NewConfig(), map[string]bool{}
	for len(args) > 0 && err == nil {
		arg := args[0]
		args = args[1:]
		atName := cmd.maxArgs > 0 && len(p.args) == 0
		atCommand := cmd.name == "run" && len(p.args) == 1
		switch word := strings.TrimSpace(arg); {
		case word == "--":
			if cmd.name != "" {
				p.args, args = append(p.args, args...), nil
			}
		case word == "-h" && len(args) > 0 && p.isHost(args[0]):
			err = p.unknownFlag(cmd, "h", false)
		case atCommand && arg == "-c" && len(args) == 1: // the line may be empty
			p.args, args = append(p.args, arg, args[0]), nil
		case flagPattern.MatchString(word):
			args, err = p.parseFlag(cmd, strings.TrimLeftFunc(arg, unicode.IsSpace), args)
		case connect.LooksLikeURL(word) && (!atName || output.Redact(word) != word):
			err = exit.Usagef("pass the server as --url URL; if this is a lock's name, put -- before it")
		case cmd.name == "":
			cmd, err = p.findSubcommand(word)
		case p.hasTypographicDash(cmd, word):
			err = exit.Usagef("an argument starts with a typographic dash: type - or -- instead")
		case atCommand:
			p.args, args = append(append(p.args, arg), args...), nil
		case (word == "help" || word == "h") && len(args)+len(p.args) == 0 && !p.expectsName():
			p.help = true
		default:
			p.args = append(p.args, arg)
		}
	}
	p.conn.PrefixIsFlag = p.isRunFlag(p.conn.Prefix)
	switch {
	case err != nil || p.version:
	case p.help && len(p.args) > 1: // as in "-h $UNSET run j cmd", where 0 would mean that cmd ran
		err = exit.Usagef("-h and --help do not run a command; to select a server, use --url")
	case p.help, cmd.name == "", cmd.name == "completion" && len(p.args) == 0:
		p.help = true
	case len(p.args) < cmd.minArgs, len(p.args) > cmd.maxArgs, cmd.minArgs > 0 && p.args[0] == "":
		err = exit.Usagef("usage: %s", cmd.synopsis())
	}
	return cmd, err
}

// isHost reports whether the argument after -h makes it redis-cli's -h HOST
// rather than a request for help.
func (p *parser) isHost(arg string) bool {
	_, err := p.findSubcommand(arg)
	return err != nil && !strings.HasPrefix(arg, "-")
}

// expectsName reports whether the flags show that a final "help" or "h" is a
// lock's name, unlike in "lock break help".
func (p *parser) expectsName() bool { return p.given["shell"] || p.given["yes"] || p.out.JSON }

// hasTypographicDash reports whether word is "--" or a flag whose dashes a word
// processor has replaced.
func (p *parser) hasTypographicDash(cmd subcommand, word string) bool {
	name, _, _ := strings.Cut(strings.TrimLeft(word, dashes+"-"), "=")
	_, known := findFlag(append(p.globalFlags(), cmd.Flags...), name)
	known = known && name != "s" && name != "x" // releases without these flags accept such a lock name
	return strings.IndexAny(word, dashes) == 0 && (known || name == "")
}

// parseFlag sets the flag arg, and returns rest without the flag's value.
func (p *parser) parseFlag(cmd subcommand, arg string, rest []string) ([]string, error) {
	name, value, hasValue := strings.Cut(strings.TrimPrefix(arg[1:], "-"), "=")
	f, ok := findFlag(append(p.globalFlags(), cmd.Flags...), strings.TrimSpace(name))
	if !ok {
		return nil, p.unknownFlag(cmd, name, strings.HasPrefix(arg, "--"))
	}
	if f.Value != "" && !hasValue {
		if len(rest) == 0 {
			return nil, exit.Usagef("missing value: use --%s %s", f.Name, f.Value)
		}
		value, rest = rest[0], rest[1:]
	}
	if err := f.Set(value); err != nil {
		return nil, exit.Usagef("--%s %v", f.Name, err)
	}
	on, _ := strconv.ParseBool(cmp.Or(value, "true")) // Set has checked a boolean
	p.given[f.Name] = on || f.Value != ""
	return rest, nil
}

// isRunFlag reports whether word is "--" or a flag that run accepts.
func (p *parser) isRunFlag(word string) bool {
	name, _, _ := strings.Cut(strings.TrimLeft(word, "-"), "=")
	run, _ := p.findSubcommand("run")
	_, known := findFlag(append(p.globalFlags(), run.Flags...), name)
	return word == "--" || (known && strings.HasPrefix(word, "-"))
}

func findFlag(flags []cli.Flag, name string) (cli.Flag, bool) {
	i := slices.IndexFunc(flags, func(f cli.Flag) bool { return name == f.Name || name == f.Short })
	if i < 0 || name == "" {
		return cli.Flag{}, false
	}
	return flags[i], true
}
