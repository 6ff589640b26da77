// Package script loads embedded Lua files as they are sent to Redis.
package script

import (
	"crypto/fips140"
	"crypto/sha1" // Redis identifies scripts by SHA-1
	"encoding/hex"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"
)

// Script is a Lua script and its SHA-1, both stored as command arguments.
type Script struct{ text, sha any }

// names maps the text and the hash of every Script to its name.
var names sync.Map

// replicateEffects begins the first line of every script. Redis 6.2 can be set to
// replicate whole scripts, and would then refuse a write after INFO or TIME. Some compatible
// servers have the function, but raise an error for it.
const replicateEffects = "pcall(redis.replicate_commands);"

// Load returns the script lua/name.lua. Each file is read from the first of
// sources that has it. Load panics if there is none, as the files are embedded.
//
// A line "--@include file" is replaced by that file, unless it is already
// included. The path is relative to the including file. Included code is joined
// into one line, so a line number in an error from Redis is that of the named
// file: either the failing statement or the include that contains it.
//
// Comments and indentation are removed. The text is not parsed, so files must
// not contain block comments, multi-line strings, or "--" inside a string.
func Load(name string, sources ...fs.FS) *Script {
	text := replicateEffects + strings.Join(expand(sources, "lua/"+name+".lua", map[string]bool{}), "\n")
	var sum [sha1.Size]byte
	fips140.WithoutEnforcement(func() { sum = sha1.Sum([]byte(text)) }) // a name, which protects nothing
	s := &Script{text: text, sha: hex.EncodeToString(sum[:])}
	names.Store(s.text, name)
	names.Store(s.sha, name)
	return s
}

// expand returns the code of each line of a file, or nil if it was seen.
func expand(sources []fs.FS, file string, seen map[string]bool) (lines []string) {
	if seen[file] {
		return nil
	}
	seen[file] = true
	for line := range strings.Lines(read(sources, file)) {
		code, _, _ := strings.Cut(line, "--")
		if included, ok := strings.CutPrefix(line, "--@include "); ok {
			included = path.Join(path.Dir(file), strings.TrimSpace(included))
			code = strings.Join(slices.DeleteFunc(expand(sources, included, seen), isEmpty), " ")
		}
		lines = append(lines, strings.TrimSpace(code))
	}
	return lines
}

func isEmpty(line string) bool { return line == "" }

func read(sources []fs.FS, file string) string {
	for _, source := range sources {
		if text, err := fs.ReadFile(source, file); err == nil {
			return string(text)
		}
	}
	panic("lock: missing script " + file)
}

// AppendCommand appends the first two arguments of an EVAL or EVALSHA of s.
func (s *Script) AppendCommand(args []any, byText bool) []any {
	if byText {
		return append(args, "eval", s.text)
	}
	return append(args, "evalsha", s.sha)
}

// NameOf returns the name of the Script with the given text or hash, or "".
func NameOf(script string) string {
	found, _ := names.Load(script)
	name, _ := found.(string)
	return name
}
