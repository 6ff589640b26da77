package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// slip is a sign that the settings select another lock than the user meant.
// The value is never corrected, because processes that have the same slip must
// keep excluding each other, whatever their version.
type slip struct {
	cause   string
	certain bool // hardly anyone would mean it, so run refuses it
}

func suspect(format string, args ...any) slip { return slip{cause: fmt.Sprintf(format, args...)} }

// warnOfSlips prints slips, unless --verbatim is set.
func (o *options) warnOfSlips(slips []slip) {
	if o.verbatim {
		return
	}
	for _, s := range slips {
		warnf("warning: %s; if that is intended, pass --verbatim", s.cause)
	}
}

// checkRunSlips returns a usage error for the certain slips, or else warns of
// the others.
func (o *options) checkRunSlips() error {
	slips := slices.Concat(o.settingSlips(), o.nameSlips(), o.commandSlips())
	var causes []string
	for _, s := range slips {
		if s.certain && !o.verbatim {
			causes = append(causes, s.cause)
		}
	}
	if len(causes) > 0 {
		return usagef("%s, so this may be the wrong lock; correct that, or pass --verbatim",
			strings.Join(causes, " and "))
	}
	o.warnOfSlips(slips)
	return nil
}

// settingSlips checks the settings that all subcommands share.
func (o *options) settingSlips() []slip { return append(o.urlSlips(), o.prefixSlips()...) }

func (o *options) prefixSlips() []slip {
	source := "LOCK_PREFIX"
	_, set := os.LookupEnv(source)
	if o.given["prefix"] {
		source, set = "--prefix", true
	}
	unused := o.keys && o.gracePeriod == 0 // a grace period keeps its state under the prefix
	switch {
	case unused && o.given["prefix"] && o.prefix != "":
		return []slip{suspect("--prefix is not added to a key given with --keys")}
	case unused:
		return nil
	case !set:
		return misspeltVariables("LOCK_PREFIX", "LOCK_KEY_PREFIX", "REDIS_LOCK_PREFIX")
	case o.prefix == "":
		return []slip{suspect("%s is empty", source)}
	case o.given["prefix"] && o.isFlag(o.prefix): // as in --prefix $UNSET -n
		return []slip{{"--prefix has no value, and took the option after it for one", true}}
	}
	return textSlips(source, o.prefix)
}

// isFlag reports whether word is "--" or a flag of run.
func (o *options) isFlag(word string) bool {
	name, _, _ := strings.Cut(strings.TrimLeft(word, "-"), "=")
	_, known := findFlag(append(o.globalFlags(), o.runFlags()...), name)
	return word == "--" || (known && strings.HasPrefix(word, "-"))
}

// misspeltVariables finds the variables that may be meant as want, which is not
// set. Aliases are names that other programs use for it.
func misspeltVariables(want string, aliases ...string) (slips []slip) {
	for _, entry := range os.Environ() {
		name, _, _ := strings.Cut(entry, "=")
		bare := strings.TrimPrefix(trimInvisible(name), "export ")
		if similar(bare, want) || slices.Contains(aliases, bare) {
			slips = append(slips, slip{fmt.Sprintf("%q is set, but only %s is read", name, want), bare == want})
		}
	}
	return slips
}

var invisibleEnds = regexp.MustCompile(`^[` + invisible + `]+|[` + invisible + `]+$`)

func trimInvisible(s string) string { return invisibleEnds.ReplaceAllString(s, "") }

// nameSlips checks the name that run is to lock. None is certain, because a script
// may derive the name from data, such as a file name.
func (o *options) nameSlips() []slip {
	name := o.args[0]
	if slips := textSlips("the name", name); slips != nil {
		return []slip{{cause: slips[0].cause}}
	}
	switch {
	case strings.HasSuffix(name, ":"), strings.HasSuffix(name, "-"):
		return []slip{suspect("the name %q ends with a separator, as if a variable were empty", name)}
	case !o.keys && strings.HasPrefix(name, o.prefix+"lock:"):
		return []slip{suspect("the name %q looks like a complete key, which needs --keys", name)}
	}
	return nil
}

// commandSlips finds arguments of run on the wrong side of the command's start.
func (o *options) commandSlips() []slip {
	name, argv := o.args[0], o.args[1:]
	switch {
	case len(argv) == 0 || argv[0] == "--":
	case o.separator == 0: // as in "run $UNSET -- nice ./job"
		if _, err := exec.LookPath(name); err == nil && name != filepath.Base(argv[0]) {
			return []slip{suspect("no name precedes --, so the program %q is taken as the name", name)}
		}
	case o.separator < 0:
		for i := 1; i < len(argv); i++ {
			flag, _, _ := strings.Cut(argv[i], "=")
			if selectingFlag.MatchString(strings.Join(argv[i:min(i+2, len(argv))], "=")) && !o.given[flag[2:]] {
				return []slip{suspect("%s follows the command, so it goes to the command, not to lock", flag)}
			}
		}
	}
	return nil
}

// selectingFlag matches a flag that decides which lock is taken, with its value.
var selectingFlag = regexp.MustCompile(
	`^--(?:(?:prefix|keys|permits|shared|exclusive)(?:=|$)|url=(?:rediss?://|[\w.-]+:\d+$))`)
