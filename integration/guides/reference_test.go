package guides

import (
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// referenceLink captures what follows the module's path in a link to pkg.go.dev.
var referenceLink = regexp.MustCompile(`pkg\.go\.dev/github\.com/lock/lock((?:[^\s)>"]*[^\s)>".,])?)`)

// reference maps the directory of a package to the anchors of its page on pkg.go.dev.
type reference map[string][]string

// resolves reports whether target, such as "/leader#Run", is a page or an anchor on one.
func (r reference) resolves(t *testing.T, target string) bool {
	t.Helper()
	dir, anchor, _ := strings.Cut(target, "#")
	if dir = path.Join(".", dir); r[dir] == nil {
		r[dir] = readAnchors(t, dir)
	}
	return slices.Contains(r[dir], anchor)
}

// readAnchors returns the anchors of the package in dir, including "" for the page itself.
// It returns nil if there is no package.
func readAnchors(t *testing.T, dir string) []string {
	t.Helper()
	names, err := fs.Glob(repository, path.Join(dir, "*.go"))
	require.NoError(t, err)
	if len(names) == 0 {
		return nil
	}
	set := token.NewFileSet()
	var files []*ast.File
	for _, name := range names {
		text, err := fs.ReadFile(repository, name)
		require.NoError(t, err)
		file, err := parser.ParseFile(set, name, text, parser.ParseComments)
		require.NoError(t, err)
		files = append(files, file)
	}
	pkg, err := doc.NewFromFiles(set, files, dir)
	require.NoError(t, err)
	anchors := []string{""}
	for _, block := range pkg.Parser().Parse(pkg.Doc).Content {
		if h, ok := block.(*comment.Heading); ok {
			anchors = append(anchors, h.DefaultID())
		}
	}
	if pkg.Name == "main" { // the page of a command has only its comment
		return anchors
	}
	return append(anchors, declarationAnchors(pkg)...)
}

func declarationAnchors(pkg *doc.Package) (anchors []string) {
	addExamples := func(name string, examples []*doc.Example) {
		for _, e := range examples {
			anchor := "example-" + name
			if e.Suffix != "" {
				anchor += "-" + strings.ToUpper(e.Suffix[:1]) + e.Suffix[1:]
			}
			anchors = append(anchors, anchor)
		}
	}
	add := func(name string, examples []*doc.Example) {
		anchors = append(anchors, name)
		addExamples(name, examples)
	}
	addExamples("package", pkg.Examples)
	funcs, values := pkg.Funcs, slices.Concat(pkg.Consts, pkg.Vars)
	for _, typ := range pkg.Types {
		add(typ.Name, typ.Examples)
		for _, member := range members(typ.Decl.Specs[0].(*ast.TypeSpec).Type) {
			for _, name := range member.Names {
				add(typ.Name+"."+name.Name, nil)
			}
		}
		for _, method := range typ.Methods {
			add(typ.Name+"."+method.Name, method.Examples)
		}
		funcs, values = append(funcs, typ.Funcs...), slices.Concat(values, typ.Consts, typ.Vars)
	}
	for _, f := range funcs {
		add(f.Name, f.Examples)
	}
	for _, v := range values {
		anchors = append(anchors, v.Names...)
	}
	if len(pkg.Vars) > 0 {
		anchors = append(anchors, "pkg-variables")
	}
	if slices.ContainsFunc(anchors, isExample) {
		anchors = append(anchors, "pkg-examples")
	}
	return anchors
}

func isExample(anchor string) bool { return strings.HasPrefix(anchor, "example-") }

func TestReferenceLinksResolve(t *testing.T) {
	pages, links := reference{}, 0
	for _, ext := range []string{".md", ".go", ".yml"} {
		for name, text := range readFiles(t, ext) {
			for _, target := range captures(referenceLink, text) {
				if links++; !pages.resolves(t, target) {
					t.Errorf("%s: found no page or anchor for %s", name, target)
				}
			}
		}
	}
	require.Positive(t, links)
}
