package main

import (
	"fmt"
	"regexp"
	"strconv"
)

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

// textFaults are the marks that env files, secrets, templates and word
// processors leave on a prefix or name. The certain ones come first.
var textFaults = []struct {
	pattern *regexp.Regexp
	cause   string
	certain bool
}{
	{regexp.MustCompile(`[\r\n]$`), "ends with a line break", true},
	{regexp.MustCompile(`^[\s\pZ]|[\s\pZ]$`), "starts or ends with white space", true},
	{regexp.MustCompile(`^\x{feff}`), "starts with a byte order mark", true},
	{regexp.MustCompile(`^[` + invisible + `]|[[:ascii:]][` + invisible + `]+$|\x{200b}$`),
		"starts or ends with an invisible character", true},
	{regexp.MustCompile(`^\\?[` + quotes + `].*[` + quotes + `]$`), "is in quotes", true},
	{regexp.MustCompile(`\s[#;]\s|:\s+#`), "includes a comment", true},
	{regexp.MustCompile(`^(?:LOCK_PREFIX)?=`), "includes a part of its assignment", true},
	{variablePattern, "has an unexpanded variable", true},

	{regexp.MustCompile(`(?:^|[\W_])\$[A-Za-z_]`), "may have an unexpanded variable", false},
	{regexp.MustCompile(`^[` + quotes + `]|^[^` + quotes + `]*[` + quotes + `]$`), "has a stray quote", false},
	// Some scripts and emoji need the joiners, U+200C and U+200D.
	{regexp.MustCompile(`[^ \PZ]|[^\x{200c}\x{200d}\P{Cf}]|\p{Cc}|[[:ascii:]]\p{Cf}`),
		"has an invisible character", false},
	{regexp.MustCompile(`\x{fffd}`), "is not valid UTF-8", false},
	{regexp.MustCompile(`(?:^|\w)[` + dashes + `：](?:\w|$)`), "has a typographic dash or colon", false},
	{regexp.MustCompile(`\\[nr]$`), "ends with an escaped line break", false},
	{regexp.MustCompile(`^:`), "starts with a colon, as if a variable were empty", false},
}

// textSlips returns the first fault of a prefix or name, if it has any.
func textSlips(source, text string) []slip {
	for _, f := range textFaults {
		if f.pattern.MatchString(text) {
			return []slip{{fmt.Sprintf("%s %s %s", source, quoteFirstLine(text), f.cause), f.certain}}
		}
	}
	return nil
}

var firstLinePattern = regexp.MustCompile(`^\s*[^\r\n]*[\r\n]*`)

// quoteFirstLine omits further lines, which may be the rest of an env file.
func quoteFirstLine(text string) string {
	line := firstLinePattern.FindString(text)
	if line != text {
		return strconv.Quote(line) + "..."
	}
	return strconv.Quote(line)
}
