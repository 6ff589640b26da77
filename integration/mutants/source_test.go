package mutants

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestMutantsMatchSource compares text and builds nothing. Subtest names exist
// only at run time, so TestMutantTestsPassOnOriginal checks those.
func TestMutantsMatchSource(t *testing.T) {
	names, declared := map[string]bool{}, map[string][]string{}
	for _, m := range All {
		require.False(t, names[m.Name], "duplicate name: %s", m.Name)
		names[m.Name] = true
		if declared[m.Package] == nil {
			for _, text := range testFiles(t, m.Package) {
				for _, match := range testDecl.FindAllStringSubmatch(text, -1) {
					declared[m.Package] = append(declared[m.Package], match[1])
				}
			}
		}
		t.Run(m.Name, func(t *testing.T) {
			m.files(t) // fails unless each Old occurs once
			found := slices.Contains(declared[m.Package], m.testFunc())
			require.True(t, found, "%s has no %s", m.Package, m.testFunc())
		})
	}
}

var (
	testDecl = regexp.MustCompile(`\nfunc (Test\w+)\(\w+ \*testing\.T\)`)
	testName = regexp.MustCompile(`Test\w+`)
)

// testFunc returns the top-level test of m.Run.
func (m *Mutant) testFunc() string {
	name, _, _ := strings.Cut(m.Run, "/")
	return name
}

// testFiles returns the contents of a package's test files, by path.
func testFiles(t *testing.T, pkg string) map[string]string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(library(t), pkg, "*_test.go"))
	require.NoError(t, err)
	files := map[string]string{}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		files[path] = string(text)
	}
	return files
}

// pruneTests returns a package's test files with the tests not in keep renamed
// to "_". The compiler generates no code for those, yet their imports stay in
// use. A test that is mentioned elsewhere is kept, as it may be called or run in
// a subprocess.
func pruneTests(t *testing.T, pkg string, keep ...string) map[string]string {
	t.Helper()
	files, mentions := testFiles(t, pkg), map[string]int{}
	for _, text := range files {
		for _, name := range testName.FindAllString(text, -1) {
			mentions[name]++
		}
	}
	for path, text := range files {
		files[path] = testDecl.ReplaceAllStringFunc(text, func(decl string) string {
			name := testName.FindString(decl)
			if mentions[name] > 1 || slices.Contains(keep, name) {
				return decl
			}
			return strings.Replace(decl, name, "_", 1)
		})
	}
	return files
}
