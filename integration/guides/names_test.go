package guides

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	// qualifiedName matches a code span that is a selector or a call of one.
	qualifiedName = regexp.MustCompile(`^\*?([A-Za-z]\w*(?:\.\w+)+)(?:\(.*\))?$`)

	// removedTable matches the changelog's table of the names that no longer exist.
	removedTable = regexp.MustCompile(`(?m)^\| Removed or renamed \| Write instead \|\n(?:\|.*\n)+`)
	firstCell    = regexp.MustCompile(`(?m)^\|[^|\n]*`)

	fileName = regexp.MustCompile(`\.(go|lua|md|mod|pml|sh|svg|txt|json|yml)$`)
)

// nameSet holds Go names in each form that a doc may use: Do, Locker.Do and
// lock.Locker.Do.
type nameSet map[string]bool

func (s nameSet) add(parts ...string) {
	for i := range parts {
		s[strings.Join(parts[i:], ".")] = true
	}
}

// addDeclarations adds a file's top-level names, methods and fields.
func (s nameSet) addDeclarations(file *ast.File) {
	pkg := file.Name.Name
	ast.Inspect(file, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.FuncDecl:
			if n.Recv == nil {
				s.add(pkg, n.Name.Name)
				break
			}
			receiver, _, _ := strings.Cut(types.ExprString(n.Recv.List[0].Type), "[")
			s.add(pkg, strings.TrimPrefix(receiver, "*"), n.Name.Name)
		case *ast.ValueSpec:
			for _, name := range n.Names {
				s.add(pkg, name.Name)
			}
		case *ast.TypeSpec:
			s.add(pkg, n.Name.Name)
			for _, member := range members(n.Type) {
				for _, name := range member.Names {
					s.add(pkg, n.Name.Name, name.Name)
				}
			}
		default:
			return true
		}
		return false
	})
}

func members(typ ast.Expr) []*ast.Field {
	switch typ := typ.(type) {
	case *ast.StructType:
		return typ.Fields.List
	case *ast.InterfaceType:
		return typ.Methods.List
	}
	return nil
}

func sourceNames(t *testing.T) nameSet {
	t.Helper()
	names := nameSet{}
	for name, text := range readFiles(t, ".go") {
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		require.NoError(t, err)
		names.addDeclarations(file)
	}
	return names
}

// qualifiers returns the packages in s, and the exported types of package lock.
func (s nameSet) qualifiers() nameSet {
	found := nameSet{}
	for name := range s {
		if parts := strings.Split(name, "."); len(parts) == 3 { // package, type and member
			found.add(parts[0])
			if parts[0] == "lock" && token.IsExported(parts[1]) {
				found.add(parts[1])
			}
		}
	}
	return found
}

// Only names such as lock.New and Locker.Do are checked. A bare name may belong
// to another library.
func TestDocumentedIdentifiersExist(t *testing.T) {
	names := sourceNames(t)
	ours, checked := names.qualifiers(), 0
	for file, page := range readFiles(t, ".md") {
		if file == "CHANGELOG.md" { // a past release may name what a later one has removed
			page, _, _ = strings.Cut(page, "\nFirst version: ")
		}
		page = removedTable.ReplaceAllStringFunc(page, func(table string) string {
			return firstCell.ReplaceAllString(table, "")
		})
		for _, span := range captures(codeSpan, prose(page)) {
			for _, name := range captures(qualifiedName, span) {
				qualifier, _, _ := strings.Cut(name, ".")
				if !ours[qualifier] || fileName.MatchString(name) {
					continue
				}
				if checked++; !names[name] {
					t.Errorf("%s: %s is not declared", file, name)
				}
			}
		}
	}
	require.Positive(t, checked)
}
