package mutants

import (
	"flag"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	part      = flag.String("part", "0/1", "the part of the mutants to try: the first is 0/N")
	onlyFiles = flag.String("files", ".",
		"try only the mutants of these comma-separated files and directories, relative to the repository's root")
)

// selected returns the mutants that the flags select, and fails if there are none.
func selected(t *testing.T) (mutants []Mutant) {
	t.Helper()
	var this, parts int
	_, err := fmt.Sscanf(*part, "%d/%d", &this, &parts)
	require.NoError(t, err, "-part")
	require.Positive(t, parts, "-part")
	paths := strings.Split(*onlyFiles, ",")
	for _, p := range paths {
		require.NotEmpty(t, p, "-files has an empty path")
		_, err := os.Stat(filepath.Join(library(t), p))
		require.NoError(t, err, "-files")
	}
	for i, m := range All {
		if i%parts == this && slices.ContainsFunc(paths, m.touches) {
			mutants = append(mutants, m)
		}
	}
	require.NotEmpty(t, mutants, "-files and -part select no mutant")
	return mutants
}

// touches reports whether m edits the file p, or a file below the directory p.
func (m *Mutant) touches(p string) bool {
	p = path.Clean(p)
	return slices.ContainsFunc(m.All(), func(e Edit) bool {
		return p == "." || e.File == p || strings.HasPrefix(e.File, p+"/")
	})
}

func TestFilesMatchWholePathElements(t *testing.T) {
	m := Mutant{Edits: []Edit{{File: "redlock/fence.go"}, {File: "lua/lib/ttl.lua"}}}
	for _, p := range []string{".", "redlock/fence.go", "./redlock/", "lua"} {
		require.True(t, m.touches(p), p)
	}
	for _, p := range []string{"fence.go", "red", "lib", "rwlock/lua"} {
		require.False(t, m.touches(p), p)
	}
}
