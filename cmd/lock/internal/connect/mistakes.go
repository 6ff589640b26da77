package main

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The checks in this file find typing mistakes that select another lock than
// the user meant. They never correct a value, because processes that share a
// mistake must keep excluding each other, whatever their version.

// Contents of character classes.
const (
	quotes    = "\"'`‘’‚“”„«»"
	invisible = `\pZ\p{Cc}\p{Cf}`
	dashes    = "‐‑‒–—―−－" // what word processors and web pages make of -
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

// warnUnlessVerbatim prints warnings about something that the user may intend.
func (o *options) warnUnlessVerbatim(warnings ...string) {
	if o.verbatim {
		return
	}
	for _, w := range warnings {
		warnf("warning: %s; if that is intended, pass --verbatim", w)
	}
}

// checkRunMistakes returns a usage error for a mistake in the settings, and
// warns of one in the name.
func (o *options) checkRunMistakes() error {
	if err := o.requireAddress(); err != nil {
		return err
	}
	if mistakes := o.prefixMistakes(); len(mistakes) > 0 && !o.verbatim {
		return usagef("%s, so this may be the wrong lock; correct the setting, or pass --verbatim",
			strings.Join(mistakes, " and "))
	}
	if !o.usesPrefix() && o.given["prefix"] && o.prefix != "" {
		o.warnUnlessVerbatim("--prefix is not added to a key given with --keys")
	}
	o.warnUnlessVerbatim(findFault(nameFaults, "the name", o.args[0])...)
	return nil
}

// requireAddress returns a usage error unless the user has named every server. If run fell back
// on the default address, each machine with a Redis of its own would get the lock and run the job.
func (o *options) requireAddress() error {
	missing := func(cause string) error {
		return usagef("lock run needs the address of Redis, but %s; set REDIS_URL=redis://HOST:6379 or pass "+
			"--url HOST:6379; for a server on this machine, use REDIS_URL=redis://%s", cause, defaultAddress)
	}
	switch value, set := os.LookupEnv("REDIS_URL"); {
	case len(o.urls) > 0 || value != "":
	case set:
		return missing("REDIS_URL is empty")
	default:
		return missing(cmp.Or(strings.Join(mangledVariables("REDIS_URL"), " and "), "REDIS_URL is not set"))
	}
	for i, text := range o.urlTexts() {
		// go-redis also takes redis://$UNSET:6379 for localhost.
		if u, ok := parseURL(text); ok && u.Hostname() == "" && strings.HasPrefix(u.Scheme, "redis") {
			return missing(o.urlSource(i) + " has no host")
		}
	}
	return nil
}

// settingMistakes checks the settings for the subcommands that only warn of a mistake.
func (o *options) settingMistakes() []string { return append(o.urlMistakes(), o.prefixMistakes()...) }

func (o *options) urlMistakes() []string {
	switch value, set := os.LookupEnv("REDIS_URL"); {
	case len(o.urls) > 0 || value != "":
		return nil
	case set:
		return []string{"REDIS_URL is empty, which selects " + defaultAddress}
	default:
		return mangledVariables("REDIS_URL")
	}
}

// usesPrefix reports whether any key has the prefix. With --keys, only the key
// of a grace period does.
func (o *options) usesPrefix() bool { return !o.keys || o.gracePeriod > 0 }

func (o *options) prefixMistakes() []string {
	switch _, set := os.LookupEnv("LOCK_PREFIX"); {
	case !o.usesPrefix():
		return nil
	case o.given["prefix"] && o.isFlag(o.prefix): // as in --prefix $UNSET -n
		return []string{"--prefix has no value and has consumed the next option"}
	case o.given["prefix"]:
		return findFault(prefixFaults, "--prefix", o.prefix)
	case set:
		return findFault(prefixFaults, "LOCK_PREFIX", o.prefix)
	default:
		return mangledVariables("LOCK_PREFIX")
	}
}

// isFlag reports whether word is "--" or a flag of run.
func (o *options) isFlag(word string) bool {
	name, _, _ := strings.Cut(strings.TrimLeft(word, "-"), "=")
	_, known := findFlag(append(o.globalFlags(), o.runFlags()...), name)
	return word == "--" || (known && strings.HasPrefix(word, "-"))
}

// mangledVariables finds the variables whose names would be want, had an env
// file not added "export " or invisible characters.
func mangledVariables(want string) (mistakes []string) {
	for _, entry := range os.Environ() {
		name, _, _ := strings.Cut(entry, "=")
		if strings.TrimPrefix(trimInvisible(name), "export ") == want {
			mistakes = append(mistakes, fmt.Sprintf("%q is set, but only %s is read", name, want))
		}
	}
	return mistakes
}

var invisibleEnds = regexp.MustCompile(`^[` + invisible + `]+|[` + invisible + `]+$`)

func trimInvisible(s string) string { return invisibleEnds.ReplaceAllString(s, "") }

var firstLinePattern = regexp.MustCompile(`^\s*[^\r\n]*[\r\n]*`)

// quoteFirstLine omits further lines, which may be the rest of an env file.
func quoteFirstLine(text string) string {
	line := firstLinePattern.FindString(text)
	if line != text {
		return strconv.Quote(line) + "..."
	}
	return strconv.Quote(line)
}
