package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/restart"
)

// quote returns text from Redis as it is, or as a Go string literal if it could
// control a terminal or be mistaken for other text or several table columns.
func quote(s string) string {
	if !utf8.ValidString(s) || s != escape(s) || s != strings.TrimSpace(s) ||
		strings.HasPrefix(s, `"`) || strings.Contains(s, "  ") {
		return strconv.Quote(s)
	}
	return s
}

// escape replaces unprintable characters with JSON escape sequences.
func escape(s string) string {
	var b strings.Builder
	for _, r := range s {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}

// placeholder matches the credentials of the sample URLs in hints.
var placeholder = regexp.MustCompile(`^(://(USER)?:PASSWORD@|password=PASSWORD'?[;:]?)$`)

// redact removes passwords from a diagnostic, but keeps the placeholders.
func redact(s string) string {
	return observe.Credentials.ReplaceAllStringFunc(s, func(match string) string {
		if placeholder.MatchString(match) {
			return match
		}
		return observe.Redact(match)
	})
}

// warnf prints one line on standard error.
func warnf(format string, args ...any) {
	text := withFlags(strings.TrimPrefix(fmt.Sprintf(format, args...), "lock: "))
	fmt.Fprintln(os.Stderr, "lock:", redact(escape(strings.ReplaceAll(text, "\n", "; "))))
}

// withAdvice returns the text of err. For a pause, it adds the advice that a service finds in its log.
func withAdvice(err error) string {
	if errors.Is(err, restart.ErrRestarted) {
		return err.Error() + "; " + restart.Advice
	}
	return err.Error()
}

// withFlags replaces an option in the library's advice with its flag.
func withFlags(text string) string {
	return strings.ReplaceAll(text, "WithGracePeriod(0)", "--grace-period 0")
}

// logWriter writes the library's log lines to standard error, except those about
// an outage that the command reports itself.
type logWriter struct {
	noWait bool // the command reports an outage only if it gives up
}

func (w logWriter) Write(line []byte) (int, error) {
	has := func(message string) bool { return strings.Contains(string(line), `msg="`+message) }
	if has(observe.NoGrants) || (w.noWait && has(observe.StillTrying)) {
		return len(line), nil
	}
	_, err := os.Stderr.WriteString(redact(withFlags(string(line))))
	return len(line), err
}

// printJSON prints v as one line. Package json alone would leave DEL and the C1
// control characters unescaped.
func printJSON[T jsonEntry | finding](v T) error {
	data, err := json.Marshal(v)
	if err == nil {
		_, err = fmt.Println(escape(string(data)))
	}
	return err
}
