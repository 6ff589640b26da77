package mutants

import (
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// packages describes the library's packages and their dependencies.
type packages struct {
	exports map[string]string   // export data file, by import path
	files   map[string][]string // Go file names, by directory
	imports types.Importer      // shared, so that export data is read once
}

func list(t *testing.T) *packages {
	t.Helper()
	cmd := exec.Command("go", "list", "-export", "-deps", "-json=Dir,ImportPath,Export,GoFiles", "./...")
	cmd.Dir = library(t)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	p := &packages{exports: map[string]string{}, files: map[string][]string{}}
	for d := json.NewDecoder(out); ; {
		var one struct {
			Dir, ImportPath, Export string
			GoFiles                 []string
		}
		if err := d.Decode(&one); err == io.EOF {
			break
		}
		require.NoError(t, err)
		p.exports[one.ImportPath], p.files[one.Dir] = one.Export, one.GoFiles
	}
	require.NoError(t, cmd.Wait())
	open := func(path string) (io.ReadCloser, error) { return os.Open(p.exports[path]) }
	p.imports = importer.ForCompiler(token.NewFileSet(), "gc", open)
	return p
}

// check type-checks the package in dir, with changed overriding its files.
func (p *packages) check(dir string, changed map[string]string) error {
	var files []*ast.File
	set := token.NewFileSet()
	for _, name := range p.files[dir] {
		path := filepath.Join(dir, name)
		var text any // nil: read from disk
		if s, ok := changed[path]; ok {
			text = s
		}
		file, err := parser.ParseFile(set, path, text, 0)
		if err != nil {
			return err
		}
		files = append(files, file)
	}
	_, err := (&types.Config{Importer: p.imports}).Check(dir, set, files, nil)
	return err
}

// checkLua fails on syntax errors and undefined names in text, the mutated
// contents of path. Either would make a test fail for the wrong reason.
func checkLua(t *testing.T, path, text string) {
	t.Helper()
	if _, err := exec.LookPath("luacheck"); err != nil {
		require.NotEqual(t, "true", os.Getenv("CI"), "CI needs luacheck")
		t.Skip("luacheck is not installed")
	}
	// Codes 0xx are syntax errors and 1xx concern globals. KEYS is defined in
	// library files too, although .luacheckrc forbids it there.
	cmd := exec.Command("luacheck", "-", "--no-color", "--filename", path,
		"--only", "0", "1", "--read-globals", "KEYS")
	cmd.Dir, cmd.Stdin = library(t), strings.NewReader(text)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
}
