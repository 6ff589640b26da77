package connect

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lock/lock/cmd/lock/internal/exit"
)

// The checks in this file find typing mistakes that select another lock than
// the user meant. They never correct a value, because processes that share a
// mistake must keep excluding each other, whatever their version.

// Contents of character classes.
const (
	quotes    = "\"'`‘’‚“”„«»"
	invisible = `\pZ\p{Cc}\p{Cf}`
)

// variablePattern matches ${NAME}, $(NAME), $NAME, %NAME% and {{ name }}, but
// neither Outer$Inner nor percent-encoding.
var variablePattern = regexp.MustCompile(
	`\$\{\w[^}]*\}|\$\(\w[^)]*\)|(?:^|[\W_])\$[A-Z][A-Z\d_]+\b|%[A-Z_]{3}\w*%|\{\{ *[\w.][^{}]*\}\}`)

// fault is a pattern that shows a mistake, and the words that describe it.
type fault struct {
	pattern *regexp.Regexp
	cause   string
}

// nameFaults are the mistakes that nobody can see. Any visible text is a valid
// name, because a script may derive the name from data.
var nameFaults = []fault{
	{regexp.MustCompile(`[\r\n]$`), "ends with a line break"},
	{regexp.MustCompile(`^[\s\pZ]|[\s\pZ]$`), "starts or ends with white space"},
	{regexp.MustCompile(`^\x{feff}`), "starts with a byte order mark"},
	{regexp.MustCompile(`^[` + invisible + `]|[[:ascii:]][` + invisible + `]+$|\x{200b}$`),
		"starts or ends with an invisible character"},
}

// prefixFaults adds the traces that env files and templates leave on a setting.
var prefixFaults = slices.Concat(nameFaults, []fault{
	{regexp.MustCompile(`^\\?[` + quotes + `].*[` + quotes + `]$`), "is in quotes"},
	{regexp.MustCompile(`\s[#;]\s|:\s+#`), "includes a comment"},
	{regexp.MustCompile(`^(?:LOCK_PREFIX)?=`), "includes a part of its assignment"},
	{variablePattern, "has an unexpanded variable"},
})

// findFault describes the first of faults that text has, if it has any.
func findFault(faults []fault, source, text string) []string {
	for _, f := range faults {
		if f.pattern.MatchString(text) {
			return []string{fmt.Sprintf("%s %s %s", source, quoteFirstLine(text), f.cause)}
		}
	}
	return nil
}

// NameMistakes describes the mistake in a lock's name, if it has one.
func NameMistakes(name string) []string { return findFault(nameFaults, "the name", name) }

// RequireAddress returns a usage error unless the user has named every server. If run fell back
// on the default address, each machine with a Redis of its own would get the lock and run the job.
func (c *Config) RequireAddress() error {
	missing := func(cause string) error {
		return exit.Usagef("lock run needs the address of Redis, but %s; set REDIS_URL=redis://HOST:6379 or pass "+
			"--url HOST:6379; for a server on this machine, use REDIS_URL=redis://%s", cause, defaultAddress)
	}
	switch value, set := os.LookupEnv("REDIS_URL"); {
	case len(c.urls) > 0 || value != "":
	case set:
		return missing("REDIS_URL is empty")
	default:
		return missing(cmp.Or(strings.Join(mangledVariables("REDIS_URL"), " and "), "REDIS_URL is not set"))
	}
	for i, text := range c.urlTexts() {
		// go-redis also takes redis://$UNSET:6379 for localhost.
		if u, ok := parseURL(text); ok && u.Hostname() == "" && strings.HasPrefix(u.Scheme, "redis") {
			return missing(c.urlSource(i) + " has no host")
		}
	}
	return nil
}

// Mistakes checks the settings for the subcommands that only warn of a mistake.
func (c *Config) Mistakes() []string {
	if c.Keys {
		return c.urlMistakes()
	}
	return append(c.urlMistakes(), c.PrefixMistakes()...)
}

func (c *Config) urlMistakes() []string {
	switch value, set := os.LookupEnv("REDIS_URL"); {
	case len(c.urls) > 0 || value != "":
		return nil
	case set:
		return []string{"REDIS_URL is empty, which selects " + defaultAddress}
	default:
		return mangledVariables("REDIS_URL")
	}
}

// PrefixMistakes describes the mistakes in --prefix or LOCK_PREFIX.
func (c *Config) PrefixMistakes() []string {
	switch _, set := os.LookupEnv("LOCK_PREFIX"); {
	case c.PrefixGiven && c.PrefixIsFlag: // as in --prefix $UNSET -n
		return []string{"--prefix has no value and has consumed the next option"}
	case c.PrefixGiven:
		return findFault(prefixFaults, "--prefix", c.Prefix)
	case set:
		return findFault(prefixFaults, "LOCK_PREFIX", c.Prefix)
	default:
		return mangledVariables("LOCK_PREFIX")
	}
}

// mangledVariables finds the variables whose names would be want, had an env
// file not added "export " or invisible characters.
func mangledVariables(want string) (mistakes []string) {
	for _, entry := range os.Environ() {
		name, _, _ := strings.Cut(entry, "=")
		if strings.TrimPrefix(TrimInvisible(name), "export ") == want {
			mistakes = append(mistakes, fmt.Sprintf("%q is set, but only %s is read", name, want))
		}
	}
	return mistakes
}

var invisibleEnds = regexp.MustCompile(`^[` + invisible + `]+|[` + invisible + `]+$`)

// TrimInvisible removes white space and invisible characters from both ends of s.
func TrimInvisible(s string) string { return invisibleEnds.ReplaceAllString(s, "") }

var firstLinePattern = regexp.MustCompile(`^\s*[^\r\n]*[\r\n]*`)

// quoteFirstLine omits further lines, which may be the rest of an env file.
func quoteFirstLine(text string) string {
	line := firstLinePattern.FindString(text)
	if line != text {
		return strconv.Quote(line) + "..."
	}
	return strconv.Quote(line)
}
