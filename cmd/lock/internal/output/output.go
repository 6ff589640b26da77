// Package output prints warnings and JSON, describes holders, and makes text from Redis or the user safe to print.
package output

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/lock/lock/cmd/lock/internal/cli"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/restart"
)

// Config holds the global flags that control output.
type Config struct {
	JSON     bool
	Verbatim bool // the checks for typing mistakes are off
}

// NewConfig returns the defaults, which depend on the environment.
func NewConfig() *Config {
	verbatim, _ := strconv.ParseBool(strings.TrimSpace(os.Getenv("LOCK_VERBATIM"))) // false if invalid
	return &Config{Verbatim: verbatim}
}

// Flags returns the flags that set c.
func (c *Config) Flags() []cli.Flag {
	return []cli.Flag{
		cli.Bool(&c.Verbatim, "verbatim", "", "skip the checks for mistakes (default $LOCK_VERBATIM)"),
		cli.Bool(&c.JSON, "json", "", "print JSON lines from ls, show, watch and doctor"),
	}
}

// WarnUnlessVerbatim prints warnings about something that the user may intend.
func (c *Config) WarnUnlessVerbatim(warnings ...string) {
	if c.Verbatim {
		return
	}
	for _, w := range warnings {
		Warnf("warning: %s; if that is intended, pass --verbatim", w)
	}
}

// Quote returns text from Redis as it is, or as a Go string literal if it could
// control a terminal or be mistaken for other text or several table columns.
func Quote(s string) string {
	if !utf8.ValidString(s) || s != Escape(s) || s != strings.TrimSpace(s) ||
		strings.HasPrefix(s, `"`) || strings.Contains(s, "  ") {
		return strconv.Quote(s)
	}
	return s
}

// Escape replaces unprintable characters with JSON escape sequences.
func Escape(s string) string {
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

// Redact removes passwords from a diagnostic, but keeps the placeholders.
func Redact(s string) string {
	return observe.Credentials.ReplaceAllStringFunc(s, func(match string) string {
		if placeholder.MatchString(match) {
			return match
		}
		return observe.Redact(match)
	})
}

// Warnf prints one line on standard error.
func Warnf(format string, args ...any) {
	text := withFlags(strings.TrimPrefix(fmt.Sprintf(format, args...), "lock: "))
	fmt.Fprintln(os.Stderr, "lock:", Redact(Escape(strings.ReplaceAll(text, "\n", "; "))))
}

// WithAdvice returns the text of err. For a pause, it adds the advice that a service finds in its log.
func WithAdvice(err error) string {
	if errors.Is(err, restart.ErrRestarted) {
		return err.Error() + "; " + restart.Advice
	}
	return err.Error()
}

// withFlags replaces an option in the library's advice with its flag.
func withFlags(text string) string {
	return strings.ReplaceAll(text, "WithGracePeriod(0)", "--grace-period 0")
}

// Logger returns a logger for the library that writes to standard error, except for lines about an
// outage that the command reports itself. With noWait, an outage is reported only if the command gives up.
func Logger(noWait bool) *slog.Logger { return slog.New(slog.NewTextHandler(logWriter{noWait}, nil)) }

type logWriter struct{ noWait bool }

func (w logWriter) Write(line []byte) (int, error) {
	has := func(message string) bool { return strings.Contains(string(line), `msg="`+message) }
	if has(observe.NoGrants) || (w.noWait && has(observe.StillTrying)) {
		return len(line), nil
	}
	_, err := os.Stderr.WriteString(Redact(withFlags(string(line))))
	return len(line), err
}

// PrintJSON prints v as one line. Package json alone would leave DEL and the C1
// control characters unescaped.
func PrintJSON(v any) error {
	data, err := json.Marshal(v)
	if err == nil {
		_, err = fmt.Println(Escape(string(data)))
	}
	return err
}

// Count returns "1 reader", "2 readers" and so on.
func Count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// Age returns the time since t in whole seconds, or "-" for the zero time.
func Age(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return max(0, time.Since(t)).Truncate(time.Second).String()
}
