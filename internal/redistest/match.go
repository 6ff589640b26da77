package redistest

import (
	"slices"
	"strings"
)

// Match selects the commands that a [Rule] applies to. args is the command as
// sent, including its name.
type Match func(args []string) bool

// Any matches every command outside the connection handshake (HELLO, AUTH,
// SELECT, READONLY and CLIENT), so a rule for the first command applies to the
// first that the test sends. To fail a handshake, name its command with [Cmd].
func Any() Match {
	return func(args []string) bool {
		return !slices.Contains([]string{"HELLO", "AUTH", "SELECT", "READONLY", "CLIENT"}, verb(args))
	}
}

// Cmd matches commands by name, ignoring case: Cmd("SET", "GET").
func Cmd(names ...string) Match {
	return func(args []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, verb(args)) })
	}
}

// Arg matches commands with an argument equal to arg, a key for example.
func Arg(arg string) Match {
	return func(args []string) bool { return len(args) > 0 && slices.Contains(args[1:], arg) }
}

// All matches the commands that all of ms match.
func All(ms ...Match) Match {
	return func(args []string) bool {
		return !slices.ContainsFunc(ms, func(m Match) bool { return !m(args) })
	}
}

// Not matches the commands that m does not.
func Not(m Match) Match {
	return func(args []string) bool { return !m(args) }
}

func verb(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return strings.ToUpper(args[0])
}
