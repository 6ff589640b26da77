package lockcheck

import (
	"go/ast"
	"go/token"
	"go/types"

	"golang.org/x/tools/go/analysis"
)

// unitFact marks an exported constant that is declared with a unit. An importer
// sees only the value, which is the same for 3000 and 3*time.Microsecond.
type unitFact struct{}

func (*unitFact) AFact()         {}
func (*unitFact) String() string { return "has a unit" }

// units finds the units of time in a package's constant expressions.
type units struct {
	pass   *analysis.Pass
	values map[types.Object]ast.Expr // of the constants that the package declares
}

// findUnits reads the package's constants, and exports their facts.
func findUnits(pass *analysis.Pass) units {
	u := units{pass, map[types.Object]ast.Expr{}}
	for _, decl := range all[*ast.GenDecl](pass) {
		if decl.Tok != token.CONST {
			continue
		}
		var values []ast.Expr
		for _, spec := range decl.Specs {
			spec := spec.(*ast.ValueSpec)
			if len(spec.Values) > 0 { // otherwise the previous ones repeat, as with iota
				values = spec.Values
			}
			for i, name := range spec.Names {
				u.values[pass.TypesInfo.Defs[name]] = values[i]
			}
		}
	}
	for c, value := range u.values {
		if c.Exported() && u.in(value) {
			pass.ExportObjectFact(c, new(unitFact))
		}
	}
	return u
}

// in reports whether e uses a unit such as time.Second, directly or through
// other constants.
func (u units) in(e ast.Expr) bool {
	for n := range ast.Preorder(e) {
		if id, ok := n.(*ast.Ident); ok {
			if c, ok := u.pass.TypesInfo.Uses[id].(*types.Const); ok && u.inConstant(c) {
				return true
			}
		}
	}
	return false
}

func (u units) inConstant(c *types.Const) bool {
	if c.Pkg() == nil {
		return false // iota
	}
	if c.Pkg().Path() == "time" {
		return isDuration(c.Type())
	}
	if value, ok := u.values[c]; ok {
		return u.in(value)
	}
	return u.pass.ImportObjectFact(c, new(unitFact))
}

func isDuration(t types.Type) bool { return isOf(t, "time", "Duration") }
