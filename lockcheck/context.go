package lockcheck

import (
	"go/ast"
	"go/types"
	"slices"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/inspect"
)

var contextAnalyzer = &analysis.Analyzer{
	Name: "lockcontext",
	Doc: `report critical sections that ignore the lock's context

The context that Do passes to its function is canceled when the lock is lost.
Work that uses another context can overlap with the next holder.`,
	Requires: []*analysis.Analyzer{inspect.Analyzer},
	Run:      checkContexts,
}

func checkContexts(pass *analysis.Pass) (any, error) {
	for c, call := range all[*ast.CallExpr](pass) {
		fn := underLock(pass.TypesInfo, call)
		if fn == nil || isTest(pass, c) || mentions(pass.TypesInfo, fn.Body, parameter(pass.TypesInfo, fn)) {
			continue
		}
		if ctx := contextFromOutside(pass.TypesInfo, fn); ctx != nil {
			pass.ReportRangef(ctx, "this call continues after the lock is lost: "+
				"pass the context that %s provides, not %s",
				called(pass.TypesInfo, call), types.ExprString(ctx))
		}
	}
	return nil, nil
}

// parameter returns the first parameter of a function, or nil if it has no name.
func parameter(info *types.Info, fn *ast.FuncLit) *types.Var {
	if names := fn.Type.Params.List[0].Names; len(names) > 0 {
		return variable(info, names[0])
	}
	return nil
}

// mentions reports whether any of vars is used within n.
func mentions(info *types.Info, n ast.Node, vars ...*types.Var) bool {
	found := false
	ast.Inspect(n, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok {
			v, isVar := info.Uses[id].(*types.Var)
			found = found || isVar && slices.Contains(vars, v)
		}
		return !found
	})
	return found
}

// contextFromOutside returns the first context from outside fn that fn uses for
// work. Deferred calls do not count, because cleanup must continue after a
// loss.
func contextFromOutside(info *types.Info, fn *ast.FuncLit) (found ast.Expr) {
	ast.Inspect(fn.Body, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.DeferStmt:
			return false
		case *ast.CallExpr:
			if ctx := work(info, n); found == nil && ctx != nil && isFromOutside(info, ctx, fn) {
				found = ctx
			}
		}
		return found == nil
	})
	return found
}

// isFromOutside reports whether ctx was created outside fn. A Lock's context
// does not count, because it ends with that lock.
func isFromOutside(info *types.Info, ctx ast.Expr, fn *ast.FuncLit) bool {
	if isWithoutCancel(info, ctx) {
		return false
	}
	outside := true
	ast.Inspect(ctx, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok {
			v, isVar := info.Uses[id].(*types.Var)
			own := isVar && fn.Pos() <= v.Pos() && v.Pos() < fn.End()
			outside = outside && !own && !(isVar && isOf(v.Type(), library, "Lock", "Locks"))
		}
		return outside
	})
	return outside
}
