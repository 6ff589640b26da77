// Package cli has the types with which a package declares a subcommand and its flags.
//
// The standard flag package is not used because it stops at the first positional
// argument, and its errors repeat values, including passwords.
package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// A Command is the code of a subcommand. Run is called once, after the parser has set
// the flags, with the positional arguments. Its error decides the exit status.
type Command struct {
	Flags []Flag
	Run   func(ctx context.Context, args []string) error
}

// A Flag describes a flag for parsing, help and completion.
type Flag struct {
	Name, Short string // without dashes; Short may be empty
	Value       string // the value's name in help; empty for a boolean
	Usage       string
	Set         func(string) error // its error follows the flag's name, and must not repeat the value
}

// Record returns f, changed to set *given when the flag is passed.
func (f Flag) Record(given *bool) Flag {
	return Func(f.Name, f.Short, f.Value, f.Usage, func(s string) error {
		*given = true
		return f.Set(s)
	})
}

// Func returns a flag that passes its value to set.
func Func(name, short, value, usage string, set func(string) error) Flag {
	return Flag{name, short, value, usage, set}
}

// String returns a flag that accepts any text.
func String(p *string, name, short, value, usage string) Flag {
	return Func(name, short, value, usage, func(s string) error {
		*p = s
		return nil
	})
}

// Bool returns a flag that needs no value.
func Bool(p *bool, name, short, usage string) Flag {
	return Func(name, short, "", usage, func(s string) (err error) {
		if *p, err = strconv.ParseBool(cmp.Or(s, "true")); err != nil {
			return errors.New("must be true or false")
		}
		return nil
	})
}

// Duration returns a flag that accepts a Go duration, or a number of seconds as flock does.
func Duration(p *time.Duration, name, usage string) Flag {
	return Func(name, "", "TIME", usage, func(s string) (err error) {
		if s = strings.TrimSpace(s); strings.Trim(s, "0123456789.") == "" {
			s += "s"
		}
		if *p, err = time.ParseDuration(s); err != nil || *p < 0 {
			return errors.New("must be a time such as 30s, 1.5s, 5m or 24h")
		}
		return nil
	})
}

// SetInt returns a function for Func that accepts a number from low to high.
func SetInt(p *int, low, high int64) func(string) error {
	return func(s string) error {
		n, err := strconv.ParseInt(strings.TrimSpace(s), 0, 64)
		if err != nil || n < low || n > high {
			return fmt.Errorf("must be a number from %d to %d", low, high)
		}
		*p = int(n)
		return nil
	}
}
