// Package holder is about what the value of a lock tells of who holds it. The value is a token, and behind it, if the holder has used
// lock.WithOwner, a space, since when it holds the lock in seconds since 1970, a space, and the owner's text. Directly behind the token there may
// be a mark: ":done" after Once, ":kept" under WithMinHold, and ":broken" where somebody has broken it; then the reason
// stands at the end, behind a line break. The scripts of package lock write such values, too.
package schema

import (
	"crypto/sha1" // what Redis names holders by
	"encoding/hex"
	"errors"
	"os"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/lock/lock/driver"
)

// longest is how long the text of an owner or a reason may be, in bytes.
const longest = 200

// CheckText returns an error unless text can stand in a value.
func CheckText(text string) error {
	switch {
	case len(text) > longest:
		return errors.New("text of more than 200 bytes")
	case !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }):
		return errors.New("text that can't be printed")
	}
	return nil
}

// OwnerSuffix returns what is written behind the token of an owner who takes the lock now; nothing for an empty one.
func OwnerSuffix(owner string) string {
	if owner == "" {
		return ""
	}
	b := make([]byte, 0, 64)
	b = strconv.AppendInt(append(b, ' '), time.Now().Unix(), 10)
	return string(append(append(b, ' '), owner...))
}

// ParseOwnerSuffix returns the owner from what is behind a token and its mark, and since when it holds the lock. Both are zero if nothing is there.
func ParseOwnerSuffix(text string) (owner string, since time.Time) {
	if text == "" {
		return "", time.Time{}
	}
	seconds, owner, ok := strings.Cut(strings.TrimPrefix(text, " "), " ")
	n, err := strconv.ParseInt(seconds, 10, 64)
	if !ok || err != nil {
		return "", time.Time{}
	}
	owner, _, _ = strings.Cut(owner, "\n")
	return owner, time.Unix(n, 0)
}

// ours matches the values that this library writes.
var ours = regexp.MustCompile(`^([0-9a-f]{8}-[0-9a-f]{4}-[48][0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12})(:done|:kept|:broken|)( [^\n]*)?(\n.*)?$`)

// ParseValue returns what the value of a lock tells, and what a release has to give as its token.
func ParseValue(value string) (i driver.Info, token string) {
	parts := ours.FindStringSubmatch(value)
	if parts == nil {
		before, reason, broken := strings.Cut(value, ":broken\n")
		return driver.Info{Held: true, Foreign: true, Broken: broken, Reason: reason, Token: TokenHash(before)}, value
	}
	token = parts[1]
	i.Kept = parts[2] == ":done" || parts[2] == ":kept"
	i.Held, i.Broken, i.Token = !i.Kept, parts[2] == ":broken", TokenHash(token)
	if i.Kept {
		token += parts[2]
	}
	i.Owner, i.Since = ParseOwnerSuffix(parts[3])
	i.Reason = strings.TrimPrefix(parts[4], "\n")
	return i, token
}

// TokenHash is what a holder is called by, as tokens are told to nobody.
func TokenHash(token string) string {
	sum := sha1.Sum([]byte(token))
	return hex.EncodeToString(sum[:8])
}

// ProcessOwner returns a text for this process: the host's name, the process id, and the version of the main module, if it has one.
func ProcessOwner() string {
	host, _ := os.Hostname()
	text := host + "/" + strconv.Itoa(os.Getpid())
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		text += " " + info.Main.Version
	}
	return text
}
