package guides

import (
	"bytes"
	"go/ast"
	"go/doc"
	"go/format"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// pkg.go.dev shows each example as a program that has only declarations from the example's
// own file. go test compiles all files together, so it misses a helper from another.
func TestExamplesCompileAsShown(t *testing.T) {
	set, byDirectory := token.NewFileSet(), map[string][]*ast.File{}
	for name, text := range readFiles(t, ".go") {
		if strings.HasSuffix(name, "_test.go") && strings.Contains(text, "\nfunc Example") {
			dir := path.Dir(name)
			byDirectory[dir] = append(byDirectory[dir], examplePrograms(t, set, name, text)...)
		}
	}
	require.NotEmpty(t, byDirectory["."])
	for dir, programs := range byDirectory {
		// Type checking finds what the compiler would, in a small part of the time.
		config := types.Config{Importer: importsOf(t, set, dir, programs)}
		for _, program := range programs {
			_, err := config.Check("main", set, []*ast.File{program}, nil)
			assert.NoError(t, err)
		}
	}
}

// examplePrograms returns the program that pkg.go.dev shows for each example of a file.
func examplePrograms(t *testing.T, set *token.FileSet, name, text string) (programs []*ast.File) {
	t.Helper()
	file, err := parser.ParseFile(set, name, text, parser.ParseComments)
	require.NoError(t, err)
	for _, e := range doc.Examples(file) {
		example := name + ": Example" + e.Name
		if !assert.NotNil(t, e.Play, "%s uses a name from another file", example) {
			continue
		}
		var shown bytes.Buffer
		require.NoError(t, format.Node(&shown, set, e.Play))
		program, err := parser.ParseFile(set, example, &shown, 0)
		require.NoError(t, err)
		programs = append(programs, program)
	}
	return programs
}

// importsOf compiles the packages that programs import, as the module of dir provides them.
func importsOf(t *testing.T, set *token.FileSet, dir string, programs []*ast.File) types.Importer {
	t.Helper()
	args := []string{"list", "-export", "-f", "{{.ImportPath}} {{.Export}}"}
	for _, program := range programs {
		for _, spec := range program.Imports {
			assert.NotContains(t, spec.Path.Value, "/internal/", "users cannot copy %s", set.Position(spec.Pos()))
			args = append(args, strings.Trim(spec.Path.Value, `"`))
		}
	}
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir, cmd.Stderr = filepath.Join("../..", dir), t.Output()
	out, err := cmd.Output()
	require.NoError(t, err)
	exports := map[string]string{}
	for line := range strings.Lines(string(out)) {
		name, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exports[name] = file
	}
	return importer.ForCompiler(set, "gc", func(name string) (io.ReadCloser, error) { return os.Open(exports[name]) })
}
