package schema

import (
	"crypto/fips140"
	"crypto/sha1" // the hash that Lua scripts can compute
	"encoding/hex"
	"os"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/lock/lock/driver"
)

// OwnerSuffix returns the text that follows the token when owner acquires a
// lock now, or "" if owner is empty.
func OwnerSuffix(owner string) string {
	if owner == "" {
		return ""
	}
	return " " + strconv.FormatInt(time.Now().Unix(), 10) + " " + owner
}

// ParseOwnerSuffix returns the owner and the time of acquisition from the text
// that follows a token and its mark. Both are zero if the text is empty or
// malformed.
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

// The marks that can follow a token.
const (
	markBroken = ":broken" // after Break, which also adds the reason
	markDone   = ":done"   // after Once
	markKept   = ":kept"   // under WithMinHold
)

// valuePattern matches the values that this library and its scripts write:
//
//	<token>[<mark>][ <since> <owner>][\n<reason>]
//
// WithOwner adds the owner and since, the time of acquisition in Unix seconds.
var valuePattern = regexp.MustCompile(
	`^([0-9a-f]{8}-[0-9a-f]{4}-[48][0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12})` +
		`(:done|:kept|:broken|)( \d+ [^\n]*)?(\n.*)?$`)

// claimPattern is valuePattern for a claim with its caller's token. Without the
// owner, such a value cannot be told from another library's.
var claimPattern = regexp.MustCompile(`^([^ \n]+?)(:broken|)( \d{9,} [^\n]*)(\n.*)?$`)

// ParseValue decodes the value of a lock key. It also returns the token that
// releases the lock.
func ParseValue(value string) (i driver.Info, token string) {
	parts := valuePattern.FindStringSubmatch(value)
	if parts == nil {
		parts = claimPattern.FindStringSubmatch(value)
	}
	if parts == nil {
		before, reason, broken := strings.Cut(value, markBroken+"\n")
		return driver.Info{
			Held: true, Foreign: true, Broken: broken, Reason: reason, Token: TokenHash(before),
		}, value
	}
	token = parts[1]
	i.Kept = parts[2] == markDone || parts[2] == markKept
	i.Held, i.Broken, i.Token = !i.Kept, parts[2] == markBroken, TokenHash(token)
	if i.Kept {
		token += parts[2]
	}
	i.Owner, i.Since = ParseOwnerSuffix(parts[3])
	i.Reason = strings.TrimPrefix(parts[4], "\n")
	return i, token
}

// TokenHash identifies a holder without revealing its token.
func TokenHash(token string) string {
	var sum [sha1.Size]byte
	fips140.WithoutEnforcement(func() { sum = sha1.Sum([]byte(token)) }) // it must equal the scripts' hash
	return hex.EncodeToString(sum[:8])
}

// ProcessOwner describes this process by host name, process ID and, if known,
// the version of the main module.
func ProcessOwner() string {
	host, _ := os.Hostname()
	text := host + "/" + strconv.Itoa(os.Getpid())
	info, ok := debug.ReadBuildInfo()
	if ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		text += " " + info.Main.Version
	}
	return text
}
