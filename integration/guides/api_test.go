package guides

import (
	"bytes"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/printer"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "write docs/api.txt anew")

// public are the packages whose exported names users depend on.
var public = []string{
	"", "driver", "leader", "locktest", "redlock", "rwlock", "semaphore", "lockprom", "lockotel", "lockcron",
}

// exported returns the declarations of a package's exported names, without comments.
func exported(t *testing.T, dir string) (all []string) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join("../..", dir, "*.go"))
	require.NoError(t, err)
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		ast.FileExports(file)
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok {
				f.Body = nil
				if f.Recv != nil && !ast.IsExported(strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")) {
					continue
				}
			} else if d.(*ast.GenDecl).Tok == token.IMPORT {
				continue
			}
			var text bytes.Buffer
			require.NoError(t, printer.Fprint(&text, set, d))
			all = append(all, text.String())
		}
	}
	slices.Sort(all)
	return all
}

// What users' code depends on changes on purpose only: with a line in CHANGELOG.md, and `go test ./guides -update`.
func TestExportedNamesMatchList(t *testing.T) {
	var now strings.Builder
	for _, dir := range public {
		fmt.Fprintf(&now, "package lock/%s\n\n%s\n\n", dir, strings.Join(exported(t, dir), "\n"))
	}
	const file = "../../docs/api.txt"
	if *update {
		require.NoError(t, os.WriteFile(file, []byte(now.String()), 0o644))
	}
	before, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, string(before), now.String(), "see CONTRIBUTING.md")
}
