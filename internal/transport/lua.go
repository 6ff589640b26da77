package transport

import (
	"io/fs"
	"path"
	"strings"
)

// LoadLua returns a Lua file as it is sent to Redis. It panics if a file is
// missing, as the files are embedded.
//
// A line "--@include file" is replaced by that file, unless it is already
// included. The path is relative to the including file. Included code is joined
// into one line, so a line number in an error from Redis is that of the named
// file: either the failing statement or the include that contains it.
//
// Comments and indentation are removed. The text is not parsed, so files must
// not contain block comments, multi-line strings, or "--" inside a string.
func LoadLua(files fs.FS, name string) string {
	return strings.Join(expandLua(files, name, map[string]bool{}), "\n")
}

// LoadLuaPrelude is LoadLua for code that is passed to Script.WithPrelude. The
// result has no line breaks, so the script keeps its line numbers.
func LoadLuaPrelude(files fs.FS, name string) string {
	return oneLine(expandLua(files, name, map[string]bool{}))
}

// expandLua returns the code of each line of a file, or nil if it was seen.
func expandLua(files fs.FS, name string, seen map[string]bool) []string {
	if seen[name] {
		return nil
	}
	seen[name] = true
	text, err := fs.ReadFile(files, name)
	if err != nil {
		panic(err)
	}
	var lines []string
	for line := range strings.Lines(string(text)) {
		code, _, _ := strings.Cut(line, "--")
		if included, ok := strings.CutPrefix(line, "--@include "); ok {
			included = path.Join(path.Dir(name), strings.TrimSpace(included))
			code = oneLine(expandLua(files, included, seen))
		}
		lines = append(lines, strings.TrimSpace(code))
	}
	return lines
}

// oneLine joins the lines that are not empty, with a space after each.
func oneLine(lines []string) string {
	var b strings.Builder
	for _, line := range lines {
		if line != "" {
			b.WriteString(line)
			b.WriteByte(' ')
		}
	}
	return b.String()
}
