package main

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"github.com/lock/lock/cmd/lock/internal/exit"
)

// unknownFlag returns the usage error for a flag that cmd lacks. long reports
// whether it had two dashes.
func (p *parser) unknownFlag(cmd subcommand, name string, long bool) error {
	if i := strings.IndexFunc(name, unicode.IsSpace); i >= 0 {
		name = name[:i]
		if f, ok := findFlag(append(p.globalFlags(), cmd.Flags...), name); ok {
			return exit.Usagef("--%s and what follows it are one argument: separate them with a plain, unquoted space",
				f.Name)
		}
	}
	name, _, _ = strings.Cut(name, ":") // it may be --pass:PASSWORD
	hint := cmp.Or(p.flagOwners(cmd, name), foreignFlag(name))
	switch {
	case len(name) <= 1:
	case long:
		name = "-" + name
	default:
		name = string([]rune(name)[0]) + "..." // it may be -aPASSWORD
		hint = cmp.Or(hint, "separate options and values with spaces, as in -n -E 0")
	}
	return exit.Usagef("unexpected option -%s: %s", name, cmp.Or(hint, "see lock help"))
}

// flagOwners names the subcommands that have a flag, or returns "".
func (p *parser) flagOwners(cmd subcommand, name string) string {
	switch _, selects := findFlag(cmd.Flags, "read-write"); {
	case cmd.name == "run" && name == "semaphore":
		return "use --permits N"
	case cmd.name == "run" && name == "read-write":
		return "use --shared or --exclusive"
	case selects && slices.Contains([]string{"shared", "s", "exclusive", "x"}, name):
		return "use --read-write"
	}
	var owners []string
	for _, c := range p.subcommands() {
		if _, ok := findFlag(c.Flags, name); ok {
			owners = append(owners, "lock "+c.name)
		}
	}
	if owners == nil {
		return ""
	}
	hint := "it belongs after " + strings.Join(owners, " or ")
	if other := foreignFlag(name); other != "" {
		hint += "; " + other
	}
	return hint
}

// foreignFlag returns the equivalent of a flag of redis-cli or flock, or "".
func foreignFlag(name string) string {
	switch name {
	case "h", "host", "port", "db":
		return "use --url redis://HOST:PORT/DB"
	case "p":
		return "use --url redis://HOST:PORT/DB, or --prefix"
	case "n":
		return "for a database, use --url redis://HOST:PORT/DB"
	case "c":
		return "for a cluster, use --cluster"
	case "a", "pass", "password", "user":
		return "put the user and password in REDIS_URL; see lock help"
	case "v":
		return "use --verbose with lock run, or --version"
	case "e":
		return "use --exclusive"
	case "w", "timeout", "nb", "nonblock", "nowait":
		return "use --wait TIME, or -n not to wait"
	}
	return ""
}
